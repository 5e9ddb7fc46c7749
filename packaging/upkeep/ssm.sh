#!/usr/bin/env bash
# Runs commands on the current node through AWS Systems Manager. The other scripts in this directory source this file.
#
# SendCommand is not idempotent. Each command is therefore labelled with the run id, looked up before it is sent, and
# sent without retries.
set -euo pipefail
: "${ESDB_ROLLOUT_RUN_ID:?}" "${ESDB_ROLLOUT_INSTANCE:?}"
export AWS_PAGER='' AWS_MAX_ATTEMPTS=10
# `aws` caches the credentials of an assumed role under HOME. The packaged service has no home directory.
export HOME="${HOME:-$(mktemp -d)}"

# Signals that the node will not restart after this script exits, so that the worker does not wait for a restart.
# Call it only when that is certain: never after a timeout, a cancellation or an unknown result.
no_restart_pending() {
    [ -z "${ESDB_ROLLOUT_NO_RESTART_FILE:-}" ] || : >"$ESDB_ROLLOUT_NO_RESTART_FILE" || echo 'the worker will wait for a restart' >&2
}

# refuse MESSAGE: fails before anything is sent.
refuse() {
    echo "$1" >&2
    no_restart_pending
    exit 2
}

# Set this to `yes` before a script's last document if all restarts finish before that document does. `on_node` then
# calls `no_restart_pending`. Leave it if a restart is only scheduled: shutdown -r +1, systemctl --no-block.
restarts_synchronously=no

# Marks the end of a script's output. Systems Manager also reports `Failed` if its agent loses track of a running script.
ended='esdb-rollout: the script has ended'

invocation() {
    aws ssm list-command-invocations --command-id "$command" --details --output text --query "CommandInvocations[].$1"
}

# on_node DOCUMENT PARAMETERS: runs a document, prints its output, and fails unless it succeeded.
on_node() {
    command=$(aws ssm list-commands --instance-id "$ESDB_ROLLOUT_INSTANCE" --output text \
        --query "Commands[?Comment=='$ESDB_ROLLOUT_RUN_ID'].CommandId")
    if [ -z "$command" ]; then
        # The command expires unless the agent picks it up within a minute. Otherwise the node might restart hours later.
        command=$(AWS_MAX_ATTEMPTS=1 aws ssm send-command --instance-ids "$ESDB_ROLLOUT_INSTANCE" --comment "$ESDB_ROLLOUT_RUN_ID" \
            --timeout-seconds 60 --document-name "$1" --parameters "$2" --output text --query Command.CommandId)
    fi
    # Cancel the command on an early exit, such as SIGTERM, so that it cannot restart the node later.
    trap 'aws ssm cancel-command --command-id "$command"; echo "cancelled: $command" >&2' EXIT
    local state=''
    # Systems Manager is eventually consistent: a new command has no status at first.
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

# shell_on_node VARIABLES <SCRIPT: runs a script on the node as root. Systems Manager keeps only the first 2,500
# characters of its output.
shell_on_node() {
    local script
    script="(set -e; $1"$'\n'$(cat)$'\n'"); code=\$?; echo '$ended'; exit \$code"
    script=${script//\\/\\\\}
    script=${script//\"/\\\"}
    on_node AWS-RunShellScript "{\"commands\": [\"${script//$'\n'/\\n}\"]}"
}
