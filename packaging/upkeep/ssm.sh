#!/usr/bin/env bash
# Runs commands on the current node through AWS Systems Manager. The other scripts in this directory source this file.
#
# SendCommand is not idempotent. Each command is therefore labelled with the run id, looked up before it is sent, and
# sent without retries.
set -euo pipefail

# Prints the comment at the top of the calling script, and how to run that script.
ssm_usage() {
    awk 'NR > 1 { if (!sub(/^# ?/, "")) exit; print }' "$0"
    cat <<USAGE

The esdb-rollout worker runs this script once for each node. Do not run it by hand. Instead, add it to the worker's
configuration as [commands.NAME], and run: esdb-rollout start --run NAME [--argument KEY=VALUE]...
USAGE
}

if [[ -z ${ESDB_ROLLOUT_RUN_ID:-} || -z ${ESDB_ROLLOUT_INSTANCE:-} ]]; then
    [[ ${1:-} != --help && ${1:-} != -h ]] || { ssm_usage && exit 0; }
    ssm_usage >&2
    exit 2
fi
export AWS_PAGER='' AWS_CLI_AUTO_PROMPT=off AWS_MAX_ATTEMPTS=10

# Reaches AWS as the worker does: ESDB_ROLLOUT_AWS_ENV_NAME is the default of NAME.
ssm_use_workers_environment() {
    local variable name bundle
    for variable in "${!ESDB_ROLLOUT_AWS_ENV_@}"; do
        name=${variable#ESDB_ROLLOUT_AWS_ENV_}
        [ -n "${!name+set}" ] || export "$name=${!variable}"
    done
    # `aws`, or a profile's `credential_process`, may be installed only for the worker's user.
    PATH+=${ESDB_ROLLOUT_AWS_ENV_PATH:+:$ESDB_ROLLOUT_AWS_ENV_PATH}
    # `aws` caches the credentials of an assumed role under HOME. The worker's user may have no home directory.
    [[ -w ${HOME:-} || -d ${HOME:-}/.aws ]] || HOME=$(mktemp -d)
    export HOME
    # The worker trusts the system's CAs, and `aws` only its own. AWS_CA_BUNDLE and `ca_bundle` override this variable.
    for bundle in "${SSL_CERT_FILE:-}" /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt; do
        [ ! -s "$bundle" ] || export REQUESTS_CA_BUNDLE=${REQUESTS_CA_BUNDLE:-$bundle}
    done
}
ssm_use_workers_environment

# How long a command may take to reach the node. A later start could restart the node long after the safety checks.
ssm_delivery_seconds=120
ssm_timeout_seconds=${ESDB_ROLLOUT_TIMEOUT_SECONDS:-3600}
# The time at which the worker terminates this script.
ssm_deadline=$(($(date +%s) + ssm_timeout_seconds))
# How many documents that may restart the node have been begun.
ssm_documents=0
ssm_is_preparing=no
ssm_role_renewal=0
ssm_node_directory=$(dirname "${BASH_SOURCE[0]}")/node
ssm_incomplete="$ssm_node_directory is incomplete; copy the scripts together with their node directory"

# Signals that the node will not restart after this script exits, so that the worker does not wait for a restart.
# Call it only when that is certain: never after a timeout, a cancellation or an unknown result.
no_restart_pending() {
    [ -z "${ESDB_ROLLOUT_NO_RESTART_FILE:-}" ] || : >"$ESDB_ROLLOUT_NO_RESTART_FILE" ||
        echo 'the worker will wait for a restart' >&2
}

# Signals that this attempt has not touched the node. Only the worker knows whether an earlier attempt may have. The
# signal is given before the calls that may fail, so that it also holds if they hang until the worker's timeout.
ssm_signal_no_effect() {
    [ -z "${ESDB_ROLLOUT_NO_EFFECT_FILE:-}" ] || : >"$ESDB_ROLLOUT_NO_EFFECT_FILE" ||
        echo 'after a failure, the worker will wait for a restart' >&2
}

ssm_withdraw_no_effect() {
    [ -z "${ESDB_ROLLOUT_NO_EFFECT_FILE:-}" ] || rm -f "$ESDB_ROLLOUT_NO_EFFECT_FILE" || exit
}

# refuse MESSAGE: fails before anything is sent.
refuse() {
    echo "$1" >&2
    ssm_signal_no_effect
    exit 2
}

# Set this to `yes` before a script's last document if all restarts finish before that document does. `on_node` then
# calls `no_restart_pending`. Leave it if a restart is only scheduled: shutdown -r +1, systemctl --no-block.
restarts_synchronously=no

# Marks the end of a script's output. Systems Manager also reports `Failed` if its agent loses track of a script that
# is still running.
ended='esdb-rollout: the script has ended'

# Exports credentials for the cluster's role, if it has one. They last an hour, and are renewed after half that time.
assume_role() {
    [ -n "${ESDB_ROLLOUT_AWS_ROLE_ARN:-}" ] && (($(date +%s) >= ssm_role_renewal)) || return 0
    local keys
    keys=$(
        unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN
        aws sts assume-role --role-arn "$ESDB_ROLLOUT_AWS_ROLE_ARN" --role-session-name esdb-rollout \
            --output text --query 'Credentials.[AccessKeyId,SecretAccessKey,SessionToken]'
    ) || return
    read -r AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN <<<"$keys"
    export AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN
    ssm_role_renewal=$(($(date +%s) + 1800))
}

# invocation FIELD: prints a field of the current command's invocation.
invocation() {
    aws ssm list-command-invocations --command-id "$command" --details --output text --query "CommandInvocations[].$1"
}

# Prints the id of the command with the current label, if it has been sent.
ssm_find_command() {
    aws ssm list-commands --instance-id "$ESDB_ROLLOUT_INSTANCE" --output text \
        --query "Commands[?Comment=='$ssm_label'].CommandId" | awk 'NF && !found { print $1; found = 1 }'
}

# Refuses if the node's agent is offline, because Systems Manager would queue the command for over an hour.
ssm_check_agent() {
    local status
    if ! status=$(aws ssm describe-instance-information --filters "Key=InstanceIds,Values=$ESDB_ROLLOUT_INSTANCE" \
        --output text --query 'InstanceInformationList[].PingStatus'); then
        echo 'warning: cannot check that the SSM agent is online; this needs ssm:DescribeInstanceInformation' >&2
    elif [[ $status != *Online* ]]; then
        echo "the SSM agent of $ESDB_ROLLOUT_INSTANCE is not online (${status:-not registered in this region});" \
            "check the agent, its instance profile and the cluster's aws.region" >&2
        # An earlier document may have scheduled a restart. A preparation has not looked for an earlier attempt's.
        ((ssm_documents != 1)) || no_restart_pending
        exit 2
    fi
}

# ssm_was_refused ERROR: whether an error of `aws` proves that no command was created. A timeout, a closed connection
# or a server's error does not.
ssm_was_refused() {
    local codes='AccessDenied|NotAuthorized|ExpiredToken|UnrecognizedClient|IncompleteSignature|RequestExpired'
    codes+='|OptInRequired|Throttling|Validation|Invalid|Unsupported|DuplicateInstanceId|MaxDocumentSizeExceeded'
    local unsent='Unable to locate credentials|Parameter validation failed|Error parsing parameter'
    [[ $1 =~ An\ error\ occurred\ \(($codes)|$unsent ]]
}

# ssm_send DOCUMENT PARAMETERS: sends a command, and sets `command` to its id.
ssm_send() {
    local errors error
    errors=$(mktemp)
    command=$(AWS_MAX_ATTEMPTS=1 aws ssm send-command --instance-ids "$ESDB_ROLLOUT_INSTANCE" --comment "$ssm_label" \
        --timeout-seconds 60 --document-name "$1" --parameters "$2" --output text --query Command.CommandId \
        2>"$errors") || command=''
    error=$(<"$errors")
    rm "$errors"
    [ -z "$command" ] || return 0
    if ssm_was_refused "$error"; then
        ((ssm_documents > 1)) || ssm_signal_no_effect
    else
        # If only the response was lost, the command is running and must be watched.
        for _ in 1 2 3 4 5 6; do
            sleep 5
            command=$(ssm_find_command) || command=''
            [ -z "$command" ] || return 0
        done
    fi
    trap - EXIT
    echo "cannot send the command: ${error//$'\n'/ }" >&2
    exit 1
}

# Cancels the current command, so that it does not restart the node later. AWS does not guarantee a cancellation.
ssm_cancel() {
    command=${command:-$(ssm_find_command || true)}
    if [ -n "$command" ] && aws ssm cancel-command --command-id "$command"; then
        echo "requested the cancellation of command $command" >&2
    fi
    echo "$ssm_problem" >&2
}

# Waits until the current command has ended, and sets `state` and `output`. A failed poll says nothing about the
# command, so polling continues until the worker's timeout.
ssm_wait() {
    local deliver_by=$(($(date +%s) + ssm_delivery_seconds)) plugins
    while sleep 5; do
        assume_role || true
        if ! state=$(invocation Status 2>&1); then
            ssm_problem="cannot read the status of command $command: ${state//$'\n'/ }"
            continue
        fi
        # Warnings of `aws` precede the status.
        state=${state##*$'\n'}
        ssm_problem="command $command has not finished; a restart that has begun continues on the node"
        case $state in
        Success | Failed | Cancelled | TimedOut)
            # A document's steps for other operating systems are skipped, and count as successful.
            plugins="CommandPlugins[?Status!='Success']"
            [ "$state" != Success ] || plugins='CommandPlugins[]'
            output=$(invocation "$plugins.Output" 2>&1) && return
            ssm_problem="cannot read the output of command $command ($state): ${output//$'\n'/ }"
            ;;
        # Systems Manager is eventually consistent: a new command has no status at first.
        '' | Pending | Delayed)
            if (($(date +%s) > deliver_by)); then
                ssm_problem="command $command did not reach the node in $ssm_delivery_seconds s; check its SSM agent"
                exit 1
            fi
            ;;
        esac
    done
    exit 1
}

# ssm_explain_failure LAST_LINE: summarizes a document that has failed, in the 200 characters that the worker stores.
# The path takes 99 of them.
ssm_explain_failure() {
    local status cause=$1
    status=$(sed -n 's/^failed to run commands: exit status //p' <<<"$output" | tail -n 1)
    # That line is the last of the errors, so it may have been truncated.
    [ -n "$status" ] || status=$(invocation "CommandPlugins[?Status!='Success'].ResponseCode" 2>/dev/null) || true
    if [[ $output =~ ---(Output|Error)\ truncated--- ]]; then
        [[ ! $cause =~ ^---(Output|Error)\ truncated ]] || cause='Systems Manager truncated the output before the cause'
        cause="${cause:0:64}; see /var/lib/amazon/ssm/$ESDB_ROLLOUT_INSTANCE/document/orchestration/$command"
    fi
    if [[ $status =~ ^[1-9][0-9]*$ ]]; then
        echo "exit status $status on the node${cause:+: $cause}"
    elif [ -z "$cause" ]; then
        echo "command $command ended on the node with the status $(invocation StatusDetails || echo "$state")"
    elif [ "$cause" != "$1" ]; then
        echo "$cause"
    fi
}

# on_node DOCUMENT PARAMETERS: runs a document, prints its output, and fails unless it succeeded.
on_node() {
    local state output text
    [ "$ssm_is_preparing" = yes ] || ssm_documents=$((ssm_documents + 1))
    ssm_label=$ESDB_ROLLOUT_RUN_ID
    ((ssm_documents == 1)) || ssm_label+=-$ssm_documents
    ((ssm_documents > 1)) || ssm_signal_no_effect
    command=$(ssm_find_command) || exit
    [ -n "$command" ] || ssm_check_agent
    [ "$ssm_is_preparing" = yes ] || ssm_withdraw_no_effect
    ssm_problem='interrupted while sending the command'
    trap ssm_cancel EXIT
    [ -n "$command" ] || ssm_send "$1" "$2"
    ssm_wait
    trap - EXIT
    if [[ $restarts_synchronously == yes && ($state == Success || ($state == Failed && $output == *"$ended"*)) ]]; then
        no_restart_pending
    fi
    # `status` shows the last line, so the cause of a failure comes last, without the lines that the agent adds.
    echo "command $command: $state"
    text=$(grep -vE "^($ended|-+ERROR-+|failed to run commands: exit status [0-9]+|\s*)\$" <<<"$output") || true
    [ -z "$text" ] || printf '%s\n' "$text"
    if [[ $state != Success && $state != Failed ]]; then
        echo "command $command ended on the node with the status $(invocation StatusDetails || echo "$state")"
    # A script of `shell_on_node` that has ended by itself prints its own cause.
    elif [[ $state == Failed && (-z $text || $output != *"$ended"*) ]]; then
        ssm_explain_failure "${text##*$'\n'}"
    fi
    [ "$state" = Success ]
}

# shell_on_node VARIABLES <SCRIPT: runs a script with `sh` on the node, as root, and prints the end of its output.
shell_on_node() {
    local script
    # The script checks the time itself, because Systems Manager adds the execution timeout to the delivery timeout.
    # It prints only its last 2,000 bytes, because Systems Manager returns only the first 2,500 characters.
    # An exit code above 128 means that the script was killed, so whatever it started may still be running.
    script="log=\$(mktemp) || exit
(set -e
if [ \$(date +%s) -gt $(($(date +%s) + ssm_delivery_seconds)) ]; then
    echo 'the command reached the node too late, and did nothing; check the SSM agent and both clocks'; exit 1
fi
$1
$(cat)
) >\"\$log\" 2>&1
code=\$?; tail -c 2000 \"\$log\"; rm \"\$log\"; echo; [ \$code -gt 128 ] || echo '$ended'; exit \$code"
    script=${script//\\/\\\\}
    script=${script//\"/\\\"}
    script=${script//$'\t'/\\t}
    script=${script//$'\r'/\\r}
    on_node AWS-RunShellScript \
        "{\"commands\": [\"${script//$'\n'/\\n}\"], \"executionTimeout\": [\"$ssm_timeout_seconds\"]}"
}

# prepare_node 'NAME...' FUNCTION: runs a function of node/NAME.sh that restarts nothing, before the first document.
# A failure signals no effect. It never signals no restart, because an earlier attempt may have sent that document.
prepare_node() {
    local names files ssm_is_preparing=yes restarts_synchronously=no
    read -ra names <<<"$1"
    files=$(node_source job "${names[@]}") || refuse "$ssm_incomplete"
    shell_on_node '' <<<"bash -s <<'END_OF_JOB'
$files
$2 </dev/null
END_OF_JOB"
}

# node_source NAME...: prints the files node/NAME.sh. The comments are left out, because Systems Manager accepts only
# 64 kB.
node_source() {
    local name
    for name; do
        grep -v '^ *#' "$ssm_node_directory/$name.sh" || return
    done
}

# job_on_node 'NAME...' VARIABLE...: runs the job that node/NAME.sh define, with these variables. See node/job.sh.
# shellcheck disable=SC2034 # `declare -p` reads the variables by name.
job_on_node() {
    local names files address=${ESDB_ROLLOUT_ADDRESS:-127.0.0.1:2113} config_editor json_reader
    local health_timeout=${HEALTH_TIMEOUT_SECONDS:-1200} healthy_seconds=${HEALTHY_SECONDS:-30}
    [[ $health_timeout =~ ^[1-9][0-9]{0,5}$ && $healthy_seconds =~ ^[1-9][0-9]{0,5}$ ]] ||
        refuse 'HEALTH_TIMEOUT_SECONDS and HEALTHY_SECONDS must be whole numbers of seconds, such as 600'
    read -ra names <<<"$1"
    files=$(node_source job settings server "${names[@]}") || refuse "$ssm_incomplete"
    config_editor=$(<"$ssm_node_directory/config.awk") json_reader=$(<"$ssm_node_directory/json.awk")
    local stop_before=$ssm_deadline
    local inputs=("${@:2}" address health_timeout healthy_seconds stop_before config_editor json_reader)
    restarts_synchronously=yes
    shell_on_node '' <<<"bash -s <<'END_OF_JOB'
$(declare -p inputs "${inputs[@]}")
$files
submit_job </dev/null
END_OF_JOB"
}

command -v aws >/dev/null ||
    refuse "the AWS CLI is not in $PATH; install it, or set PATH in the command's \`environment\`"
ssm_signal_no_effect
assume_role
# The calling script may reach the node by other means.
ssm_withdraw_no_effect
