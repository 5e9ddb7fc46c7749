#!/usr/bin/env bash
# Runs the acceptance test on simulated servers, with moto as EC2. It needs the Python packages of .ci/setup.
#     tests/acceptance/simulated.sh [--tls] [--voters NUMBER]
# shellcheck source=common.sh
source "$(dirname "$0")/common.sh"

voters=3
# At a higher speed, a node could restart between two of the judge's polls.
options=(--speed 5 --just-started)
while (($# > 0)); do
    if [ "$1" = --tls ]; then
        options+=(--tls --tls-folder "$work/tls" --tls-user ops)
    elif [ "$1" = --voters ] && [[ ${2:-} == [3579] ]]; then
        voters=$2
        shift
    else
        fail 'usage: simulated.sh [--tls] [--voters 3|5|7|9]'
    fi
    shift
done

python=${ESDB_ROLLOUT_PYTHON:-$root/target/python/bin/python}
"$python" -c 'import moto' 2>/dev/null || fail "$python has no moto; run .ci/setup, or set ESDB_ROLLOUT_PYTHON"
build

use_moto "http://$net.100:5000"
responds() { curl --silent --fail --max-time 10 --output /dev/null "$AWS_ENDPOINT_URL/moto-api/"; }
! responds || fail "$AWS_ENDPOINT_URL is in use; set ESDB_ROLLOUT_TEST_NET to other addresses than $net"
spawn "$python" -B "$root/compose/ec2.py" -H "$net.100" -p 5000 >"$work/moto.log" 2>&1
wait_for moto responds

# The last node is a read-only replica.
nodes=()
for ((n = 1; n <= voters + 1; n++)); do nodes+=("esdb-$n=$net.$n"); done
"$python" -B "$root/compose/seed.py" "$net.0/24" m6i.large "${nodes[@]}" >/dev/null

start_sim --nodes "$voters" --ec2-endpoint "$AWS_ENDPOINT_URL" "${options[@]}"
run_scenario sim m6i.xlarge 'simulated servers, and moto'
