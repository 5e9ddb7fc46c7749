#!/bin/sh
# Requests a resize from the cluster's worker and waits for the result. main.tf sets the RESIZE_ variables, and passes
# the arguments for `esdb-rollout start`.
set -eu

if [ "$RESIZE_IS_NEW_CLUSTER" = true ]; then
    echo "first apply: the instances of $RESIZE_CLUSTER need no resize"
    exit 0
fi

# The update of an interrupted apply may still be running, and a cluster accepts one update at a time.
updates=$("$RESIZE_EXECUTABLE" list --cluster="$RESIZE_CLUSTER" --output json)
unfinished=$(printf '%s\n' "$updates" | sed -nE '/"verdict":"(running|parked)"/s/.*"update":"([0-9a-f-]{36})".*/\1/p')
for update in $unfinished; do
    echo "waiting for update $update, which is already in progress"
    # Stop here unless that update completes. A new resize must not override a cancellation or hide a failure.
    "$RESIZE_EXECUTABLE" watch "$update" --timeout="$RESIZE_TIMEOUT" || {
        code=$?
        echo "no resize was started, because update $update has not completed; review it, then apply again" >&2
        exit "$code"
    }
done

# Nodes that already have the type are skipped.
exec "$RESIZE_EXECUTABLE" start --cluster="$RESIZE_CLUSTER" --wait --timeout="$RESIZE_TIMEOUT" "$@"
