#!/bin/sh
# Stands in for the server: server.sh VERSION UNIT OPTION...
#
# --what-if checks names and types, with the messages and exit codes of 23.10.5, 24.10.14 and 26.0.3. Without it, the
# server opens its database, writes its options to SANDBOX/options, and prints for how many seconds it runs and in which
# state. From the release of 26.2.0, a cluster's node shuts down without a license, which --what-if does not notice.
set -eu
version=$1 name=$2 config=$DPKG_ROOT/etc/$2/$2.conf what_if='' format=Plain
shift 2
licensed=yes
case $version in
26.2.*-*) ;;
26.2.*) "$PYTHON" -IS "${0%/*}/license_key.py" "$config" "$@" || licensed='' ;;
esac
while [ $# != 0 ]; do
    case $1 in --config) config=$2 ;; --what-if) what_if=1 ;; --version) what_if=version ;; esac
    [ "$1" != --log-console-format ] || format_option=$2
    shift
done
! grep -qs '^LogConsoleFormat: Json' "$config" || format=${format_option:-Json}
[ -n "${RUN_AS:-}" ] || echo "$version ran as root" >>"$SANDBOX/violations"
[ "$what_if" != version ] || { echo "EventStoreDB version $version.0 (tag/hash)" && exit; }

# fatal MESSAGE [EXCEPTION]: a JSON entry has the message's template, without its values.
fatal() {
    if [ "$format" = Json ]; then
        printf '{"@t":"2026-01-01T12:00:00Z","@mt":"%s","@l":"Fatal",%s"ProcessId":7}\n' "$1" "${2:+\"@x\":\"$2\",}" |
            sed 's/The option [A-Za-z]*/The option {option}/' >&2
    else
        printf '[ 7, 1,12:00:00.000,FTL] EventStore                     %s\n%b' "$1" "${2:+$2\n}" >&2
    fi
    exit 1
}

case $version in
23.*) unknown='NoSuchOption' ;;
24.*) unknown='NoSuchOption EnableExternalTcp TcpReadTimeoutMs' ;;
*) unknown='NoSuchOption EnableExternalTcp TcpReadTimeoutMs ExtIp IntIp' ;;
esac
# 23.10 reads no options from JSON files, and ignores nested sections.
case $version in
23.*) options=$(grep -vE '^ |:$' "$config" || true) ;;
*)
    options=$(sed '/^TcpPlugin:/,/^[^ ]/ s/^  */TcpPlugin./' "$config")
    for directory in "$DPKG_ROOT"/etc/*/config "$DPKG_ROOT"/usr/share/*/config; do
        [ ! -d "$directory" ] || options=$("$PYTHON" -IS "${0%/*}/options.py" "${version%%.*}" "$name" "$config")
    done
    ;;
esac
database=/var/lib/$name fate='1000000 follower'
while IFS=': ' read -r key value; do
    case " $unknown " in *" $key "*)
        case $options in
        *'AllowUnknownOptions: true'*) echo "[ 7, 1,12:00:00.000,WRN] The option $key is not a known option." >&2 ;;
        *) fatal "The option $key is not a known option." ;;
        esac
        ;;
    esac
    case $key=$value in
    Db=*) database=$value ;;
    ClusterSize=*) size=$value ;;
    StreamInfoCacheCapacity=*[!0-9]*) fatal "Invalid Configuration: Failed to convert configuration value at '$key'" ;;
    ChunkInitialReaderCount=*) echo 'This setting no longer has an effect.' >&2 ;;
    ChunkSize=0) fate='8 follower' ;;
    Index=/unwritable) denied=$value ;;
    ReplicationIp=*) ip=$value ;;
    IntIp=*) old_ip=$value ;;
    ReplicationPort=*) port=$value ;;
    GossipSeed=nowhere*) fate='1000000 discoverleader' ;;
    esac
done <<OPTIONS
$options
${EVENTSTORE_ENABLE_EXTERNAL_TCP:+EnableExternalTcp}
${KURRENTDB_EXT_IP:+ExtIp}
OPTIONS
[ -z "$what_if" ] || exit 0

[ -e "$DPKG_ROOT$database/writer.chk" ] || echo "$version created an empty database" >>"$SANDBOX/violations"
may-read "$RUN_AS" || fatal 'Access to the path is denied.'
[ -z "${denied:-}" ] || fatal 'Host terminated unexpectedly.' "System.UnauthorizedAccessException: Access to the path\
 '$denied' is denied.\n ---> System.IO.IOException: Permission denied$(seq -s '' -f '\n   at System.IO.Frame%g()' 200)"
echo "${ip:-${old_ip:-127.0.0.1}} ${port:-1112}" >"$SANDBOX/listening"
echo "$version" >>"$SANDBOX/opened"
echo "$options" >"$SANDBOX/options"
[ -n "$licensed" ] || [ "${KURRENTDB_CLUSTER_SIZE:-${size:-1}}" = 1 ] || fate='8 follower'
[ ! -e "$SANDBOX/crashes-$version" ] || fate='8 follower'
[ "${fate% *}" != 8 ] || echo '[ 7, 1,12:00:08.000,FTL] Host terminated unexpectedly.' >&2
echo "$fate"
