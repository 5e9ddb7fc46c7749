# shellcheck shell=bash disable=SC2154 # The files of this directory are concatenated, and share variables.
# Keeps a patch from changing the server's package, which could upgrade the database irreversibly. Restarts nothing.

# ssm-patch.sh reads this file after a failure, because Systems Manager truncates the patch's output.
hold_refusal=$state/hold-refusal

selection_of() { dpkg-query --show --showformat '${db:Status-Want}' "$1" 2>/dev/null; }

# Runs as a hook of apt, which installs nothing if it fails. It reads apt's settings, an empty line, and the actions.
refuse_held_changes() {
    local name action actions
    actions=$(sed '1,/^$/d')
    while read -r name _ _ _ action; do
        [[ " ${server_packages[*]} " == *" $name "* && $action != '**CONFIGURE**' ]] || continue
        [ "$(selection_of "$name")" = hold ] || continue
        echo "apt would change the held server; add $name to the patch baseline's rejected patches. To change it on\
 purpose, run: apt-mark unhold $name" | tee "$hold_refusal" >&2
        return 1
    done <<<"$actions"
}

# Patch Manager uses python-apt, which upgrades a held package, but runs apt's hooks.
install_apt_hook() {
    local hook=$root/usr/local/sbin/esdb-rollout-hold
    {
        echo '#!/bin/bash'
        declare -p server_packages hold_refusal
        declare -f selection_of refuse_held_changes
        echo refuse_held_changes
    } >"$state/hook"
    chmod 0755 "$state/hook"
    install_file "$state/hook" "$hook"
    rm "$state/hook"
    # Only version 2 of the protocol lists removals.
    printf 'DPkg::Pre-Install-Pkgs { "%s"; };\nDPkg::Tools::Options::%s::Version "2";\n' "$hook" "$hook" >"$state/hook"
    install_file "$state/hook" "$root/etc/apt/apt.conf.d/00esdb-rollout-hold"
    rm "$state/hook"
}

# hold_with_dpkg NAME
hold_with_dpkg() {
    local error give_up=$(($(date +%s) + dpkg_lock_seconds))
    until [ "$(selection_of "$1")" = hold ] || error=$(dpkg --set-selections <<<"$1 hold" 2>&1); do
        (($(date +%s) < give_up)) || fail "cannot hold $1; retry when apt is idle. Cause: ${error%%$'\n'*}"
        sleep 5
    done
    install_apt_hook
    echo "$1 is held"
}

# dnf_option KEY: prints the line number and the items of an option in the section [main]. The last of each key counts.
dnf_option() {
    awk -v key="$1" '
        { sub(/\r$/, "") }
        /^[#;]/ { next }
        /^\[/ { in_main = $0 ~ /^\[main\]/ }
        /^[^ \t]/ { is_wanted = in_main && $0 ~ "^" key "[ \t]*="; if (is_wanted) { sub(/^[^=]*=/, ""); found = NR } }
        is_wanted { gsub(/,/, " "); found = found " " $0 }
        END { print found }' "$root/etc/dnf/dnf.conf"
}

# require_dnf_exclusion NAME: does not edit dnf.conf, which configuration management often owns.
require_dnf_exclusion() {
    local line patterns pattern is_excluded=no file=$root/etc/dnf/dnf.conf fix="'/^\[main\]/a excludepkgs=$1'"
    [[ ! "$(dnf_option disable_excludes) " =~ \ (main|all|\*)\  ]] ||
        fail "dnf ignores exclusions, so a patch could upgrade $1; on this node, run: sed -i /^disable_excludes/d $file"
    # The second of these options adds to the first, or clears it if it is empty.
    while read -r line patterns; do
        [ -n "$line" ] || continue
        [ -n "$patterns" ] || is_excluded=no
        while read -rd ' ' pattern; do
            # shellcheck disable=SC2053 # dnf accepts wildcards.
            [[ $1 != $pattern ]] || is_excluded=yes
        done <<<"$patterns "
        fix="'${line}s/=/=$1,/'"
    done <<<"$({ dnf_option exclude && dnf_option excludepkgs; } | sort -n)"
    [ $is_excluded = yes ] ||
        fail "dnf does not exclude $1, so a patch could upgrade it; on this node, run: sed -i $fix $file"
}

# require_yum_exclusion NAME: Patch Manager replaces the exclusions of yum.conf, but not those of a repository.
require_yum_exclusion() {
    local status=0
    yum --quiet clean expire-cache && yum --quiet --disableexcludes=main check-update "$1" || status=$?
    ((status != 100)) ||
        fail "a patch could upgrade $1; on each node, add exclude=$1 to its repository's section in /etc/yum.repos.d"
    ((status == 0)) || fail "cannot tell whether a patch would upgrade $1; make this work on the node: yum check-update"
}

hold_server() {
    local name status rpms=''
    mkdir -p "$state"
    rm -f "$hold_refusal"
    ! command -v rpm >/dev/null || rpms=$(rpm --query --all --queryformat '%{NAME}\n')
    for name in "${server_packages[@]}"; do
        # This fails for an unknown package, and on a node without dpkg.
        status=$(dpkg-query --show --showformat '${db:Status-Status}' "$name" 2>/dev/null) || status=not-installed
        [[ $status == not-installed || $status == config-files ]] || hold_with_dpkg "$name"
        name=$(grep -ixm 1 "$name" <<<"$rpms") || continue
        if command -v dnf >/dev/null; then require_dnf_exclusion "$name"; else require_yum_exclusion "$name"; fi
    done
}
