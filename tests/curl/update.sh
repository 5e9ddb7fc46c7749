#!/bin/sh
# Starts, pauses and audits an update with nothing but curl. NODE is the address of any voter, such as http://127.0.10.1:2113
#
#   update.sh NODE start CLUSTER TYPE   appends UpdateRequested to a new stream, prints the update's id
#   update.sh NODE pause ID             appends PauseRequested
#   update.sh NODE history ID           prints the history in pages of up to 100 events, each page the newest first
#
# With users: set CURL_HOME to a directory with a .curlrc that says `user = "name:password"` and `cacert = "ca.pem"`.
set -eu
streams=$1/streams/clusterUpdate-
next=$1/streams/updateWorkerNext/head

new_id() { if command -v uuidgen >/dev/null; then uuidgen | tr A-Z a-z; else cat /proc/sys/kernel/random/uuid; fi; }

append() { # ID TYPE EXPECTED-VERSION DATA
    curl -sS --fail-with-body "$streams$1" -H 'Content-Type: application/json' -H "ES-EventId: $(new_id)" \
        -H "ES-EventType: $2" -H "ES-ExpectedVersion: $3" -d "$4"
}

# The offered id, or any id if the event store has no users.
next_id() {
    response=$(curl -sS -w '\n%{http_code}' "$next" -H 'Accept: application/json')
    case $response in
    *200) echo "$response" | sed -n 's/.*"update": *"\([0-9a-f-]*\)".*/\1/p' ;;
    *404)
        case $next in http:*) new_id && return ;; esac
        echo "no id is offered yet; start a worker, or run \`esdb-rollout init\`" >&2 && return 1
        ;;
    *) echo "cannot read $next: $response" >&2 && return 1 ;;
    esac
}

case $2 in
start)
    request="{\"cluster\": \"$3\", \"targetInstanceType\": \"$4\", \"by\": \"curl\"}"
    for _ in 1 2 3 4 5 6 7 8 9 10; do
        id=$(next_id)
        # -1: no stream yet
        response=$(append "$id" UpdateRequested -1 "$request" 2>&1) && echo "$id" && exit
        # After a conflict, another client has used the id, and a worker offers the next one.
        case $response in *'error: 400'*) sleep 1 ;; *) echo "$response" >&2 && exit 1 ;; esac
    done
    echo "$response; if the id $id is used, check that a worker is running, which reserves the next" >&2
    exit 1
    ;;
pause) append "$3" PauseRequested -2 '{"by": "curl"}' ;; # -2: whatever stands there
history)
    from=0
    while true; do
        page=$(curl -sS --fail-with-body "$streams$3/$from/forward/100?embed=body" -H 'Accept: application/vnd.eventstore.atom+json')
        case $page in *'"eventNumber"'*) echo "$page" ;; *) break ;; esac
        from=$((from + 100))
    done
    ;;
*)
    sed -n '2,8s/^# \{0,1\}//p' "$0" >&2
    exit 2
    ;;
esac
