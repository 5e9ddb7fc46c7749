#!/usr/bin/env bash
# Upgrades the server, on Debian and Ubuntu: --argument version=24.10.17
#
# It installs a patch release, or goes from 23.10 to 24.10, from 25.x to 26.0, or from 26.x to 26.1 or 26.2.
# The vendor's package repository must be configured on the node. 26.2 also needs a license key there.
# The upgrade cannot be rolled back once the new server has started. Try it on a staging cluster first.
#
# For its configuration, see docs/how-to/upgrade-the-server.md.
source "$(dirname "$0")/ssm.sh"

(($# == 0)) || refuse "unknown option '$1'; this script takes none"

# shellcheck disable=SC2034 # `job_on_node` reads the variables by name.
version=${ESDB_ROLLOUT_ARGUMENT_VERSION:-} migrates=no discard_unit_edits=${DISCARD_UNIT_EDITS:-no} \
    skip_certificate_check=${SKIP_CERTIFICATE_CHECK:-no}
[[ $version =~ ^(23\.10|24\.10|26\.[012])\.[0-9]+$ ]] ||
    refuse "expected a version of 23.10, 24.10 or 26.0 to 26.2, such as --argument version=24.10.17, found '$version'"

job_on_node 'package management compatibility upgrade' version migrates discard_unit_edits skip_certificate_check
