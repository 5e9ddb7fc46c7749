#!/bin/sh
# Stands in for the server: server.sh VERSION UNIT OPTION...
#
# --what-if checks names and types, with the messages and exit codes of 23.10.5, 24.10.14 and 26.0.3. Without it, the
# server opens its database, writes its options to SANDBOX/options, and prints for how many seconds it runs and in which
# state.
set -eu
version=$1 name=$2 config=$DPKG_ROOT/etc/$2/$2.conf what_if=''
shift 2
while [ $# != 0 ]; do
    case $1 in --config) config=$2 ;; --what-if) what_if=1 ;; --version) what_if=version ;; esac
    shift
done
[ -n "${RUN_AS:-}" ] || echo "$version ran as root" >>"$SANDBOX/violations"
[ "$what_if" != version ] || { echo "EventStoreDB version $version.0 (tag/hash)" && exit; }

fatal() {
    echo "[ 7, 1,12:00:00.000,FTL] EventStore                     $1" >&2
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
    options=$(cat "$config")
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
    StreamInfoCacheCapacity=*[!0-9]*) fatal "Invalid Configuration: Failed to convert configuration value at '$key'" ;;
    ChunkInitialReaderCount=*) echo 'This setting no longer has an effect.' >&2 ;;
    ClusterSize=0) fate='8 follower' ;;
    GossipSeed=nowhere*) fate='1000000 discoverleader' ;;
    esac
done <<OPTIONS
$options
${EVENTSTORE_ENABLE_EXTERNAL_TCP:+EnableExternalTcp}
${KURRENTDB_EXT_IP:+ExtIp}
OPTIONS
[ -z "$what_if" ] || exit 0

[ -e "$DPKG_ROOT$database/writer.chk" ] || echo "$version created an empty database" >>"$SANDBOX/violations"
awk -v user="$RUN_AS" '($2 ? $2 : $3) != user { exit 1 }' "$SANDBOX/owners" || fatal 'Access to the path is denied.'
echo "$version" >>"$SANDBOX/opened"
echo "$options" >"$SANDBOX/options"
[ ! -e "$SANDBOX/crashes-$version" ] || fate='8 follower'
[ "${fate% *}" != 8 ] || echo '[ 7, 1,12:00:08.000,FTL] Host terminated unexpectedly.' >&2
echo "$fate"
