#!/usr/bin/env bash
# EXPERIMENTAL: upgrades EventStoreDB 24.10 to KurrentDB 26.0, on Debian and Ubuntu: --argument version=26.0.4
#
# KurrentDB has another package, unit, user and configuration file. The database stays in its directory.
# The vendor's kurrent-lts repository must be configured on the node.
# The upgrade cannot be rolled back once the new server has started. Try it on a staging cluster first.
#
# For its configuration, see docs/how-to/upgrade-to-kurrentdb.md.
source "$(dirname "$0")/ssm.sh"

(($# == 0)) || refuse "unknown option '$1'; this script takes none"

# shellcheck disable=SC2034 # `job_on_node` reads the variables by name.
version=${ESDB_ROLLOUT_ARGUMENT_VERSION:-} migrates=yes discard_unit_edits=${DISCARD_UNIT_EDITS:-no}
[[ $version =~ ^26\.0\.[0-9]+$ ]] ||
    refuse "expected a version of 26.0, such as --argument version=26.0.4, found '$version'"

echo "warning: this script is experimental, and has not been tried with the vendor's packages" >&2
job_on_node 'package management compatibility migration upgrade' version migrates discard_unit_edits
