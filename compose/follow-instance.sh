#!/bin/bash
# Supervises a command according to the state of an EC2 instance. The command starts when the instance is `running` and
# receives SIGTERM when it leaves that state. It is restarted one second after any exit, because a node that truncates
# its log after rejoining exits with code 0.
#
#     INSTANCE_NAME=esdb-1 follow-instance.sh PROGRAM[:PROGRAM…] [ARGUMENT…]
#
# The command is the first PROGRAM that exists, with the arguments.
# INSTANCE_NAME is the instance's `Name` tag, and AWS_ENDPOINT_URL_EC2 is the EC2 endpoint. A failed poll changes nothing.
# moto stops an instance immediately and a start may follow within a second, so a type change between two polls counts as
# a stop and a start. On AWS an instance is `stopping` until its processes exit; here it may be `stopped` slightly earlier.
set -u
: "${INSTANCE_NAME:?expected the Name tag of an instance}" "${AWS_ENDPOINT_URL_EC2:?expected an EC2 endpoint URL, such as http://moto:5000}"
: "${AWS_ACCESS_KEY_ID:?}" "${AWS_SECRET_ACCESS_KEY:?}" "${AWS_REGION:?}" "${1:?expected a command to run}"

child=
ended=0
trap 'ended=1' TERM INT

say() { echo "$INSTANCE_NAME: $*" >&2; }

# Prints the first of its arguments that is a program.
first_program() {
    local name
    for name; do
        type -P "$name" >/dev/null || continue
        echo "$name"
        return
    done
    say "found none of these programs: $*; add the image's server to the entrypoint in docker-compose.yml"
    return 127
}

# Prints the instance's state and type (`running m6i.large`), or nothing unless EC2 returns exactly one instance.
look() {
    local answer
    answer=$(curl --silent --fail --max-time 2 --aws-sigv4 "aws:amz:$AWS_REGION:ec2" --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
        --data-urlencode Action=DescribeInstances --data-urlencode Version=2016-11-15 \
        --data-urlencode Filter.1.Name=tag:Name --data-urlencode "Filter.1.Value.1=$INSTANCE_NAME" \
        "$AWS_ENDPOINT_URL_EC2" | tr -d '\n') || return
    [[ $answer =~ \<instanceType\>([a-z0-9.-]+)\</instanceType\> ]] || return
    local kind=${BASH_REMATCH[1]}
    [[ $answer =~ \<instanceState\>[[:space:]]*\<code\>[0-9]+\</code\>[[:space:]]*\<name\>([a-z-]+)\</name\> ]] || return
    local state=${BASH_REMATCH[1]}
    [[ ${answer#*<instanceState>} == *"<instanceState>"* ]] && return
    echo "$state $kind"
}

begin() {
    say "$1: starting ${*:2}"
    "${@:2}" &
    child=$!
}

# Stops the command and waits for it without a timeout. The container's grace period is the limit.
finish() {
    if [[ -z $child ]]; then return; fi
    say "$1: stopping process $child"
    kill -TERM "$child" 2>/dev/null
    while kill -0 "$child" 2>/dev/null; do wait "$child"; done
    child=
}

IFS=: read -ra programs <<<"$1"
program=$(first_program "${programs[@]}") || exit
shift

seen=
again=0
while ((!ended)); do
    now=$(look)
    if [[ -n $now ]]; then
        if [[ -n $child && $now != "$seen" ]]; then
            finish "$seen -> $now"
            again=0
        fi
        seen=$now
    fi
    if [[ -n $child ]] && ! kill -0 "$child" 2>/dev/null; then
        wait "$child"
        say "$seen: process $child exited with code $?"
        child=
        again=$((SECONDS + 1))
    fi
    if [[ -z $child && $seen == running\ * ]] && ((SECONDS >= again && !ended)); then
        begin "$seen" "$program" "$@"
    fi
    # Sleep in the background so that signals are handled immediately.
    sleep 0.2 &
    wait $!
done
finish "container shutdown"
