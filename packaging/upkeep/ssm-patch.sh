#!/usr/bin/env bash
# Installs the patches that the node's patch baseline approves, and reboots the node if it installed any.
#
# It never upgrades the server. With apt, it holds the server's package. With dnf or yum, you must exclude that package.
#
# For its configuration, see docs/how-to/patch.md.
source "$(dirname "$0")/ssm.sh"

(($# == 0)) || refuse "unknown option '$1'; this script takes none"

# Nodes that use the same snapshot id get the same patches, even if the baseline changes during the update.
snapshot=${ESDB_ROLLOUT_ARGUMENT_SNAPSHOT:-${ESDB_ROLLOUT_UPDATE:-}}
[[ $snapshot =~ ^([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})?$ ]] ||
    refuse "expected an update's full id as the snapshot, found $snapshot"

prepare_node 'package hold' hold_server

# The document succeeds only after its own reboot.
restarts_synchronously=yes
on_node AWS-RunPatchBaseline \
    '{"Operation": ["Install"], "RebootOption": ["RebootIfNeeded"], "SnapshotId": ["'"$snapshot"'"]}' && exit

# If the hook of node/hold.sh stopped the patch, end with its message. Otherwise the cause above stays the last line.
restarts_synchronously=no
# shellcheck disable=SC2016 # The node expands it.
if refusal=$(shell_on_node '' <<<'cat "${DPKG_ROOT:-}/var/lib/esdb-rollout-maintenance/hold-refusal"' 2>&1); then
    echo "${refusal##*$'\n'}"
fi
exit 1
