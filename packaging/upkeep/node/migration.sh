# shellcheck shell=bash disable=SC2154,SC2034 # The files of this directory are concatenated, and share variables.
# Moves a node from EventStoreDB's unit, user and configuration file to KurrentDB's.
#
# The user kurrent gets the old user's UID. It can therefore read whatever the old user could, including a key that a
# renewal gives to the old user later, and no file changes its owner.

# Prepares the move to KurrentDB's unit, user and configuration file.
prepare_migration() {
    local file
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
    [ "$user" != root ] || fail "the unit $unit runs as root, which this script does not support"
    old_uid=$(id -u "$user") old_gid=$(id -g "$user") old_groups=$(id -G "$user")
    check_new_user
    file=$root/etc/kurrentdb/kurrentdb.conf
    [[ ! -f $file || -e $file.before ]] || cp -p "$file" "$file.before"
    remember old_uid old_gid old_groups
}

# Refuses if an earlier installation of KurrentDB has left its user with another UID.
check_new_user() {
    local uid
    uid=$(id -u kurrent 2>/dev/null) || return 0
    [ "$uid" = "$old_uid" ] || fail "the user kurrent needs the UID of $user; nothing was changed. Run:\
 chown -fhR --from=$uid $old_uid $root/etc/kurrentdb $root/var/*/kurrentdb; usermod -o -u $old_uid kurrent"
}

# Runs before KurrentDB's package is installed, which would choose a new UID.
create_new_user() {
    getent group kurrent >/dev/null || groupadd --system --non-unique --gid "$old_gid" kurrent
    # The server unpacks libraries into its home directory, unless its unit names another one.
    id -u kurrent >/dev/null 2>&1 ||
        useradd --system --non-unique --uid "$old_uid" --gid kurrent --shell /usr/sbin/nologin \
            --home-dir /var/lib/kurrentdb --create-home --skel /dev/null kurrent
}

# Gives KurrentDB the old unit's drop-ins, and gives its user the old user's groups.
migrate() {
    local file group
    for file in "$units/$old_unit.service.d"/*.conf; do
        [ -e "$units/$new_unit.service.d/${file##*/}" ] || install_file "$file" "$units/$new_unit.service.d/${file##*/}"
    done
    systemctl daemon-reload
    user=$(unit_user)
    [ "$(id -u "$user")" = "$old_uid" ] ||
        fail "the unit $unit would run as $user, which lacks the old server's UID $old_uid; correct its User"
    for group in $old_groups; do
        usermod --append --groups "$group" "$user"
    done
    # The package's sample file is readable by all users, but the real configuration may hold secrets.
    chmod --reference "$job/old.conf" "$config"
    chown "$user:" "$config"
}
