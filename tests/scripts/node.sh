#!/bin/sh
# Stands in for the programs of a node whose files are under DPKG_ROOT. The name of the link selects the program.
# dpkg is real, and confined to that root. Time is virtual: only `sleep` and a waiting apt-get advance it.
#
# SANDBOX holds the state:
#   clock      the time in seconds
#   steps      one line for each action that changes the node
#   kill       "N MODE": SIGKILL before step N, for the SSM command (cancel), the job's unit (crash) or both (both,
#              or reboot, which also restarts the node)
#   fail       patterns of the steps that fail
#   apt-update "CODE", and then the output of `apt-get update`
#   unlock     the time at which another program releases dpkg's lock
#   owners     "PATH UID GID" for the files that the server needs. It has access to root's files through their group
#   loaded/    each unit with its drop-ins, as of the last daemon-reload
#   running/   "START LIFETIME STATE" for each started server
#   listening  "IP PORT" of the server's replication socket
#   initializes  for how many seconds a server stays in that state after its start
#   enabled/   a file for each enabled unit
#   kurrent-uid, kurrent-gid  the IDs of the user and the group kurrent, once they exist
#   mounted    the mount point of the data volume, while it is mounted
set -eu
: "${SANDBOX:?}" "${DPKG_ROOT:?}"
program=${0##*/} units=$DPKG_ROOT/etc/systemd/system job_unit=esdb-rollout-maintenance
read -r now <"$SANDBOX/clock"

kill_group() {
    [ -e "$SANDBOX/$1.pid" ] || return 0
    read -r group <"$SANDBOX/$1.pid"
    kill -KILL "-$group" 2>/dev/null || true
}

step() {
    echo "$*" >>"$SANDBOX/steps"
    if [ -e "$SANDBOX/kill" ] && read -r at mode <"$SANDBOX/kill" && [ "$(wc -l <"$SANDBOX/steps")" = "$at" ]; then
        rm "$SANDBOX/kill"
        [ "$mode" != reboot ] || : >"$SANDBOX/reboot"
        [ "$mode" = crash ] || kill_group agent
        [ "$mode" = cancel ] || kill_group job
    fi
    if [ -s "$SANDBOX/fail" ] && echo "$*" | grep -qEf "$SANDBOX/fail"; then
        echo "$1: No space left on device" >&2
        exit 1
    fi
}

advance_clock() {
    echo $((now + $1)) >"$SANDBOX/clock"
    if [ -e "$SANDBOX/unlock" ] && read -r at <"$SANDBOX/unlock" && [ $((now + $1)) -ge "$at" ]; then
        # The holder's lock does not apply to a new file.
        rm "$SANDBOX/unlock" "$DPKG_ROOT/var/lib/dpkg/lock-frontend"
    fi
}

uid_of() {
    case $1 in
    eventstore | 901) echo 901 && return ;;
    902) echo 902 && return ;;
    kurrent) ! cat "$SANDBOX/kurrent-uid" 2>/dev/null || return 0 ;;
    esac
    echo "$program: invalid user: '$1'" >&2
    exit 1
}

