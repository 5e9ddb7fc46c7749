#!/usr/bin/env bash
# Upgrades the server from 23.10 to 24.10, on Debian and Ubuntu: --argument version=24.10.14
#
# The vendor's package repository must be configured on the node: https://docs.kurrent.io/server/v24.10/quick-start/installation.html
# The upgrade cannot be rolled back. Upgrade one node manually first, and check its certificates and its log.
source "$(dirname "$0")/ssm.sh"

version=${ESDB_ROLLOUT_ARGUMENT_VERSION:?}
# The version is interpolated into a script that runs as root.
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
# If a later step fails, start whichever server version is installed.
trap 'systemctl start eventstore' EXIT
dpkg --remove eventstore-oss >/dev/null
$install >/dev/null
# Prevent unattended upgrades and similar tools from restarting the server.
apt-mark hold eventstoredb-ee
systemctl enable --now eventstore
SCRIPT
