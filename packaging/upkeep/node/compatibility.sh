# shellcheck shell=bash disable=SC2154,SC2034 # The files of this directory are concatenated, and share variables.
# Refuses an upgrade whose harm the new server's --what-if would not report.

# Refuses if the upgrade would replace a packaged file that the operator has edited. Sets `discarded_unit` to the unit's
# file, if its edits apply now and may be discarded.
check_edited_files() {
    local file copy
    discarded_unit=''
    while read -r file; do
        case $file in
        *.service)
            [ "$discard_unit_edits" = yes ] ||
                fail "the upgrade would discard your edits of $file; copy them to a drop-in (systemctl edit $unit),\
 then set DISCARD_UNIT_EDITS=yes in the command's environment"
            [ -f "$units/$unit.service" ] || discarded_unit=$root$file
            ;;
        /usr/share/*/metricsconfig.json | /usr/share/*/logconfig.json | /usr/share/*/kestrelsettings.json)
            # The server prefers a copy in its configuration directory, and KurrentDB also reads EventStoreDB's.
            copy=${file##*/}
            [[ -f $root/etc/$new_unit/$copy || -f $root/etc/eventstore/$copy ]] ||
                fail "the upgrade would discard your edits of $file; copy it to /etc/$unit, where the server prefers it"
            ;;
        esac
    done <<<"$(dpkg --verify "$old_package" | awk '$1 ~ /^..5/ { print $NF }')"
}

# Refuses if the new server would find another value for a setting in the same files. See settings.sh for the causes.
check_settings_are_kept() {
    local name old_source old_value
    ((old_major != new_major)) || return 0
    while read -r name; do
        [ -n "$name" ] || continue
        find_in_files "$old_major" "$old_json" "$name"
        old_source=$found_in old_value=$found_value
        # A new setting may have been prepared for the new server, but the data must stay where it is.
        [[ -n $old_source || $name == db || $name == index ]] || continue
        find_in_files "$new_major" "$new_json" "$name"
        [ "${found_value,,}" = "${old_value,,}" ] ||
            fail "the upgrade would change a setting: $old_version takes $name from ${old_source:-its default}, and\
 $version from ${found_in:-its default}; set it only in ${config##*/}"
    done <<<"$(printf '%s\n' "$old_json" "$new_json" | sed 's/\t.*//' | sort -u)"
}

# find_setting SETTING: sets `found_value` to what the new server will use, given a unit like the old one.
find_setting() { find_in "$from_unit" "$1" || find_in_files "$new_major" "$new_json" "$1"; }

crosses_24_2() { is_older "$old_version" 24.2 && ! is_older "$version" 24.2; }

# From 24.2 on, only a licensed plugin serves TCP clients. The server would merely call the old setting unknown.
check_tcp_clients() {
    crosses_24_2 || return 0
    find_in "$from_unit" EnableExternalTcp || find_in_files "$old_major" "$old_json" EnableExternalTcp
    [[ -z $found_in || ${found_value,,} == false ]] ||
        fail "$version would cut off every TCP client, as would removing EnableExternalTcp from $found_in; first move\
 the clients to gRPC, or add a license key and move that setting into the section TcpPlugin, without a restart"
}

# From 24.2 on, nodes reject each other's certificates unless they have these usages. --what-if does not check them.
check_certificate() {
    crosses_24_2 || return 0
    local insecure relaxed file usages missing=''
    find_setting Insecure
    insecure=$found_value
    find_setting DisableClientAuthEkuValidation
    relaxed=$found_value
    find_setting CertificateFile
    file=$found_value
    [ "${insecure,,}" != true ] || return 0
    if ! usages=$(openssl x509 -in "$root$file" -noout -ext keyUsage,extendedKeyUsage 2>/dev/null); then
        echo "warning: the key usages of the node's certificate were not checked, because it is not a readable PEM file"
        return
    fi
    [[ $usages == *'Digital Signature'* ]] || missing+=' digitalSignature'
    [[ $usages =~ Key\ (Encipherment|Agreement) ]] || missing+=' keyEncipherment'
    if [[ $usages == *'Extended Key Usage'* ]]; then
        [[ $usages == *'Server Authentication'* ]] || missing+=' serverAuth'
        [[ $usages == *'Client Authentication'* || ${relaxed,,} == true ]] || missing+=' clientAuth'
    fi
    [ -z "$missing" ] || fail "nodes of $version would reject the certificate $file; reissue it with:$missing"
}

# From the release of 26.2.0 on, a cluster's node shuts down without a license, and --what-if does not check that.
# Only the vendor's server can tell whether a key is valid. No message may contain the key.
check_license() {
    ! is_older "$version" 26.2 || return 0
    is_older "$old_version" 26.2 || [[ $old_version == 26.2.0[-~][a-z]* ]] || return 0
    local from_unit fix="set Licensing:LicenseKey in $config"
    from_unit=$(unit_settings "$discarded_unit")
    find_setting Licensing:LicenseKey
    [[ ${found_value,,} =~ ^([[:space:]]*|null|~)$ ]] || return 0
    ! find_in "$from_unit" Licensing:LicenseKey || fix+=" ($found_in overrides it with a blank value)"
    find_setting ClusterSize
    [ "$found_value" = 1 ] || fail "$version would shut down without a license; $fix, or stay on 26.0 or 26.1"
}
