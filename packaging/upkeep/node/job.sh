# shellcheck shell=bash disable=SC2154 # The files of this directory are concatenated, after their input variables.
# Runs a job on the node so that no interruption leaves the node without a server. A job defines two functions:
#
# - `prepare` downloads and validates, and does not touch the server. It runs under the SSM agent, which kills it with
#   SIGKILL on a cancellation or a timeout.
# - `apply` restarts the server. It runs in a systemd unit, out of the agent's reach. systemd runs it again after a
#   crash or a reboot, so it records its progress with `set_phase`, and every phase must be safe to repeat.
set -euo pipefail
umask 022
export LC_ALL=C DEBIAN_FRONTEND=noninteractive

# The prefix of every path. As for dpkg, it is empty on a real node.
root=${DPKG_ROOT:-}
state=$root/var/lib/esdb-rollout-maintenance
job=$state/job
units=$root/etc/systemd/system
job_unit=esdb-rollout-maintenance.service

fail() {
    echo "$1" >&2
    exit 1
}

# remember VARIABLE...: passes variables from `prepare` to `apply`.
remember() { inputs+=("$@"); }

phase() { readlink "$job/phase"; }

# The phase is a symbolic link, which can be replaced atomically and needs no free disk block.
set_phase() {
    ln -sfn "$1" "$job/phase"
    sync "$job"
}

# install_file SOURCE TARGET: replaces a file atomically, and keeps its owner and mode. Follows a symbolic link.
install_file() {
    local target
    target=$(realpath -m "$2")
    cmp -s "$1" "$target" && return
    mkdir -p "${target%/*}"
    if [ -e "$target" ]; then cp -p "$target" "$target.new"; else cp -p "$1" "$target.new"; fi
    cat "$1" >"$target.new"
    sync "$target.new"
    mv "$target.new" "$target"
    sync "${target%/*}"
}

# Records why the job fails. On a full disk the cause is only in the journal, and the job must still continue.
note_cause() {
    echo "$1"
    echo "$1" >"$job/cause" || true
}

cause() { grep . "$job/cause" 2>/dev/null || echo "see journalctl -u $job_unit"; }

# finish succeeded|failed|suspended MESSAGE: ends `apply`. The next script resumes a suspended job before its own job,
# provided that the suspended job's `may_resume` succeeds.
finish() {
    echo "$2"
    echo "$2" >"$job/message" || true
    mv "$job/run" "$job/$1"
    sync "$job"
    [ "$1" = suspended ] || rm -f "$job"/*.deb "$job"/*.conf
    exit 0
}

# Ends the job unless the worker still expects the restart. After a cancellation or a timeout, the worker may have
# moved on to another node. Call this immediately before the first change to the server.
require_supervision() {
    local status=0
    flock --nonblock --conflict-exit-code 75 0 <"$job/supervisor" || status=$?
    if ((status != 75 || $(date +%s) > stop_before)); then
        finish failed 'the command was cancelled or timed out before the restart; the server was not touched'
    fi
}

install_job_unit() {
    # `ExecStart` tests the file again, because systemd may restart a unit without checking its conditions.
    local run=${job#"$root"}/run
    cat >"$job/unit" <<UNIT
[Unit]
Description=Finishes a change that esdb-rollout started
ConditionPathExists=$run
After=local-fs.target remote-fs.target network.target
StartLimitIntervalSec=0

[Service]
ExecStart=/bin/sh -c 'test ! -e $run || exec /bin/bash $run apply'
Restart=on-failure
RestartSec=5

[Install]
WantedBy=multi-user.target
UNIT
    install_file "$job/unit" "$units/$job_unit"
    systemctl daemon-reload
    systemctl --quiet enable "$job_unit"
}

wait_for_job() {
    while [ -e "$job/run" ]; do
        # This does nothing while the unit is running.
        systemctl start "$job_unit" || true
        sleep 2
    done
}

submit_job() {
    mkdir -p "$state"
    exec 9>"$state/lock"
    if ! flock --wait 60 9; then
        echo 'another maintenance script is running on this node; retry when it has ended' >&2
        # That script may restart the server. With an exit code above 128, the worker waits for a restart.
        exit 255
    fi

    if [ -e "$job/suspended" ]; then
        if "$BASH" "$job/suspended" may_resume; then mv "$job/suspended" "$job/run"; else rm "$job/suspended"; fi
    fi
    wait_for_job
    [ ! -e "$job/suspended" ] || fail "$(<"$job/message")"

    rm -rf "$job"
    mkdir -m 0750 "$job"
    trap '[ -e "$job/run" ] || [ -e "$job/suspended" ] || rm -rf "$job"' EXIT
    prepare
    install_job_unit
    # The kernel releases this lock when the agent kills the script. `require_supervision` tests the lock.
    exec 8>"$job/supervisor"
    flock 8
    {
        echo 'set -euo pipefail; umask 022'
        declare -p LC_ALL DEBIAN_FRONTEND root state job units job_unit "${inputs[@]}"
        declare -f
        echo '"$@"'
    } >"$job/run.new"
    sync --file-system "$job"
    set_phase prepared
    mv "$job/run.new" "$job/run"
    wait_for_job
    grep . "$job/message" || echo "see journalctl -u $job_unit"
    [ -e "$job/succeeded" ]
}
