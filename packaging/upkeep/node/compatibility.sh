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
            # `check_old_json_files` covers the two that KurrentDB must not inherit.
            [[ $new_unit == "$old_unit" || $copy == kestrelsettings.json ]] || continue
            [[ -f $root/etc/$new_unit/$copy || -f $root/etc/eventstore/$copy ]] ||
                fail "the upgrade would discard your edits of $file; copy it to /etc/$unit, where the server prefers it"
            ;;
        esac
    done <<<"$edited_files"
}

# check_old_json_files DIRECTORY: refuses the move to KurrentDB while a log or metrics file of the operator has no new
# counterpart. KurrentDB rejects EventStoreDB's log levels, and takes the old metric names from its meters. DIRECTORY
# has the new package's files, which the operator cannot get from the node otherwise.
check_old_json_files() {
    local name missing='' defaults=$state/defaults
    rm -rf "$defaults"
    for name in logconfig.json metricsconfig.json; do
        [[ -f $root/etc/eventstore/$name || $edited_files == *"/usr/share/eventstore/$name"* ]] || continue
        [ ! -f "$root/etc/kurrentdb/$name" ] || continue
        install -D -m 0644 -t "$defaults" "$1/$name" ||
            fail "KurrentDB needs its own $name; redo your edits in the vendor's new file, and put it in /etc/kurrentdb"
        missing+=${missing:+ and }$name
    done
    [ -z "$missing" ] || fail "KurrentDB needs its own $missing; copy its defaults, and redo your edits in them:\
 install -Dm644 -t $root/etc/kurrentdb $defaults/*"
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

# read_certificate FILE: prints the node's certificate as PEM. Like the server, it accepts PEM, DER and PKCS#12.
read_certificate() {
    local password options
    openssl x509 -in "$1" || openssl x509 -inform DER -in "$1" || {
        password=$(find_setting CertificatePassword && printf %s "$found_value") || return
        # -clcerts omits the CAs, but needs an attribute that a file may lack. OpenSSL 3 reads RC2 only with -legacy.
        for options in -clcerts '-clcerts -legacy' '' -legacy; do
            # shellcheck disable=SC2086 # These are several options, or none.
            printf '%s\n' "$password" | openssl pkcs12 -in "$1" -passin stdin -nokeys $options |
                sed -n '/^-----BEGIN/,/^-----END/p' | grep . && return
        done
        return 1
    }
}

# From 24.2 on, nodes reject each other's certificates unless they have these usages. --what-if does not check them.
check_certificate() {
    crosses_24_2 && [ "$skip_certificate_check" != yes ] || return 0
    local relaxed file certificate usages missing=''
    local skip="check its usages yourself, and add SKIP_CERTIFICATE_CHECK = \"yes\" to the command's environment"
    find_setting Insecure
    [ "${found_value,,}" != true ] || return 0
    find_setting DisableClientAuthEkuValidation
    relaxed=$found_value
    find_setting CertificateFile
    file=$found_value
    [ -n "$file" ] || fail "cannot find the node's certificate, because CertificateFile is not set; $skip"
    command -v openssl >/dev/null || fail "to check the node's certificate, run this on it: apt-get install openssl"
    # Every format but one fails, so the errors of openssl do not name the cause.
    certificate=$(read_certificate "$root/${file#/}" 2>/dev/null) ||
        fail "cannot read $file, even with CertificatePassword; $skip"
    usages=$(openssl x509 -noout -ext keyUsage,extendedKeyUsage <<<"$certificate")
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
    [ -n "$found_value" ] || fix+=" (a single node needs none, if you set ClusterSize: 1 there)"
    [ "$found_value" = 1 ] || fail "$version would shut down without a license; $fix, or stay on 26.0 or 26.1"
}
