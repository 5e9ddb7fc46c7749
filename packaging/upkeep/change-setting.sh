#!/usr/bin/env bash
# Changes one server setting and restarts the server: --argument setting=StreamInfoCacheCapacity --argument value=200000
#
# If the server does not start with the new setting, the previous configuration is restored.
source "$(dirname "$0")/ssm.sh"

setting=${ESDB_ROLLOUT_ARGUMENT_SETTING:?} value=${ESDB_ROLLOUT_ARGUMENT_VALUE:?}
# Both values are interpolated into a script that runs as root.
[[ $setting =~ ^[A-Za-z]+$ && $value =~ ^[A-Za-z0-9_./:-]+$ ]] || refuse "unsupported characters in the setting or its value: $setting: $value"

restarts_synchronously=yes
shell_on_node "setting=$setting value=$value" <<'SCRIPT'
file=/etc/eventstore/eventstore.conf
cp -p $file $file.before
{ grep -vi "^$setting *:" $file.before || true; echo "$setting: $value"; } >$file
systemctl restart eventstore
# A server with an invalid configuration exits immediately, and systemd restarts it in a loop.
sleep 20
if systemctl is-active --quiet eventstore && [ "$(systemctl show --property NRestarts --value eventstore)" -lt 2 ]; then
    exit 0
fi
cp -p $file.before $file
# systemd may have reached its start limit, and would then refuse this restart.
systemctl reset-failed eventstore
systemctl restart eventstore
echo "the server did not start with $setting: $value; the previous configuration was restored. See journalctl -u eventstore" >&2
exit 1
SCRIPT
