#!/bin/sh
# Stands in for the server: server.sh VERSION UNIT OPTION...
#
# --what-if checks names and types, with the messages and exit codes of 23.10.5, 24.10.14 and 26.0.3. Without it, the
# server opens its database, and prints for how many seconds it runs and in which state.
set -eu
version=$1 name=$2 config=$DPKG_ROOT/etc/$2/$2.conf what_if=''
shift 2
while [ $# != 0 ]; do
    case $1 in --config) config=$2 ;; --what-if) what_if=1 ;; esac
    shift
done
[ -n "${RUN_AS:-}" ] || echo "$version ran as root" >>"$SANDBOX/violations"

fatal() {
    echo "[ 7, 1,12:00:00.000,FTL] EventStore                     $1" >&2
    exit 1
}

case $version in
23.*) unknown='NoSuchOption' ;;
24.*) unknown='NoSuchOption EnableExternalTcp TcpReadTimeoutMs' ;;
*) unknown='NoSuchOption EnableExternalTcp TcpReadTimeoutMs ExtIp IntIp' ;;
esac
database=/var/lib/$name fate='1000000 follower'
while IFS=': ' read -r key value; do
    case " $unknown " in *" $key "*) fatal "The option $key is not a known option." ;; esac
    case $key=$value in
    Db=*) database=$value ;;
    StreamInfoCacheCapacity=*[!0-9]*) fatal "Invalid Configuration: Failed to convert configuration value at '$key'" ;;
    ClusterSize=0) fate='8 follower' ;;
    GossipSeed=nowhere*) fate='1000000 discoverleader' ;;
    esac
done <<OPTIONS
$(cat "$config")
${EVENTSTORE_ENABLE_EXTERNAL_TCP:+EnableExternalTcp}
${KURRENTDB_EXT_IP:+ExtIp}
OPTIONS
[ -z "$what_if" ] || exit 0

[ -e "$DPKG_ROOT$database/writer.chk" ] || echo "$version created an empty database" >>"$SANDBOX/violations"
awk -v user="$RUN_AS" '($2 ? $2 : $3) != user { exit 1 }' "$SANDBOX/owners" || fatal 'Access to the path is denied.'
echo "$version" >>"$SANDBOX/opened"
[ ! -e "$SANDBOX/crashes-$version" ] || fate='8 follower'
[ "${fate% *}" != 8 ] || echo '[ 7, 1,12:00:08.000,FTL] Host terminated unexpectedly.' >&2
echo "$fate"