reload() {
    for name in eventstore kurrentdb $job_unit; do
        : >"$SANDBOX/loaded/$name"
        file=$units/$name.service
        [ -e "$file" ] || file=$DPKG_ROOT/lib/systemd/system/$name.service
        # A masked unit is a link to /dev/null.
        [ -f "$file" ] || continue
        cat "$file" "$units/$name.service.d"/*.conf >"$SANDBOX/loaded/$name" 2>/dev/null || true
    done
}

# Sets `value` to the last value of a directive in the loaded unit.
directive() {
    value=''
    # shellcheck disable=SC2162 # A backslash continues the line.
    while IFS='=' read key text; do [ "$key" != "$1" ] || value=$text; done <"$SANDBOX/loaded/$unit"
}

# Sets `value` to all values of a directive that is a list. An empty value resets the list.
list_directive() {
    value=''
    while read -r line; do
        case $line in "$1=") value='' ;; "$1="*) value="$value ${line#*=}" ;; esac
    done <"$SANDBOX/loaded/$unit"
}

manager_environment() {
    [ ! -e "$units.conf" ] || sed -n 's/^DefaultEnvironment=//p' "$units.conf"
}

# Sets `environment` to the arguments of `env` for the unit's process, in the order of systemd.exec(5).
process_environment() {
    list_directive Environment
    environment="$(manager_environment) $value"
    list_directive EnvironmentFile
    for pattern in $value; do
        # shellcheck disable=SC2086 # It may have wildcards.
        environment="$environment $(grep -hs '^[^#]' "$DPKG_ROOT"${pattern#-} | tr '\r\n' '  ')"
    done
    list_directive UnsetEnvironment
    for name in $value; do environment="$environment env -u $name"; done
}

# An unmet condition skips the start without an error. A simple service starts successfully even if its program fails.
start() {
    [ -s "$SANDBOX/loaded/$unit" ] || { echo "Unit $unit.service not found." >&2 && exit 5; }
    directive ConditionPathExists
    case $value in
    '!'*) [ ! -e "$DPKG_ROOT${value#!}" ] || return 0 ;;
    /*) [ -e "$DPKG_ROOT$value" ] || return 0 ;;
    esac
    [ "$unit" != $job_unit ] || { : >"$SANDBOX/queued" && return; }
    [ ! -e "$SANDBOX/running/$unit" ] || return 0
    directive User
    user=$(uid_of "$value")
    process_environment
    directive ExecStart
    fate=$(eval "env RUN_AS=$user $environment \"\$DPKG_ROOT\"$value" 2>>"$SANDBOX/journal") || fate='0 none'
    echo "$now $fate" >"$SANDBOX/running/$unit"
}

# Computes the unit's properties. With RestartSec=10, a server that exits never reaches the start limit.
properties() {
    LoadState=not-found ActiveState=inactive MainPID=0 NRestarts=0
    [ ! -s "$SANDBOX/loaded/$unit" ] || LoadState=loaded
    [ -e "$SANDBOX/running/$unit" ] || return 0
    read -r started lifetime node_state <"$SANDBOX/running/$unit"
    NRestarts=$(((now - started) / (lifetime + 10))) ActiveState=activating
    [ $(((now - started) % (lifetime + 10))) -ge "$lifetime" ] || ActiveState=active MainPID=$((1000 + NRestarts))
}

systemctl() {
    [ "$1" != --quiet ] || { shift && exec >/dev/null; }
    for unit; do :; done
    unit=${unit%.service}
    case $1 in show* | cat | is-* | reset-failed) ;; *) step systemctl "$@" ;; esac
    case $1 in
    daemon-reload) reload ;;
    start) start ;;
    stop)
        [ -s "$SANDBOX/loaded/$unit" ] || [ -e "$SANDBOX/running/$unit" ] ||
            { echo "Unit $unit.service not loaded." >&2 && exit 5; }
        rm -f "$SANDBOX/running/$unit"
        ;;
    restart) rm -f "$SANDBOX/running/$unit" && start ;;
    enable) reload && [ -s "$SANDBOX/loaded/$unit" ] && : >"$SANDBOX/enabled/$unit" ;;
    disable) rm -f "$SANDBOX/enabled/$unit" ;;
    unmask) [ ! -L "$units/$unit.service" ] || rm "$units/$unit.service" ;;
    cat) cat "$SANDBOX/loaded/$unit" ;;
    is-enabled) if [ -e "$SANDBOX/enabled/$unit" ]; then echo enabled; else echo disabled && exit 1; fi ;;
    is-active) properties && echo $ActiveState && [ $ActiveState = active ] ;;
    reset-failed) ;;
    show-environment) manager_environment ;;
    show)
        properties
        case $3 in
        User) directive User && echo "$value" ;;
        Environment) list_directive Environment && echo "${value# }" ;;
        LoadState) echo $LoadState ;;
        *) printf '%s\n' MainPID=$MainPID NRestarts=$NRestarts ActiveState=$ActiveState ;;
        esac
        ;;
    *) echo "Unknown command verb $1." >&2 && exit 1 ;;
    esac
}

# Runs the job's unit, if it was started, in a process group of its own and until it succeeds or the node reboots.
run_job_unit() {
    exec 7>"$SANDBOX/systemd.lock"
    flock 7
    unit=$job_unit
    [ -e "$SANDBOX/queued" ] || return 0
    rm "$SANDBOX/queued"
    for _ in 1 2 3; do
        directive ExecStart
        eval "set -- $(echo "$value" | sed "s| /var/| $DPKG_ROOT/var/|g")"
        status=0
        # shellcheck disable=SC2016 # The inner shell expands these.
        IN_UNIT=1 setsid -w sh -c 'echo $$ >"$SANDBOX/job.pid"; exec "$@"' - "$@" 7>&- || status=$?
        rm "$SANDBOX/job.pid"
        directive Restart
        [ $status != 0 ] && [ "$value" = on-failure ] && [ ! -e "$SANDBOX/reboot" ] || return 0
    done
    echo 'the job keeps failing' >>"$SANDBOX/violations"
    kill_group agent
}

change_owner() {
    from='' recursive=''
    while :; do
        case $1 in --from=*) from=${1#*=} ;; --recursive | -fhR) recursive=1 ;; --*) ;; *) break ;; esac
        shift
    done
    to=$1
    shift
    case $to in
    *:)
        id=$(uid_of "${to%:}")
        sed -i "s|^${1#"$DPKG_ROOT"} .*|${1#"$DPKG_ROOT"} $id $id|" "$SANDBOX/owners"
        ;;
    esac
    case $from in '') return ;; :*) column=3 ;; *) column=2 ;; esac
    [ "$column$recursive" != 21 ] || step chown "$to" "${1#"$DPKG_ROOT"}"
    from=$(uid_of "${from#:}")
    to=$(uid_of "${to#:}")
    for path; do
        awk -v path="${path#"$DPKG_ROOT"}" -v recursive="$recursive" -v c=$column -v from="$from" -v to="$to" \
            '($1 == path || (recursive && index($1, path "/") == 1)) && $c == from { $c = to } 1' \
            "$SANDBOX/owners" >"$SANDBOX/owners.new"
        /bin/mv "$SANDBOX/owners.new" "$SANDBOX/owners"
    done
}

# may_read UID: whether the user has access to all files of the server.
may_read() {
    awk -v user="$1" '($2 ? $2 : $3) != user { exit 1 }' "$SANDBOX/owners"
}

# add_id uid|gid OPTION...: creates the user or the group kurrent, with the ID of EventStoreDB's.
add_id() {
    step "$program"
    [ ! -e "$SANDBOX/kurrent-$1" ] || { echo "$program: 'kurrent' already exists" >&2 && exit 9; }
    case "$*" in
    *" --non-unique --$1 901 "*kurrent) echo 901 >"$SANDBOX/kurrent-$1" ;;
    *) echo "$program: unexpected options" >&2 && exit 2 ;;
    esac
}

# If two users have the same UID, the older one is found.
get_entry() {
    case $* in
    'group kurrent') [ -e "$SANDBOX/kurrent-gid" ] ;;
    'passwd 901') echo eventstore:x:901:901 ;;
    'passwd 902') echo kurrent:x:902:902 ;;
    *) exit 2 ;;
    esac
}

apt_get() {
    lock_timeout=0
    while :; do
        case $1 in DPkg::Lock::Timeout=*) lock_timeout=${1#*=} ;; -* | *::*) ;; *) break ;; esac
        shift
    done
    step apt-get "$1"
    case $1 in
    update) [ ! -e "$SANDBOX/apt-update" ] || { read -r code && cat >&2 && exit "$code"; } <"$SANDBOX/apt-update" ;;
    download)
        cp "$PACKAGES/${2%=*}_${2#*=}.deb" "${2%=*}_${2#*=}_all.deb" 2>/dev/null ||
            { echo "E: Version '${2#*=}' for '${2%=*}' was not found" >&2 && exit 100; }
        ;;
    satisfy)
        install_library || { advance_clock "$lock_timeout" && install_library; } ||
            { echo 'E: Could not get lock /var/lib/dpkg/lock-frontend' >&2 && exit 100; }
        ;;
    *) echo "E: Invalid operation $1" >&2 && exit 100 ;;
    esac
}

install_library() { real_dpkg --install "$PACKAGES/libserver_1.deb" >/dev/null 2>&1; }

real_dpkg() {
    /usr/bin/dpkg --root="$DPKG_ROOT" --log=/dev/null --force-script-chrootless,not-root,bad-path,unsafe-io "$@"
}

# The vendor's current maintainer scripts are unknown, so these are the least convenient that debhelper generates: they
# stop and mask the unit on removal, and start it on installation. Like the vendor's older scripts, they also create and
# delete the link to EventStoreDB's program, and a purge deletes the whole configuration directory.
maintainer_script() {
    step "$DPKG_MAINTSCRIPT_NAME" "$2" "$3"
    unit=$1
    case "$DPKG_MAINTSCRIPT_NAME $unit" in
    'postinst kurrentdb')
        [ -e "$SANDBOX/kurrent-uid" ] || echo 902 | tee "$SANDBOX/kurrent-gid" >"$SANDBOX/kurrent-uid"
        ;;
    'postinst eventstore') ln -s ../share/eventstore/eventstored "$DPKG_ROOT/usr/bin/" 2>/dev/null || true ;;
    'postrm eventstore') rm -f "$DPKG_ROOT/usr/bin/eventstored" ;;
    esac
    case "$DPKG_MAINTSCRIPT_NAME $3" in
    'prerm remove') rm -f "$SANDBOX/running/$unit" ;;
    'postrm remove') ln -sf /dev/null "$units/$unit.service" && reload ;;
    'postrm purge') rm -rf "${DPKG_ROOT:?}/etc/${unit:?}" "$SANDBOX/enabled/$unit" ;;
    'postinst configure') rm -f "$units/$unit.service" "$SANDBOX/running/$unit" && reload && start ;;
    esac
}

http_get() {
    for url; do :; done
    case $url in https://10.0.1.11:2113/*) ;; *) exit 7 ;; esac
    for unit in eventstore kurrentdb; do
        properties
        [ $ActiveState = active ] || continue
        live=204
        [ ! -e "$SANDBOX/initializes" ] || [ $((now - started)) -ge "$(cat "$SANDBOX/initializes")" ] ||
            live=503 node_state=initializing
        case $url in */health/live) printf %s "$live" ;; */info) echo "{ \"state\": \"$node_state\" }" ;; esac
        return
    done
    exit 7
}

