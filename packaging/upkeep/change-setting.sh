#!/usr/bin/env bash
# Changes one server setting and restarts the server: --argument setting=StreamInfoCacheCapacity --argument value=200000
# With the option --remove, it removes the setting instead. Name a nested setting as Section:Key.
#
# If the node does not become healthy with the change, the previous configuration is restored.
#
# For its configuration, see docs/how-to/change-a-setting.md.
source "$(dirname "$0")/ssm.sh"

[[ $# == 0 || $* == --remove ]] || refuse "unknown option '$*'; the only option is --remove"

# shellcheck disable=SC2034 # `job_on_node` reads the variables by name.
setting=${ESDB_ROLLOUT_ARGUMENT_SETTING:-} value=${ESDB_ROLLOUT_ARGUMENT_VALUE:-} cluster=${ESDB_ROLLOUT_CLUSTER:-}
[[ $setting =~ ^[A-Za-z][A-Za-z0-9]*(:[A-Za-z][A-Za-z0-9]*)*$ ]] ||
    refuse "expected --argument setting=NAME or setting=SECTION:NAME, in letters and digits, found '$setting'"
# shellcheck disable=SC2034 # `job_on_node` reads the variables by name.
if [[ $* == --remove ]]; then
    action=remove
    [ -z "$value" ] || refuse 'this command removes a setting, so it takes no value'
else
    action='set'
    [[ $value =~ ^[A-Za-z0-9_./:,-]+$ ]] ||
        refuse "expected --argument value=VALUE, in letters, digits and _./:,- only, found '$value'"
fi

job_on_node 'management membership change-setting' action setting value cluster
