# shellcheck shell=bash disable=SC2154,SC2034 # The files of this directory are concatenated, and share variables.
# The job that replaces the server's package. Its phases:
#
#   prepared    The old server is running.
#   exchanging  Neither server can start, so the new server has not opened the database.
#   restoring   The exchange failed, and the old server is being reinstalled.
#   committed   The new server may have opened the database, so the old server must never start again.

# The drop-in that prevents a unit from starting.
blocker=zz-esdb-rollout-blocked.conf
purge_warning='a purge of the removed package would break this node, so see docs/how-to/upgrade-the-server.md'

is_older() { dpkg --compare-versions "$1" lt "$2"; }

# Sets `new_package` and `new_unit`, or refuses the upgrade.
choose_package() {
    case $version in
    23.*) new_package=$old_package new_unit=eventstore ;;
    24.*) new_package=eventstoredb-ee new_unit=eventstore ;;
    *) new_package=kurrentdb new_unit=kurrentdb ;;
    esac
    ! is_older "$version" "${old_version%%-*}" ||
        fail "$old_version is installed, and an older server must not open its database; choose a newer version"
    ! is_older "$old_version" 21.10 ||
        fail "$old_version is installed, and a rolling upgrade needs 21.10 or later; first follow the vendor's guide"
    if is_older "$old_version" 26 && ! is_older "$version" 26.1; then
        fail "$old_version is installed; upgrade it to 26.0 first, as docs/how-to/upgrade-the-server.md describes"
    fi
    [ "$new_unit" != "$old_unit" ] || return 0
    [ "$migrates" = yes ] || fail "$old_version is installed; use upgrade-to-kurrentdb.sh to upgrade it to $version"
    [[ $old_version == 24.10.* ]] || fail "$old_version is installed; upgrade it to 24.10 with upgrade-server.sh first"
}

