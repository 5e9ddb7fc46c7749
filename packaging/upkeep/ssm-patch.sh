#!/usr/bin/env bash
# Installs the patches that the node's patch baseline approves, and reboots the node if they ask for it.
#
# Where the baseline approves every package, hold the server's (apt-mark hold eventstoredb-ee): it would be upgraded as well.
source "$(dirname "$0")/ssm.sh"

# The document succeeds only after its own reboot.
restarts_synchronously=yes
on_node AWS-RunPatchBaseline '{"Operation": ["Install"], "RebootOption": ["RebootIfNeeded"]}'
