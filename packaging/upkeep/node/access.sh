# shellcheck shell=bash disable=SC2154 # The files of this directory are concatenated, and share variables.
# Lets KurrentDB's user read the files in `read_paths`, such as the certificate and its key. They keep their owner,
# because a renewal may run as EventStoreDB's user, or give the new files to that user.

# files_in PATH: prints the path and what it contains, each with a zero byte. Follows links, which a renewal may change.
files_in() { find -L "$1" -maxdepth 3 \( -type f -o -type d \) -print0; }

# grant_file PATH: this runs as root, so a link must not give away a file of any other user. The descriptor ensures that
# the checked file is the changed one.
grant_file() {
    {
        [ "$(stat --dereference --format %u /dev/fd/3)" != "${old_owner%:*}" ] ||
            setfacl --modify "user:$user:rX" /dev/fd/3
    } 3<"$1" || { echo "cannot let $user read $1" >&2 && return 1; }
}

# Adds an ACL entry to each of the old user's files, and to that user's directories above both ends of a link.
grant_access() {
    local top file path status=0
    local -A seen=()
    for top in "${read_paths[@]}"; do
        while read -rd '' file; do
            for path in "$file" "$(realpath "$file")"; do
                while [[ $path == "$root"/?* && -z ${seen[$path]:-} ]]; do
                    grant_file "$path" || status=1
                    seen[$path]=1 path=${path%/*}
                done
            done
        done < <(files_in "$top")
    done
    return $status
}

# Has systemd run `grant_access` before each start. The prefix + runs it as root, and - ignores its failure.
install_access_step() {
    local script=$state/grant-access
    {
        declare -p root user old_owner read_paths
        declare -f files_in grant_file grant_access
        echo grant_access
    } >"$job/access"
    install_file "$job/access" "$script"
    printf '[Service]\nExecStartPre=-+/usr/bin/timeout 30 /bin/bash %s\n' "${script#"$root"}" >"$job/access"
    install_file "$job/access" "$units/$new_unit.service.d/zz-esdb-rollout-access.conf"
    systemctl daemon-reload
}
