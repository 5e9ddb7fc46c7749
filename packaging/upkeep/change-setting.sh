#!/usr/bin/env bash
# Changes one setting of the server, and restarts it: --argument setting=StreamInfoCacheCapacity --argument value=200000
#
# A server that does not start with it gets its old configuration back.
source "$(dirname "$0")/ssm.sh"

setting=${ESDB_ROLLOUT_ARGUMENT_SETTING:?} value=${ESDB_ROLLOUT_ARGUMENT_VALUE:?}
# They become part of a script that root runs.
[[ $setting =~ ^[A-Za-z]+$ && $value =~ ^[A-Za-z0-9_./:-]+$ ]] || refuse "not a simple setting: $setting: $value"

restarts_synchronously=yes
shell_on_node "setting=$setting value=$value" <<'SCRIPT'
file=/etc/eventstore/eventstore.conf
cp -p $file $file.before
{ grep -vi "^$setting *:" $file.before || true; echo "$setting: $value"; } >$file
systemctl restart eventstore
# A server that refuses its configuration ends at once, and is started again and again.
sleep 20
if systemctl is-active --quiet eventstore && [ "$(systemctl show --property NRestarts --value eventstore)" -lt 2 ]; then
    exit 0
fi
cp -p $file.before $file
# systemd gives up after some starts, and would refuse this one too.
systemctl reset-failed eventstore
systemctl restart eventstore
echo "the server did not start with $setting: $value, and has its old configuration again: see journalctl -u eventstore" >&2
exit 1
SCRIPT