# connect HOST PORT: stands in for Bash's /dev/tcp.
connect() {
    read -r ip port <"$SANDBOX/listening"
    case $ip in 0.0.0.0) [ "$1" = 10.0.1.11 ] || [ "$1" = 127.0.0.1 ] ;; *) [ "$1" = "$ip" ] ;; esac
    [ "$2" = "$port" ]
}

case $program in
timeout) case "$*" in */dev/tcp/*) shift $(($# - 2)) && connect "$@" ;; *) exec /usr/bin/timeout "$@" ;; esac ;;
date) echo "$now" ;;
sleep)
    advance_clock "$1"
    if [ -z "${ON_NODE:-}" ]; then
        [ "$now" -lt "$TERMINATE_AT" ] || kill -TERM $PPID
    elif [ -z "${IN_UNIT:-}" ]; then
        setsid -w run-job-unit >>"$SANDBOX/journal" 2>&1 8>&- 9>&-
    fi
    ;;
systemctl) systemctl "$@" ;;
run-job-unit) run_job_unit "$@" ;;
boot)
    rm -f "$SANDBOX"/running/* "$SANDBOX/queued" "$SANDBOX/reboot"
    reload
    for unit in eventstore kurrentdb $job_unit; do
        [ ! -e "$SANDBOX/enabled/$unit" ] || [ ! -s "$SANDBOX/loaded/$unit" ] || start
    done
    ;;
journalctl) cat "$SANDBOX/journal" ;;
findmnt)
    [ "$*" = "--noheadings --output TARGET --target $5" ] && [ -e "$5" ] || exit 1
    cat "$SANDBOX/mounted" 2>/dev/null || echo /
    ;;
curl) http_get "$@" ;;
apt-get) apt_get "$@" ;;
apt-mark) echo "$2 $1" | sed 's/unhold$/install/' | real_dpkg --set-selections ;;
dpkg)
    case "$*" in *--install* | *--remove* | *--set-selections*) step dpkg "$@" ;; esac
    real_dpkg "$@"
    ;;
dpkg-query) exec /usr/bin/dpkg-query --admindir="$DPKG_ROOT/var/lib/dpkg" "$@" ;;
maintainer-script) maintainer_script "$@" ;;
chown) change_owner "$@" ;;
id) uid_of "$2" && { [ "$1" != -G ] || echo 110; } ;;
runuser)
    RUN_AS=$(uid_of "$2")
    export RUN_AS
    shift 3
    exec "$@"
    ;;
may-read) may_read "$@" ;;
mv) step mv "${2##*/}" && exec /bin/mv "$@" ;;
sync) [ "${1##*/}" != job ] || step sync job ;;
getent) get_entry "$@" ;;
groupadd) add_id gid "$@" ;;
useradd) [ -e "$SANDBOX/kurrent-gid" ] && add_id uid "$@" ;;
usermod)
    step usermod "$@"
    [ "$1 $2" != '-o -u' ] || echo "$3" >"$SANDBOX/kurrent-uid"
    ;;
shutdown) step shutdown "$@" ;;
esac