# export_options UNIT: exports the server options in the unit's `Environment`, because the server rejects unknown ones
# there too. systemd quotes the entries that contain special characters, and those are left out.
export_options() {
    local entry
    while read -r entry; do
        [[ ! $entry =~ ^(EVENTSTORE|KURRENTDB)_[A-Za-z0-9_]+= ]] || export "${entry?}"
    done <<<"$(systemctl show --property Environment --value "$1" | grep -oE '"([^"\\]|\\.)*"|[^ ]+')"
}

# Has the downloaded server validate the configuration, without installing it.
validate_with_download() {
    local server reason
    dpkg-deb --extract "$job/new.deb" "$job/new"
    # The program in /usr/bin is a link, which may point to the installed server.
    server=$(find "$job/new" -type f -perm -u+x -regextype posix-extended \
        -regex '.*/(eventstored|kurrentd|EventStore\.ClusterNode|KurrentDB)' | sort | tail -n 1)
    [ -n "$server" ] || fail "found no server program in $new_package $version; nothing was changed"
    [ "$new_unit" = "$old_unit" ] || check_old_json_files "${server%/*}"
    mkdir -m 0777 "$job/scratch"
    reason=$(
        export_options "$new_unit"
        what_if "$user" env "DOTNET_BUNDLE_EXTRACT_BASE_DIR=$job/scratch" \
            "$server" --config "$job/new.conf" --log "$job/scratch"
    ) || fail "nothing was changed, because $version rejects $config or the unit's environment: $reason"
    # This also frees the disk space that the installation needs.
    rm -rf "$job/new" "$job/scratch"
}

validate_installed() {
    local reason
    reason=$(export_options "$unit" && what_if "$(unit_user)" "$root/usr/bin/$program" --config "$config") ||
        fail "the installed server rejects $config or the unit's environment: $reason"
}

prepare() {
    command -v dpkg >/dev/null || fail 'this script needs Debian or Ubuntu'
    find_package
    find_server
    old_unit=$unit was_enabled=$(systemctl is-enabled "$unit" || true)
    # Only a completed move to KurrentDB leaves this drop-in. An upgrade or its rollback would remove it.
    [[ $unit != eventstore || ! -e $units/$unit.service.d/$blocker ]] ||
        fail "KurrentDB may have opened this node's database, so $old_version must not start; replace $old_package with\
 kurrentdb, or restore a backup and remove $units/$unit.service.d/$blocker"
    choose_package
    remember blocker purge_warning old_package old_version old_selection old_unit was_enabled new_package new_unit
    # The running process may still be an older server, so `apply` restarts it in any case.
    if [ "$new_package ${old_version%%-[0-9]*}" = "$old_package $version" ]; then
        validate_installed
        return
    fi

    old_major=${old_version%%.*} new_major=${version%%.*}
    old_json=$(json_settings "$old_major") new_json=$(json_settings "$new_major") from_unit=$(unit_settings)
    # Some versions of dpkg exit with 1 if they find an edit.
    edited_files=$({ dpkg --verify "$old_package" || (($? == 1)); } | awk '$1 ~ /^..5/ { print $NF }')
    check_package_is_unmanaged
    check_edited_files
    check_settings_are_kept
    check_tcp_clients
    check_certificate
    check_license
    program_link=$(readlink "$root/usr/bin/$program" || true)
    remember program_link
    cp -p "$config" "$job/old.conf"
    cat "$config" >"$job/new.conf"
    [ "$new_unit" = "$old_unit" ] || prepare_migration
    download_package "$new_package" "$version" "$job/new.deb"
    save_package "$old_package" "$job/old.deb"
    # It outlives the job's private directory, and an edited file in it may hold secrets.
    chmod 0600 "$job/old.deb"
    validate_with_download
}

# block UNIT: makes every start a no-op, whether by a package's script or at boot. Packages undo `systemctl mask`.
block() {
    printf '[Unit]\n# esdb-rollout: this server must not open the database.\nConditionPathExists=!/\n' >"$job/blocker"
    install_file "$job/blocker" "$units/$1.service.d/$blocker"
}

# unblock UNIT
unblock() {
    rm -f "$units/$1.service.d/$blocker"
    systemctl --quiet unmask "$1"
    systemctl daemon-reload
}

stop_server() {
    block "$old_unit"
    block "$new_unit"
    systemctl daemon-reload
    # After an interruption, the unit may have been removed with its package.
    systemctl stop "$old_unit" || ! systemctl --quiet is-active "$old_unit"
}

exchange() {
    stop_server
    [ "$new_unit" = "$old_unit" ] || systemctl --quiet disable "$old_unit" || true
    [ "$new_package" = "$old_package" ] || remove_package "$old_package"
    [ "$new_unit" = "$old_unit" ] || create_new_user
    install_package "$job/new.deb"
    # Prevent unattended upgrades and similar tools from restarting the server.
    dpkg --set-selections <<<"$new_package hold"
    use_layout "$new_unit"
    install_file "$job/new.conf" "$config"
    systemctl --quiet unmask "$unit"
    systemctl daemon-reload
    [ "$new_unit" = "$old_unit" ] || migrate
    validate_installed
    systemctl --quiet enable "$unit"
}

# Prints the line of a failed step's output that explains the failure. dpkg ends with a list of package names.
summarize() {
    awk '/^dpkg.*error/ && !error { error = $0; if (/:$/) { getline; error = error $0 } } NF { last = $0 }
        END { print error ? error : last }'
}

# Runs with dpkg's lock. Ends in the phase `committed` or `restoring`.
try_exchange() {
    local output
    if [ "$(phase)" = prepared ]; then
        require_supervision
        cmp -s "$job/old.conf" "$config" || finish failed "$config was edited meanwhile; nothing was changed"
        set_phase exchanging
    fi
    if output=$("$BASH" "$job/run" exchange 2>&1); then
        echo "$output"
        set_phase committed
    else
        echo "$output"
        note_cause "$(summarize <<<"$output")"
        set_phase restoring
    fi
}

reinstall_old_package() {
    stop_server
    [ "$new_unit" = "$old_unit" ] || systemctl --quiet disable "$new_unit" || true
    [ "$new_package" = "$old_package" ] || remove_package "$new_package"
    install_package "$job/old.deb"
    dpkg --set-selections <<<"$old_package $old_selection"
}

# Prints a value that changes whenever the old server's program is replaced.
program_identity() { stat --dereference --format '%i %z' "$root/usr/bin/$program" 2>/dev/null; }

# Whether a suspended `restore` may run again. It must not if an operator has since installed or unblocked a server,
# because that server may be newer and may have opened the database.
may_resume() {
    [ "$(program_identity)" = "$(<"$job/restored")" ] || return 1
    [[ $new_unit == "$old_unit" || -e $units/$new_unit.service.d/$blocker ]] || return 1
    # Keep any edits since the suspension.
    cp -p "$config" "$job/old.conf"
}

# Returns the node to the old server, and ends the job.
restore() {
    local result=failed outcome="$old_version was restored" output
    # The failure may be a full disk.
    rm -f "$job/new.deb"
    if output=$(with_dpkg_lock reinstall_old_package 2>&1); then
        echo "$output"
        rm -f "$units/$new_unit.service.d/$blocker"
    else
        echo "$output"
        # The node needs a server even if dpkg is unusable. The next script repairs dpkg's records.
        stop_server
        dpkg-deb --fsys-tarfile "$job/old.deb" | tar -xp -C "$root/" --keep-directory-symlink --no-overwrite-dir
        # Some packages do not contain this link, but create and delete it in their maintainer scripts.
        [ -z "$program_link" ] || ln -sfn "$program_link" "$root/usr/bin/$program"
        program_identity >"$job/restored" || true
        result=suspended outcome="the files of $old_version were restored without dpkg; fix dpkg and retry"
    fi
    disown_removed_packages || outcome+="; $purge_warning"
    install_file "$job/old.conf" "$config"
    unblock "$old_unit"
    [ "$was_enabled" != enabled ] || systemctl --quiet enable "$old_unit"
    restart_and_check || outcome+=", but the node is unhealthy ($problem)"
    finish $result "cannot install $version; $outcome. Cause: $(cause)"
}

apply() {
    local status warning='' give_up=$(($(date +%s) + dpkg_lock_seconds))
    if [ "$(phase)" = prepared ] && [ ! -e "$job/new.deb" ]; then
        require_supervision
        set_phase committed
    fi
    while [[ $(phase) =~ prepared|exchanging ]]; do
        with_dpkg_lock try_exchange && status=0 || status=$?
        # `try_exchange` may have ended the job.
        [ -e "$job/run" ] || exit 0
        if ((status == 0)); then
            break
        elif (($(date +%s) < give_up)); then
            sleep 5
        elif [ "$(phase)" = prepared ]; then
            finish failed "dpkg was locked for $dpkg_lock_seconds s; the server was not touched. Retry when apt is idle"
        else
            note_cause "dpkg was locked for $dpkg_lock_seconds s"
            set_phase restoring
        fi
    done
    [ "$(phase)" != restoring ] || restore

    disown_removed_packages || warning="; $purge_warning"
    # docs/how-to/undo-an-upgrade.md installs this package. The next job would delete it here.
    [ ! -e "$job/old.deb" ] || mv "$job/old.deb" "$state/old.deb" || echo 'warning: the old package was not kept'

    # After a move to KurrentDB, the old unit stays blocked in case its package is installed again.
    use_layout "$new_unit"
    unblock "$unit"
    restart_and_check || finish failed "$version is installed, and is not rolled back because it may have opened the\
 database. Fix the node and retry. Cause: $problem"
    finish succeeded "the node is healthy with $new_package $version$warning"
}
