# shellcheck shell=bash disable=SC2154 # The files of this directory are concatenated, and share variables.
# The job that changes or removes one setting. Its phases are `prepared`, `changing` and, on a failure, `reverting`.

# Sets `major` to the installed server's major version. The node may have no dpkg. The server reports its version only
# if its configuration is valid, and the change may be what repairs it.
find_major_version() {
    local output
    output=$(cd / && runuser -u "$user" -- timeout 120 "$root/usr/bin/$program" --config "$job/new.conf" --version) ||
        true
    [[ $output =~ DB\ version\ ([0-9]+)\. ]] ||
        fail "nothing was changed, because $program --version reports no version; run it on the node as $user"
    major=${BASH_REMATCH[1]}
}

# Refuses a setting that the server would not take from the YAML file.
check_other_sources() {
    local metrics=''
    ! find_in "$(unit_settings)" "$setting" ||
        fail "the unit $unit sets $setting, which overrides the configuration file; change it in the unit or its\
 EnvironmentFile"
    find_major_version
    [[ $setting != *:* ]] || ((major >= 24)) ||
        fail "this server ignores nested settings such as $setting; upgrade it to 24.10 first"
    # From 26.0, the YAML file wins, and metricsconfig.json only has the defaults that a removal returns to.
    ((major < 26)) || [ "$action" = remove ] || return 0
    ((major >= 26)) || metrics=metrics
    ! find_in "$(json_settings "$major" $metrics)" "$setting" ||
        fail "nothing was changed, because $found_in sets $setting, and the server would use that value;\
 remove it from that file, or change it there"
}

try_config() { what_if "$user" "$root/usr/bin/$program" --config "$1"; }

# is_unknown OUTPUT: whether the server does not know the setting. With AllowUnknownOptions, that is only a warning.
is_unknown() { grep -qiE "option \"?$setting\"? is not a known option" <<<"$1"; }

# count_ignored OUTPUT: counts the server's warnings about obsolete settings, which do not always name the setting.
count_ignored() { grep -ciE 'has no effect|no longer has an effect|setting is ignored' <<<"$1" || true; }

# check_effect OUTPUT: refuses a new value that the server has accepted with this output, but will ignore.
check_effect() {
    local ignored
    ! is_unknown "$1" || fail "nothing was changed, because the server does not know $setting; check its spelling"
    ignored=$(count_ignored "$1")
    ((ignored > 0)) || return 0
    edit_config "$config" remove "$setting" >"$job/probe.conf"
    ((ignored <= $(count_ignored "$(try_config "$job/probe.conf")"))) ||
        fail "nothing was changed, because the server reports that $setting has no effect; remove it instead"
}

# Refuses to remove an absent setting, unless an earlier attempt removed it or the server knows its name. In the latter
# case other nodes may have it, so the update must continue. The server does not check nested names.
check_absent_setting() {
    [[ ! -f $config.before || -z $(edit_config "$config.before" has "$setting" 2>/dev/null) ]] || return 0
    if [[ $setting != *:* ]]; then
        edit_config "$config" set "$setting" 0 >"$job/probe.conf"
        is_unknown "$(try_config "$job/probe.conf")" || return 0
    fi
    fail "$config does not set $setting; check its spelling, or select only the nodes that set it with --nodes"
}

prepare() {
    local output is_set
    # `what_if` overrides this setting, so the server does not validate it.
    [[ ${setting,,} != logconsoleformat || ${value,,} =~ ^(plain|json)?$ ]] ||
        fail "nothing was changed, because $setting must be Plain or Json"
    find_server
    cp -p "$config" "$job/old.conf"
    is_set=$(edit_config "$config" has "$setting")
    edit_config "$config" "$action" "$setting" "$value" >"$job/new.conf"
    if [ "$action" = set ]; then change="$setting: $value"; else change="$setting removed"; fi
    success="the node is healthy with $change"
    output=$(try_config "$job/new.conf") ||
        fail "nothing was changed, because the server rejects the configuration with $change: $output"
    check_other_sources
    check_membership "$job/new.conf"
    if [ "$action" = set ]; then
        check_effect "$output"
        [[ $setting != *:* ]] || success+='; the server does not check nested names, so verify the effect'
    elif [ -z "$is_set" ]; then
        check_absent_setting
        # The running process may still have the setting, so `apply` restarts it in any case.
        cat "$config" >"$job/new.conf"
        success="the node is healthy; $config did not set $setting, and was not changed"
    fi
    cmp -s "$job/new.conf" "$config" || check_file_is_unmanaged
    remember change success
}

# Fails without a second restart, which would only repeat the initialization. The setting may well be sound.
leave_initializing() {
    local undo=''
    cmp -s "$job/old.conf" "$config" || undo=" To undo the change: cp -p $config.before $config && systemctl restart $unit"
    finish failed "$problem, and keeps running with $change. Wait for it, raise timeout_seconds, and retry.$undo"
}

apply() {
    if [ "$(phase)" = prepared ]; then
        require_supervision
        cmp -s "$job/old.conf" "$config" || finish failed "$config was edited meanwhile; nothing was changed"
        # A retry must keep the copy that the first attempt made.
        cmp -s "$job/new.conf" "$config" || cp -p "$config" "$config.before" ||
            finish failed "cannot write $config.before; nothing was changed"
        set_phase changing
    fi
    if [ "$(phase)" = changing ]; then
        if problem=$("$BASH" "$job/run" install_file "$job/new.conf" "$config" 2>&1 || exit 1) &&
            restart_and_check && check_replication; then
            finish succeeded "$success"
        elif (($? == 2)); then
            leave_initializing
        fi
        note_cause "${problem//$'\n'/ }"
        set_phase reverting
    fi
    install_file "$job/old.conf" "$config"
    local outcome='the previous configuration was restored'
    restart_and_check || outcome="the node is unhealthy with the restored configuration too ($problem)"
    # `status` shows only the start of the last line.
    finish failed "the node was unhealthy with $change"$'\n'"$outcome. Cause: $(cause)"
}
