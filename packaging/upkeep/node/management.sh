# shellcheck shell=bash disable=SC2154 # The files of this directory are concatenated, and share variables.
# Refuses a change that configuration management would revert. It could then restart the server outside any update.

# puppet_list RESOURCE...: prints the resource list of Puppet's last run, and fails unless it has one of these.
puppet_list() {
    local list
    for list in "$root"/{opt/puppetlabs/puppet/cache,var/cache/puppet,var/lib/puppet}/state/resources.txt; do
        [ -f "$list" ] && grep -qixF "$(printf '%s\n' "$@")" "$list" && echo "$list" && return
    done
    return 1
}

# Prints the tool that the comments at the top of the configuration file name as its owner, and fails if there is none.
owner_in_header() {
    local header
    header=$(sed -nE '1s/^\xef\xbb\xbf//; /^\s*(#|---|$)/!q; p' "$config")
    [[ ${header,,} =~ manag|generat|maintain|control|overwrit|revert|(not|n\'t)\ (edit|modify|change) ]] &&
        grep -oiwE 'puppet|chef|ansible|salt|saltstack|cfengine' <<<"$header" | sed -n 1p
}

# Refuses an edit of the configuration file if a tool owns it.
check_file_is_unmanaged() {
    local owner list target
    target=$(realpath "$config")
    if list=$(puppet_list "file[${config#"$root"}]" "file[${target#"$root"}]"); then
        owner=Puppet
        echo "nothing was changed; if Puppet no longer runs on this node, delete $list and retry" >&2
    elif owner=$(owner_in_header); then
        echo "nothing was changed; if $owner no longer runs on this node, delete that header of the file and retry" >&2
    else
        return 0
    fi
    fail "$owner manages ${config#"$root"}. Change it there, without a restart of the service, and then run:\
 esdb-rollout apply --strategy reboot${cluster:+ --cluster $cluster}"
}

# Refuses to replace a package that Puppet would install again, or a configuration file that the new unit does not read.
check_package_is_unmanaged() {
    local list resources=("package[$old_package]")
    [ "$new_package" != "$old_package" ] || return 0
    [ "$new_unit" = "$old_unit" ] || resources+=("file[${config#"$root"}]")
    list=$(puppet_list "${resources[@]}") || return 0
    [ ! -e "${list%/*}/agent_disabled.lock" ] || return 0
    echo "nothing was changed; if Puppet no longer runs on this node, delete $list and retry" >&2
    fail "Puppet manages $old_package, and would undo the upgrade. Keep it off on every node until its manifests\
 describe $new_package: puppet agent --disable"
}
