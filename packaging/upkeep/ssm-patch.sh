#!/usr/bin/env bash
# Installs the patches that the node's patch baseline approves, and reboots the node if it installed any.
#
# If the baseline approves every package, hold the server's package with apt-mark, or the server is upgraded too.
#
# For its configuration, see docs/how-to/patch.md.
source "$(dirname "$0")/ssm.sh"

(($# == 0)) || refuse "unknown option '$1'; this script takes none"

# Nodes that use the same snapshot id get the same patches, even if the baseline changes during the update.
snapshot=${ESDB_ROLLOUT_ARGUMENT_SNAPSHOT:-${ESDB_ROLLOUT_UPDATE:-}}
[[ $snapshot =~ ^([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})?$ ]] ||
    refuse "expected an update's full id as the snapshot, found $snapshot"

# The document succeeds only after its own reboot.
restarts_synchronously=yes
on_node AWS-RunPatchBaseline \
    '{"Operation": ["Install"], "RebootOption": ["RebootIfNeeded"], "SnapshotId": ["'"$snapshot"'"]}'
