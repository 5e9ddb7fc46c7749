# shellcheck shell=bash disable=SC2154 # The files of this directory are concatenated, and share variables.
# The job that changes or removes one setting. Its phases are `prepared`, `changing` and, on a failure, `reverting`.

prepare() {
    local reason
    find_server
    # The environment and the command line take precedence over the file, and spell a name with separators.
    if unit_directives | sed -E 's/(EVENTSTORE_|KURRENTDB_|--)/@/g; s/[-_:]//g' |
        grep -i "@${setting//:/}[= ]" >/dev/null; then
        fail "the unit $unit sets $setting, which overrides the configuration file; change it in the unit"
    fi
    cp -p "$config" "$job/old.conf"
    edit_config "$config" "$action" "$setting" "$value" >"$job/new.conf"
    if [ "$action" = set ]; then change="$setting: $value"; else change="$setting removed"; fi
    reason=$(what_if "$user" "$root/usr/bin/$program" --config "$job/new.conf") ||
        fail "nothing was changed, because the server rejects the configuration with $change: $reason"
    remember change
}

apply() {
    if [ "$(phase)" = prepared ]; then
        require_supervision
        cmp -s "$job/old.conf" "$config" || finish failed "$config was edited meanwhile; nothing was changed"
        cp -p "$config" "$config.before" || finish failed "cannot write $config.before; nothing was changed"
        set_phase changing
    fi
    if [ "$(phase)" = changing ]; then
        if problem=$("$BASH" "$job/run" install_file "$job/new.conf" "$config" 2>&1) && restart_and_check; then
            finish succeeded "the node is healthy with $change"
        fi
        note_cause "$problem"
        set_phase reverting
    fi
    install_file "$job/old.conf" "$config"
    local outcome='the previous configuration was restored'
    restart_and_check || outcome="the node is unhealthy with the restored configuration too ($problem)"
    finish failed "the server did not start with $change; $outcome. Cause: $(cause)"
}
