# shellcheck shell=bash disable=SC2154,SC2034 # The files of this directory are concatenated, and share variables.
# Moves a node from EventStoreDB's unit, user and configuration file to KurrentDB's.

# add_path PATH: adds a path that exists to `paths`, both as the server opens it and with its links resolved.
add_path() {
    local resolved
    resolved=$(realpath --quiet --canonicalize-existing "$1") || return 0
    paths+=("$resolved")
    [ "$resolved" = "$1" ] || paths+=("$1")
}

# add_path_with_links PATH: also adds the links in that directory, such as a database's `index`.
add_path_with_links() {
    local entry
    add_path "$1"
    for entry in "$1"/*; do
        [ ! -L "$entry" ] || add_path "$entry"
    done
}

# add_read_path PATH: adds a path to `read_paths`, and to `needed` with the files in it that the old user can read.
add_read_path() {
    local file
    # The system's CAs are hundreds of links, which every user can read.
    [[ -e $1 && ! $1 -ef $root/etc/ssl/certs ]] || return 0
    read_paths+=("$1") needed+=("$1")
    while read -rd '' file; do
        [ "$file" = "$1" ] || ! runuser -u "$user" -- test -r "$file" || needed+=("$file")
    done < <(files_in "$1")
}

# Prepares the move to KurrentDB's unit, user and configuration file.
prepare_migration() {
    local file name
    # systemd does not apply the old unit's overrides to the new unit. `migrate` copies those that fit both.
    for file in "$units/$old_unit.service" "$units/$old_unit.service.d"/*.conf; do
        [[ -f $file && ! -e $units/$new_unit${file#"$units/$old_unit"} ]] || continue
        # The data stays in its directory, so a dependency on its mount fits both.
        if [[ $file == *.service ]] ||
            grep -qiE '^\s*(EnvironmentFile|[^#; ].*eventstore)' <<<"$(sed '/^RequiresMountsFor=/d' "$file")"; then
            fail "$file is specific to EventStoreDB; write its equivalent to $units/$new_unit${file#"$units/$old_unit"}"
        fi
    done
    # With its own default directory, KurrentDB would create an empty database.
    find_setting Db
    database=${found_value:-/var/lib/eventstore}
    [[ $database == /* && -f $root$database/writer.chk ]] ||
        fail "found no database in $database; set Db in ${found_in:-$config} to its absolute path"
    find_in_files "$new_major" "$new_json" Db
    [ "$found_value" = "$database" ] || edit_config "$config" set Db "$database" >"$job/new.conf"
    paths=() written=("$database/writer.chk") read_paths=() needed=()
    add_path_with_links "$root$database"
    for name in Index Log; do
        find_setting $name
        [ $name != Index ] || found_value=${found_value:-$database/index}
        [[ $found_value == /?* && -e $root$found_value ]] || continue
        add_path_with_links "$root$found_value"
        [ $name != Index ] || written+=("$found_value")
    done
    for name in CertificateFile CertificatePrivateKeyFile TrustedRootCertificatesPath LogConfig AuthenticationConfig \
        AuthorizationConfig EncryptionAtRest:MasterKey:File:KeyPath; do
        find_setting $name
        [[ $found_value != /?* ]] || add_read_path "$root$found_value"
    done
    add_read_path "$root/etc/eventstore"
    [ "$user" != root ] || fail "the unit $unit runs as root, which this script does not support"
    old_owner=$(id -u "$user"):$(id -g "$user") old_groups=$(id -G "$user")
    file=$root/etc/kurrentdb/kurrentdb.conf
    [[ ! -f $file || -e $file.before ]] || cp -p "$file" "$file.before"
    remember written paths read_paths needed old_owner old_groups
}

# change_owner FROM TO: reassigns the server's files and their parent directories. Both arguments are UID:GID. Files of
# other owners are left alone.
change_owner() {
    local path parents
    for path in "${paths[@]}"; do
        chown --recursive --no-dereference --from="${1%:*}" "${2%:*}" "$path"
        chown --recursive --no-dereference --from=":${1#*:}" ":${2#*:}" "$path"
        sync --file-system "$path"
        parents=()
        while path=${path%/*} && [[ $path == "$root"/?* ]]; do parents+=("$path"); done
        ((${#parents[@]} > 0)) || continue
        chown --from="${1%:*}" "${2%:*}" "${parents[@]}"
        chown --from=":${1#*:}" ":${2#*:}" "${parents[@]}"
    done
}

# Gives KurrentDB the old unit's drop-ins, and gives its user the old user's data and groups.
migrate() {
    local file group path
    for file in "$units/$old_unit.service.d"/*.conf; do
        [ -e "$units/$new_unit.service.d/${file##*/}" ] || install_file "$file" "$units/$new_unit.service.d/${file##*/}"
    done
    systemctl daemon-reload
    user=$(unit_user)
    [ "$user" != root ] || fail "the unit $unit would run as root"
    for group in $old_groups; do
        usermod --append --groups "$group" "$user"
    done
    # The package's sample file is readable by all users, but the real configuration may hold secrets.
    chmod --reference "$job/old.conf" "$config"
    chown "$user:" "$config"
    echo "$(id -u "$user"):$(id -g "$user")" >"$job/new-owner"
    sync "$job/new-owner"
    change_owner "$old_owner" "$(<"$job/new-owner")"
    for path in "${paths[@]}"; do
        runuser -u "$user" -- test -r "$path" || fail "the user $user cannot read $path"
    done
    install_access_step
    # A file system may have no ACLs, and the user may not need them.
    grant_access || echo 'warning: some ACLs were not set'
    for path in "${needed[@]}"; do
        runuser -u "$user" -- test -r "$path" ||
            fail "the user $user cannot read $path; let the group ${old_owner#*:} read it and its directories"
    done
    for path in "${written[@]}"; do
        runuser -u "$user" -- test -w "$root$path" || fail "the user $user cannot write to $path"
    done
}
