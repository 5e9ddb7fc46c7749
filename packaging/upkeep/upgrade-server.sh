#!/usr/bin/env bash
# Upgrades the server within its release line, or from 23.10 to 24.10, on Debian and Ubuntu: --argument version=24.10.14
#
# The vendor's package repository must be configured on the node.
# The upgrade cannot be rolled back once the new server has started. Try it on a staging cluster first.
# Never purge the package that 24.10 replaces: that can delete files that the new server needs.
#
# For its configuration, see docs/how-to/upgrade-the-server.md.
source "$(dirname "$0")/ssm.sh"

(($# == 0)) || refuse "unknown option '$1'; this script takes none"

# shellcheck disable=SC2034 # `job_on_node` reads the variables by name.
version=${ESDB_ROLLOUT_ARGUMENT_VERSION:-} migrates=no discard_unit_edits=${DISCARD_UNIT_EDITS:-no}
[[ $version =~ ^(23\.10|24\.10|26\.0)\.[0-9]+$ ]] ||
    refuse "expected a version of 23.10, 24.10 or 26.0, such as --argument version=24.10.14, found '$version'"

job_on_node upgrade.sh version migrates discard_unit_edits
