# shellcheck shell=bash disable=SC2154,SC2034 # The files of this directory are concatenated, and share variables.
# Finds, validates, restarts and checks the node's server.

# use_layout eventstore|kurrentdb: sets the names that differ between EventStoreDB and KurrentDB.
use_layout() {
    unit=$1 config=$root/etc/$1/$1.conf
    if [ "$1" = kurrentdb ]; then program=kurrentd; else program=eventstored; fi
}

# Prints the user that the unit runs as.
unit_user() {
    local user
    user=$(systemctl show --property User --value "$unit")
    echo "${user:-root}"
}

# Finds the installed server by its unit. An upgrade to KurrentDB leaves the old configuration file behind.
find_server() {
    local name found=()
    for name in eventstore kurrentdb; do
        [ "$(systemctl show --property LoadState --value $name)" != loaded ] || found+=("$name")
    done
    if ((${#found[@]} == 2)); then
        found=()
        for name in eventstore kurrentdb; do
            ! systemctl --quiet is-active $name || found+=("$name")
        done
    fi
    ((${#found[@]} == 1)) || fail 'expected exactly one of the systemd units eventstore and kurrentdb on this node'
    use_layout "${found[0]}"
    [ -f "$config" ] || fail "the server has no configuration file at $config"
    if unit_directives | grep -iE -- '(--|(eventstore|kurrentdb)_)config[= ]' |
        grep -vF "${config#"$root"}" >/dev/null; then
        fail "the unit $unit names another configuration file than $config, which this script does not support"
    fi
    command -v curl >/dev/null || fail "install curl on the node: it is needed to check the server's health"
    user=$(unit_user)
    # The server validates files in this directory. They may hold secrets, so other users have no access.
    chown ":$(id -g "$user")" "$job"
    remember unit config program
}

# what_if USER PROGRAM OPTION...: has a server validate its configuration, without opening the database. Prints its
# output, or on a failure only its reason. The server creates its log directory, so this must not run as root.
what_if() {
    local output status=0
    # In JSON, the server prints the templates of its messages, which do not name the option.
    output=$(cd / && runuser -u "$1" -- timeout 120 "${@:2}" --log-console-format Plain --what-if 2>&1) || status=$?
    ((status != 0)) || { echo "$output" && return; }
    # The output also lists every option, so select the errors.
    grep -E 'not a known option|Invalid Configuration|Exception: |FTL\]' <<<"$output" |
        sed -E 's/^\[[^]]*\] *//; s/^(EventStore|KurrentDB)  +//' | awk 'NR <= 4 { printf "%s ", $0 }' | grep . ||
        echo "exit code $status: ${output##*$'\n'}"
    return 1
}

# Succeeds if the node is serving. Otherwise prints why it is not, and returns 2 if it is still opening its database.
probe() {
    local url code info request=(curl --silent --insecure --noproxy '*' --max-time 5)
    # The advertised address may be unreachable from the node itself. No credentials are sent.
    for url in {https,http}://"$address" {https,http}://127.0.0.1:"${address##*:}"; do
        code=$("${request[@]}" --output /dev/null --write-out '%{http_code}' "$url/health/live") || continue
        info=$("${request[@]}" "$url/info") || { echo '/info does not respond' && return 1; }
        [[ ! ${info,,} =~ \"state\":\ *\"initializing\" ]] || { echo 'its state is initializing' && return 2; }
        [[ $code == 2* ]] || { echo "/health/live returns $code" && return 1; }
        # Without projections, a node reports that it is live before it has joined the cluster.
        [[ ${info,,} =~ \"state\":\ *\"([a-z]+)\" ]] || return 0
        case ${BASH_REMATCH[1]} in leader | follower | readonlyreplica) return 0 ;; esac
        echo "its state is ${BASH_REMATCH[1]}"
        return 1
    done
    echo "it does not respond at $address"
    return 1
}

# Reads the server's log, in either format, and prints its last error as one short line. Of an exception, that is the
# outermost message, because an inner one lacks details such as the path.
last_error() {
    sed -nE '
        /^\{/ {
            /"@l":"Fatal"/!d
            s/.*"@x":"(([^"\\]|\\[^nr])*).*/\1/p
            s/.*"@mt":"(([^"\\]|\\[^nr])*).*/\1/p
            d
        }
        /^ *--->/d
        /FTL\]|Exception( \([^)]*\))?: / { s/^\[[^]]*\] *//; p }
    ' | awk '{ last = $0 } END { print substr(last, 1, 300) }'
}

# Restarts the server, and succeeds once one process has served for `healthy_seconds`. Otherwise sets `problem`, and
# returns 2 if the server is still initializing. That can take hours, so it is awaited until shortly before the worker's
# timeout, and does not count towards `health_timeout`.
restart_and_check() {
    local started now properties pid status healthy_pid='' healthy_since=0 waiting_since
    started=$(date +%s)
    waiting_since=$started
    # systemd may have reached the unit's start limit, and would then refuse the restart.
    systemctl reset-failed "$unit" 2>/dev/null || true
    if ! problem=$(systemctl restart "$unit" 2>&1); then
        problem="systemctl restart $unit failed: $problem"
        return 1
    fi
    while sleep 5; do
        now=$(date +%s)
        properties=$(systemctl show --property ActiveState,MainPID,NRestarts "$unit")
        # A sound server may exit after a start in order to truncate its log, so two restarts are tolerated.
        if [[ $properties =~ ActiveState=(failed|inactive)|NRestarts=([3-9]|[0-9][0-9]) ]]; then
            problem=$(journalctl --unit "$unit" --since "@$started" --output cat --no-pager | last_error) || true
            problem="the server exits: ${problem:-see journalctl -u $unit}"
            return 1
        fi
        [[ $properties =~ MainPID=([0-9]+) ]] && pid=${BASH_REMATCH[1]} || pid=0
        problem=$(probe) && status=0 || status=$?
        if ((status == 2)); then
            waiting_since=$now
            if ((now - started >= health_timeout && now >= stop_before - 60)); then
                problem="the server is still initializing after $((now - started)) s"
                return 2
            fi
        fi
        if ((status != 0 || pid == 0)); then
            healthy_pid=''
        elif [ "$pid" != "$healthy_pid" ]; then
            healthy_pid=$pid healthy_since=$now
        elif ((now - healthy_since >= healthy_seconds)); then
            return 0
        fi
        if [ -z "$healthy_pid" ] && ((now - waiting_since >= health_timeout)); then
            problem="not healthy after $health_timeout s: ${problem:-the server is not running}"
            return 1
        fi
    done
    exit 1
}
