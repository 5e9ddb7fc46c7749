# shellcheck shell=bash disable=SC2154 # The files of this directory are concatenated, and share variables.
# Protects the options with which a node can look healthy although it has lost its data, its vote or its ability to
# lead. The checks compare the values that apply before and after a change, so an option can still be renamed. They do
# not read gossip, which may need a user.

# The options that these checks read, as a pattern for a name in lower case.
membership_options='db|memdb|clustersize|readonlyreplica|(node|ext|replication|int)ip|(replication|int|node|ext)hostadvertiseas'
membership_options+='|advertisehosttoclientas|is(data|kontrol)planenode|kontroller(port|(port|host)advertiseas)'
membership_options+='|(node|http|replication|replicationtcp|inttcp)port(advertiseas)?|advertise(node|http)porttoclientas'

# read_option DEFAULT NAME [OLD_NAME]: sets `option` to the value that applies, in lower case. Before 25.0, the old name
# applies while the new one has its default.
read_option() {
    local name key
    for name in "${@:2}"; do
        found_value=''
        key=${name##*:}
        if [[ $all_sources == *"${key,,}"* ]]; then
            find_in "$in_unit" "$name" || find_in_files "$major" "$in_json" "$name"
        fi
        option=${found_value,,}
        case $option in '' | null | '~') option=$1 ;; esac
        [ "$option" = "$1" ] && ((major < 25)) || return 0
    done
}

# membership FILE: prints what applies with this YAML file, as the elements of an associative array.
membership() {
    local config=$1 option all_sources port ip host
    all_sources=$in_unit$in_json$(<"$config")
    all_sources=${all_sources,,}
    element() { printf '[%q]=%q ' "$1" "$2"; }
    # A path is case-sensitive.
    read_option '' Db && element Db "${found_value:-its default}"
    read_option false MemDb && element MemDb "$option"
    read_option 1 ClusterSize && element ClusterSize "$option"
    read_option false ReadOnlyReplica && element ReadOnlyReplica "$option"
    read_option false IsDataPlaneNode && element IsDataPlaneNode "$option"
    read_option false IsKontrolPlaneNode && element IsKontrolPlaneNode "$option"

    read_option 127.0.0.1 NodeIp ExtIp && ip=$option
    element NodeIp "$ip"
    read_option '' NodeHostAdvertiseAs ExtHostAdvertiseAs && host=${option:-$ip}
    element NodeHostAdvertiseAs "$host"
    read_option '' AdvertiseHostToClientAs && element AdvertiseHostToClientAs "${option:-$host}"
    read_option 2113 NodePort HttpPort && port=$option
    element 'the HTTP port' "$port"
    read_option 0 NodePortAdvertiseAs HttpPortAdvertiseAs
    [ "$option" = 0 ] || port=$option
    element 'the advertised HTTP port' "$port"
    read_option 0 AdvertiseNodePortToClientAs AdvertiseHttpPortToClientAs
    [ "$option" = 0 ] || port=$option
    element 'the HTTP port for clients' "$port"

    read_option 127.0.0.1 ReplicationIp IntIp && ip=$option
    element ReplicationIp "$ip"
    read_option '' ReplicationHostAdvertiseAs IntHostAdvertiseAs && element ReplicationHostAdvertiseAs "${option:-$ip}"
    read_option 1112 ReplicationPort IntTcpPort && port=$option
    element ReplicationPort "$port"
    read_option 0 ReplicationTcpPortAdvertiseAs IntTcpPortAdvertiseAs
    [ "$option" = 0 ] || port=$option
    element ReplicationTcpPortAdvertiseAs "$port"

    read_option '' KontrollerHostAdvertiseAs && element KontrollerHostAdvertiseAs "${option:-$host}"
    read_option 3113 KontrollerPort && port=$option
    element KontrollerPort "$port"
    read_option 0 KontrollerPortAdvertiseAs
    [ "$option" = 0 ] || port=$option
    element KontrollerPortAdvertiseAs "$port"

    read_option 1113 TcpPlugin:NodeTcpPort && port=$option
    element NodeTcpPort "$port"
    read_option 0 TcpPlugin:NodeTcpPortAdvertiseAs
    [ "$option" = 0 ] || port=$option
    element NodeTcpPortAdvertiseAs "$port"
}

