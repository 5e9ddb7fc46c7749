#!/usr/bin/env bash
# Upgrades the server from 23.10 to 24.10, on Debian and Ubuntu: --argument version=24.10.14
#
# The node must know the vendor's repository: https://docs.kurrent.io/server/v24.10/quick-start/installation.html
# There is no way back. Upgrade one node by hand first, and look at its certificates and its log.
source "$(dirname "$0")/ssm.sh"

version=${ESDB_ROLLOUT_ARGUMENT_VERSION:?}
# It becomes part of a script that root runs.
[[ $version =~ ^24\.10\.[0-9]+$ ]] || refuse "expected a version such as 24.10.14, found $version"

restarts_synchronously=yes
shell_on_node "version=$version" <<'SCRIPT'
gone='AdvertiseTcpPortToClientAs|DisableExternalTcpTls|EnableExternalTcp|ExtHostAdvertiseAs|ExtTcp[a-z]*|NodeHeartbeat[a-z]*|NodeTcpPort[a-z]*'
if grep -Ei "^($gone) *:" /etc/eventstore/eventstore.conf; then
    echo 'the new server does not start with these settings: remove them from /etc/eventstore/eventstore.conf' >&2
    exit 1
fi
export DEBIAN_FRONTEND=noninteractive
install="apt-get -qq --allow-change-held-packages -o Dpkg::Options::=--force-confold install eventstoredb-ee=$version"
apt-get -qq update
$install --download-only >/dev/null
systemctl stop eventstore
# Whatever fails from here, the server that is installed runs again.
trap 'systemctl start eventstore' EXIT
dpkg --remove eventstore-oss >/dev/null
$install >/dev/null
# Nobody else shall restart the server, such as unattended upgrades.
apt-mark hold eventstoredb-ee
systemctl enable --now eventstore
SCRIPT
