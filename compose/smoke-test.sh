#!/usr/bin/env bash
# Starts the Compose cluster, resizes it through a crash of the worker, and checks the instance types, the history and the servers.
# It needs Docker with Compose, curl and jq. The cluster keeps running: remove it with `docker compose down --volumes`.
set -euo pipefail
cd "$(dirname "$0")/.."

fail() {
    echo "error: $1" >&2
    exit 1
}

# expect WHAT EXPECTED FOUND
expect() { [ "$2" = "$3" ] || fail "expected $1 $2, found $3"; }

rollout() { docker compose run --rm -T cli "$@"; }

# Prints the state and type of each instance according to the mock EC2, as a JSON list.
instances() {
    docker compose exec -T ec2 python -c 'import boto3, json
print(json.dumps(boto3.client("ec2").describe_instances(), default=str))' |
        jq -c '[.Reservations[].Instances[] | "\(.State.Name) \(.InstanceType)"]'
}

# Prints the id of each live server process according to gossip, as a JSON list.
processes() {
    docker compose exec -T esdb-1 curl --silent --show-error --fail http://localhost:2113/gossip |
        jq -c '[.members[] | select(.isAlive and (.state | IN("Leader", "Follower", "ReadOnlyReplica"))) | .instanceId]'
}

# retry COMMAND...: repeats a command for up to three minutes.
retry() {
    local deadline=$((SECONDS + 180))
    until "$@"; do
        ((SECONDS < deadline)) || fail "still failing after three minutes: $*"
        sleep 1
    done
}

# has_four_processes_except LIST
has_four_processes_except() { [ "$(processes | jq --argjson old "$1" '. - $old | length')" = 4 ]; }

# has_event UPDATE TYPE
has_event() { rollout history "$1" --output json | jq -es --arg type "$2" 'any(.type == $type)' >/dev/null; }

(($# == 0)) || fail 'this script takes no arguments'
command -v jq >/dev/null || fail 'install jq'
docker compose version >/dev/null || fail 'install Docker with the Compose plugin'
trap '(($? == 0)) || docker compose logs --tail 100' EXIT

docker compose up --build --detach
retry has_four_processes_except '[]'
before=$(processes)
# Choose a type that no instance has, so that the script can be repeated.
target=$(instances | jq -er '["m6i.xlarge", "r6i.xlarge", "m6i.2xlarge"] - map(split(" ")[1]) | first')
# The voters have only just started.
request=(--target-type "$target" --waive voterRestarted --why 'smoke test')
retry rollout plan "${request[@]}"
update=$(rollout start "${request[@]}")
rollout watch "$update" --stay --timeout 20m &
watch=$!
retry has_event "$update" InstanceStopRequested
docker compose kill worker
# A node that the worker has left stopped is unhealthy by then.
sleep 25
docker compose start worker
wait "$watch"

expect 'the instances' "$(jq -cn --arg each "running $target" '[range(4) | $each]')" "$(instances)"
history=$(rollout history "$update" --output json)
events() { jq -cs "$1" <<<"$history"; }
expect 'the updated nodes' '["esdb-1","esdb-2","esdb-3","esdb-4"]' \
    "$(events 'map(select(.type == "NodeUpdated").data.node) | sort')"
expect 'one node at a time:' "$(jq -cn '[range(4) | "InstanceStopped", "NodeUpdated"] + ["UpdateCompleted"]')" \
    "$(events 'map(.type | select(IN("InstanceStopped", "NodeUpdated", "UpdateCompleted")))')"
expect 'a takeover:' true "$(events 'map(select(.type == "WorkerAssigned")) | length > 1')"
retry has_four_processes_except "$before"
token=$(awk '$1 == "demo" { print $3 }' compose/tokens)
curl --silent --show-error --fail --output /dev/null --oauth2-bearer "$token" "http://127.0.0.1:2120/api/updates/$update"
echo "All four servers were restarted on $target. To remove the cluster: docker compose down --volumes"
