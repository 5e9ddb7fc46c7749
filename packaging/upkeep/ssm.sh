#!/usr/bin/env bash
# Commands on the node in hand, by AWS Systems Manager, for the scripts beside this file.
#
# A command that is sent twice runs twice. So each carries the id of this run, is looked for before it is sent, and is sent by a single call.
set -euo pipefail
: "${ESDB_ROLLOUT_RUN_ID:?}" "${ESDB_ROLLOUT_INSTANCE:?}"
export AWS_PAGER='' AWS_MAX_ATTEMPTS=10
# `aws` writes the credentials of a role that it assumes below HOME. The packaged service has no home.
export HOME="${HOME:-$(mktemp -d)}"

# Signals that the node will not restart after this script has ended, so that the worker need not wait for a restart.
# Call it only where that is certain: never after a time-out, a cancellation or an unknown result.
no_restart_pending() {
    [ -z "${ESDB_ROLLOUT_NO_RESTART_FILE:-}" ] || : >"$ESDB_ROLLOUT_NO_RESTART_FILE" || echo 'the worker will wait for a restart' >&2
}

# refuse MESSAGE: fails before anything is sent.
refuse() {
    echo "$1" >&2
    no_restart_pending
    exit 2
}

# Set this to `yes` before a script's last document, if every restart is over when that document has ended. `on_node` then gives the signal.
# Leave it where a restart is only scheduled: shutdown -r +1, systemctl --no-block.
restarts_synchronously=no

# The last line of a script on the node. Systems Manager also reports `Failed` where its agent lost a script that still runs.
ended='esdb-rollout: the script has ended'

invocation() {
    aws ssm list-command-invocations --command-id "$command" --details --output text --query "CommandInvocations[].$1"
}

# on_node DOCUMENT PARAMETERS: runs a document, prints what it said, and fails unless it succeeded.
on_node() {
    command=$(aws ssm list-commands --instance-id "$ESDB_ROLLOUT_INSTANCE" --output text \
        --query "Commands[?Comment=='$ESDB_ROLLOUT_RUN_ID'].CommandId")
    if [ -z "$command" ]; then
        # An agent that does not take it within a minute never does: else the node might restart hours later.
        command=$(AWS_MAX_ATTEMPTS=1 aws ssm send-command --instance-ids "$ESDB_ROLLOUT_INSTANCE" --comment "$ESDB_ROLLOUT_RUN_ID" \
            --timeout-seconds 60 --document-name "$1" --parameters "$2" --output text --query Command.CommandId)
    fi
    # Whoever leaves before the end, as at SIGTERM, leaves nothing behind that may restart the node later.
    trap 'aws ssm cancel-command --command-id "$command"; echo "cancelled: $command" >&2' EXIT
    local state=''
    # For a moment after it took a command, Systems Manager does not know it.
    while [[ -z $state || $state =~ ^(Pending|InProgress|Delayed|Cancelling)$ ]]; do
        sleep 5
        state=$(invocation Status)
    done
    trap - EXIT
    local output
    output=$(invocation 'CommandPlugins[].Output')
    if [[ $restarts_synchronously == yes && ($state == Success || ($state == Failed && $output == *"$ended"*)) ]]; then
        no_restart_pending
    fi
    sed "/^$ended\$/d" <<<"$output"
    echo "command $command: $state"
    [ "$state" = Success ]
}

# shell_on_node VARIABLES <SCRIPT: runs a script there, as root. Let it say little: Systems Manager keeps the first 2,500 characters.
shell_on_node() {
    local script
    script="(set -e; $1"$'\n'$(cat)$'\n'"); code=\$?; echo '$ended'; exit \$code"
    script=${script//\\/\\\\}
    script=${script//\"/\\\"}
    on_node AWS-RunShellScript "{\"commands\": [\"${script//$'\n'/\\n}\"]}"
}
