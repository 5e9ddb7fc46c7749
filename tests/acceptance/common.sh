# shellcheck shell=bash
# What the three scripts share. It must also run in a Mac's Bash 3.2.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# The first three octets of the loopback addresses of the simulated nodes and moto.
net=${ESDB_ROLLOUT_TEST_NET:-127.0.18}
work=$(mktemp -d "${TMPDIR:-/tmp}/esdb-rollout-acceptance.XXXXXX")
config=$work/esdb-rollout.toml
groups=()
unset ESDB_ROLLOUT_CONFIG ESDB_ROLLOUT_STORE

fail() {
    echo "error: $1" >&2
    exit 1
}

# Runs a program in the background, in a process group of its own, which Ctrl-C does not reach. $! is its ID.
detach() {
    set -m
    # These signals would stop a credential helper that prompts at the terminal. Without them, its prompt fails.
    (trap '' TTIN TTOU && exec "$@") </dev/null &
    set +m
}

# Like `detach`, for a command whose whole group is killed when the script ends.
spawn() {
    detach "$@"
    groups+=($!)
}

kill_spawned() {
    local group
    for group in ${groups[@]+"${groups[@]}"}; do
        kill -KILL -- "-$group" || true
        wait "$group" || true
    done 2>/dev/null
    groups=()
}

# A script redefines this to remove what it has created. If it fails, it says in `left_over` what the user must do.
left_over=
tear_down() { :; }

finish() {
    local code=$?
    # Neither another Ctrl-C nor a closed terminal or pipe may stop the removal.
    trap '' INT TERM HUP PIPE
    set +e
    kill_spawned
    tear_down || code=1
    if [ -z "$(find "$work" -name '*.log')" ]; then
        rm -rf "$work"
    else
        # A CI job's files are lost when it ends.
        ((code == 0)) || [ -z "${CI:-}" ] || find "$work" -name '*.log' -exec tail -n 100 {} + >&2
        echo "The logs and histories are in $work." >&2
    fi
    [ ! -e "$work/result.txt" ] || cat "$work/result.txt"
    [ -z "$left_over" ] || printf '\nerror: %s\n' "$left_over" >&2
    exit "$code"
}
trap finish EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 141' PIPE
trap 'exit 143' TERM

# Sets `program` and `scenario`, and builds them unless both variables name them.
build() {
    program=${ESDB_ROLLOUT_BINARY:-}
    scenario=${ESDB_ROLLOUT_ACCEPTANCE_BINARY:-}
    if [ -z "$program" ] || [ -z "$scenario" ]; then
        local built
        built=$(cd "$root" && cargo test --locked --test acceptance --no-run --message-format json-render-diagnostics |
            sed -n 's/.*"executable":"\([^"]*\)".*/\1/p')
        program=${program:-$(grep '/esdb-rollout$' <<<"$built")}
        scenario=${scenario:-$(grep '/acceptance-[^/]*$' <<<"$built")}
    fi
}

# wait_for NAME COMMAND...: repeats a command until it succeeds, while the process that was spawned last is running.
wait_for() {
    local deadline=$((SECONDS + 180))
    until "${@:2}"; do
        if ! kill -0 $! 2>/dev/null || ((SECONDS > deadline)); then
            fail "$1 did not start: $(cat "$work/$1.log")"
        fi
        sleep 0.2
    done
}

# start_sim OPTION...: starts simulated nodes, and writes their configuration.
start_sim() {
    rm -f "$config"
    spawn "$program" sim --base-ip "$net.1" --write-config "$config" "$@" >"$work/sim.log" 2>&1
    wait_for sim test -s "$config"
}

# use_moto URL: directs every AWS call there, so that none can reach a real account.
use_moto() {
    unset "${!AWS_@}"
    export AWS_ENDPOINT_URL=$1 AWS_ENDPOINT_URL_EC2=$1 AWS_REGION=eu-west-1 AWS_DEFAULT_REGION=eu-west-1
    export AWS_ACCESS_KEY_ID=moto AWS_SECRET_ACCESS_KEY=moto AWS_EC2_METADATA_DISABLED=true
    export AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null NO_PROXY='*' no_proxy='*'
}

# run_scenario CLUSTER TARGET_TYPE SETUP
run_scenario() {
    local commit
    commit=$(git -C "$root" describe --always --dirty --abbrev=8 2>/dev/null) || commit=unknown
    spawn env TMPDIR="$work" ESDB_ROLLOUT_DISPOSABLE_CLUSTER="$1" "$scenario" \
        --config "$config" --target-type "$2" --program "$program" --setup "$3, from commit $commit" \
        >"$work/result.txt"
    wait $! || fail 'the test failed; this script removes the cluster, so you need not recover it'
}