# accepts_connections HOST PORT
accepts_connections() {
    local host=$1
    [ "$host" != 0.0.0.0 ] || host=127.0.0.1
    # shellcheck disable=SC2016 # The inner shell expands these.
    timeout 5 "$BASH" -c ': <>"/dev/tcp/$1/$2"' - "$host" "$2" 2>/dev/null
}

# check_membership NEW_FILE: refuses a harmful change, and notes the address for `check_replication`.
check_membership() {
    local name in_unit in_json old new
    replication_host='' replication_port=''
    remember replication_host replication_port
    [[ $action == remove || ! ${setting,,} =~ :($membership_options)$ ]] ||
        fail "nothing was changed: write ${setting##*:} without a section"
    in_unit=$(unit_settings) in_json=$(json_settings "$major")
    old=$(membership "$config")
    new=$(membership "$1")
    local -A before="($old)" after="($new)"

    [[ ${after[MemDb]} == false || ${after[MemDb]} == "${before[MemDb]}" ]] ||
        fail 'nothing was changed, because with MemDb the node would lose its data at every restart'
    for name in IsDataPlaneNode IsKontrolPlaneNode; do
        [ "${after[$name]}" = "${before[$name]}" ] ||
            fail "nothing was changed, because $name switches the Kontrol Plane, which needs downtime; stop all nodes,\
 and change it by hand"
    done
    # A node registers its addresses once (KurrentDB 26.2.3: `DatabaseNode` and `PublicAddress` in ClusterVNode.cs, and
    # `TryAddDatabaseNodeAsync`). With others it looks healthy, but can be appointed a leader that no node reaches.
    if [[ ${before[IsDataPlaneNode]} == true || ${before[IsKontrolPlaneNode]} == true ]]; then
        for name in "${!before[@]}"; do
            [[ ! $name =~ Ip$|Host|[Pp]ort || ${after[$name]} == "${before[$name]}" ]] ||
                fail "nothing was changed, because the Kontrol Plane keeps a node's first addresses and ports;\
 to change $setting, first turn it off on all nodes, which needs downtime"
        done
    fi
    for name in Db ClusterSize ReadOnlyReplica 'the HTTP port' 'the advertised HTTP port' 'the HTTP port for clients'; do
        [ "${after[$name]}" = "${before[$name]}" ] ||
            fail "nothing was changed, because a rolling update cannot change $name from ${before[$name]} to\
 ${after[$name]}; change it by hand, or to rename an option, set its new name first"
    done
    for name in NodeIp NodeHostAdvertiseAs AdvertiseHostToClientAs ReplicationIp ReplicationHostAdvertiseAs; do
        [[ ${after[$name]} == "${before[$name]}" || ! ${after[$name]} =~ ^((::ffff:)?127\.|localhost|[0:]+1$) ]] ||
            fail "nothing was changed, because other machines cannot reach the loopback address ${after[$name]};\
 first set $name to this node's address"
    done
    if accepts_connections "${before[ReplicationHostAdvertiseAs]}" "${before[ReplicationTcpPortAdvertiseAs]}"; then
        replication_host=${after[ReplicationHostAdvertiseAs]} replication_port=${after[ReplicationTcpPortAdvertiseAs]}
    fi
}

# Succeeds unless the replication address has stopped accepting connections. Otherwise sets `problem`. Only a leader
# needs that address, so a follower is healthy without it.
check_replication() {
    [ -n "$replication_host" ] || return 0
    for _ in 1 2 3; do
        ! accepts_connections "$replication_host" "$replication_port" || return 0
        sleep 2
    done
    # shellcheck disable=SC2034 # The caller reports it.
    problem="the replication address $replication_host:$replication_port accepts no connection, so the node cannot lead"
    return 1
}
