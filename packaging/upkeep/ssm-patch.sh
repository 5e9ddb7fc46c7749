#!/usr/bin/env bash
# Installs the patches that the node's patch baseline approves, and reboots the node if they require it.
#
# If the baseline approves every package, pin the server (apt-mark hold eventstoredb-ee), or it is upgraded too.
source "$(dirname "$0")/ssm.sh"

# The document succeeds only after its own reboot.
restarts_synchronously=yes
on_node AWS-RunPatchBaseline '{"Operation": ["Install"], "RebootOption": ["RebootIfNeeded"]}'
