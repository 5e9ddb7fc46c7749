#!/usr/bin/env bash
# Checks whether this node's server would come back after a stop or a resize, and prints a fix for each problem.
# It changes nothing. Run it as root on each node, preferably while the server is running:
#
#     ssh NODE sudo bash -s < check-node.sh
#
# Exit codes: 0 if no check failed, even with warnings or unknown results; 1 if one failed; 2 if nothing was checked.
#
# The tools that it uses are part of Debian, Ubuntu and Amazon Linux 2023.

# There is no `set -e`: what cannot be read is unknown, and the other checks still run.
shopt -s nullglob
export LC_ALL=C PATH=$PATH:/usr/sbin:/sbin

# The tests keep a node's files in this directory.
root=${ESDB_ROLLOUT_TEST_ROOT:-}
declare -A counts=([FAILED]=0 [warning]=0 [unknown]=0 [passed]=0) reported=()
# The targets in fstab that were checked as mounts of the data. No other check may give their lines a second fix.
declare -A data_targets=()

# report RESULT FINDING [FIX]: prints a finding once, even if the database and the index share it. An unknown result
# may be a healthy node's, so its fix says what to check, and gives a change only with its condition.
report() {
    [ -z "${reported[$2]}" ] || return 0
    reported[$2]=yes
    counts[$1]=$((${counts[$1]} + 1))
    printf '%-8s %s\n' "$1" "${2//[[:cntrl:]]/?}"
    [ -z "$3" ] || printf '         fix: %s\n' "${3//[[:cntrl:]]/?}"
}

# contents FILE...: prints those files that exist, without their comments.
contents() { grep -hsIvE '^\s*[#;]' "$@" /dev/null; }

# contents_with_scripts FILE: prints a file, and the scripts that it names.
contents_with_scripts() {
    local text path
    text=$(contents "$1" | grep -v '^Description=')
    echo "$text"
    while read -r path; do
        [[ ! -f $root$path || ! -x $root$path ]] || contents "$root$path"
    done < <(echo "$text" | grep -oE '/[A-Za-z0-9_./-]+' | sort -u)
}

# is_within PATH DIRECTORY
is_within() { [[ $1/ == "${2%/}"/* ]]; }

# has_option OPTIONS PATTERN
has_option() { [[ ,$1, =~ ,($2), ]]; }

# replace_option OPTIONS OLD NEW: keeps the other options, and does not repeat the new one.
replace_option() { echo "$1" | tr , '\n' | sed "s/^$2\$/$3/" | awk '!seen[$0]++' | paste -sd ,; }

# is_at_least VERSION MINIMUM
is_at_least() { printf '%s\n' "$2" "$1" | sort --check=quiet --version-sort; }

quoted() { if [[ $1 =~ ^[A-Za-z0-9_@:=,./-]+$ ]]; then echo "$1"; else echo "${1@Q}"; fi; }

# write_command FILE LINE...: prints a command that creates a file.
write_command() {
    local lines=("${@:2}")
    [ -d "$root${1%/*}" ] || printf '%s' "sudo mkdir -p $(quoted "${1%/*}") && "
    printf '%s' "printf '%s\\n' ${lines[*]@Q} | sudo tee $(quoted "$1")"
}

# ---- The server's unit. These functions read `unit`, which is empty if it is unknown.

# property NAME [UNIT]
property() { systemctl show --property "$1" --value -- "${2:-$unit}" 2>/dev/null; }

# unit_file_state UNIT: the exit code is no use, because it is also 0 for `static` and `enabled-runtime`.
unit_file_state() { systemctl is-enabled -- "$1" 2>/dev/null; }

# depends_on UNIT PROPERTIES: systemd quotes and escapes the names that contain a backslash.
depends_on() { [ -n "$unit" ] && property "$2" | tr -d '\\"' | tr ' ' '\n' | grep -qxF -- "${1//\\/}"; }

# drop_in_command NAME LINE...: prints a command that adds a drop-in after the unit's others. It restarts nothing.
drop_in_command() {
    write_command "/etc/systemd/system/$unit.d/zz-$1.conf" "${@:2}"
    echo ' && sudo systemctl daemon-reload'
}

# service_of PID: prints the service that runs this process, directly or through a shell. A server that was started
# from cron, user data or an SSM session is in the control group of a service that would not start it again.
service_of() {
    local pid=$1 service main
    service=$(contents "$root/proc/$pid/cgroup" | sed -nE 's,^(0:|[0-9]+:name=systemd):.*/([^/]+\.service)$,\2,p' |
        head -n 1)
    [ -n "$service" ] || return
    main=$(property MainPID "$service")
    until [ "$pid" = "$main" ]; do
        pid=$(contents "$root/proc/$pid/status" | sed -n 's/^PPid:\s*//p')
        [[ $(readlink "$root/proc/$pid/exe") =~ /(bash|dash|sh|su|sudo|runuser)( \(deleted\))?$ ]] || return
    done
    echo "$service"
}

# check_start_at_boot [CONDITION]: the condition precedes the fix.
check_start_at_boot() {
    local state name fix
    state=$(unit_file_state "$unit")
    name=$(quoted "$unit")
    case $state in
    enabled)
        report passed "$unit starts at boot"
        return
        ;;
    disabled | enabled-runtime | linked*) fix="sudo systemctl enable $name" ;;
    static) fix="sudo systemctl add-wants multi-user.target $name" ;;
    masked) fix="sudo systemctl unmask $name && sudo systemctl enable $name" ;;
    transient | not-found) fix="write /etc/systemd/system/$unit, then run: sudo systemctl enable $name" ;;
    *)
        report unknown "$unit may not start at boot: its state is ${state:-unreadable}" \
            "check that an enabled unit starts it: systemctl list-dependencies --reverse $name"
        return
        ;;
    esac
    report FAILED "$unit would not start at boot: it is $state" "$1$fix"
}

# starts_after UNIT OTHER: whether systemd orders the unit after the other, directly or through services that it starts.
starts_after() {
    local names=("$1") next name
    for ((next = 0; next < ${#names[@]}; next++)); do
        for name in $(property After "${names[next]}"); do
            [ "$name" != "$2" ] || return 0
            [[ $name == *.service || $name == cloud-init.target ]] || continue
            [[ " ${names[*]} " == *" $name "* || $(property WantedBy,RequiredBy "$name") != *.* ]] || names+=("$name")
        done
    done
    return 1
}

# A target waits for the units that it wants, unless they name it in After. cloud-final.service waits for the target.
check_order() {
    local server=$unit unit target=multi-user.target
    starts_after "$server" $target || return
    for unit in $(property After $target); do
        if [[ $unit == *.service ]] && starts_after "$unit" $target; then
            report FAILED "$unit is ordered both before and after $target, and systemd skips a unit of that cycle" \
                "$(drop_in_command order '[Unit]' After=$target)"
        fi
    done
}

check_restart() {
    local policy
    policy=$(property Restart)
    if [[ -z $policy || $(property NeedDaemonReload) == yes ]]; then
        report unknown "systemd has not loaded the current files of $unit" \
            "check them with systemctl cat $(quoted "$unit"); if they are right, run: sudo systemctl daemon-reload"
    elif [[ " $(property RestartPreventExitStatus) " == *' 0 '* ]]; then
        report warning "$unit would not restart after exit code 0, because of RestartPreventExitStatus" \
            "$(drop_in_command restart '[Service]' Restart=always RestartPreventExitStatus=)"
    elif [[ $policy == always || $policy == on-success || " $(property RestartForceExitStatus) " == *' 0 '* ]]; then
        report passed "$unit restarts after exit code 0"
    else
        report warning "$unit would not restart after exit code 0, with which a former leader can exit" \
            "$(drop_in_command restart '[Service]' Restart=always)"
    fi
}

# ---- Block devices. A DEVICE is the kernel's name, such as nvme1n1p1 or dm-0.

# is_device SOURCE: whether a source in fstab names a block device.
is_device() { [[ $1 =~ ^(/dev/|(PART)?(UUID|LABEL)=) ]]; }

# devices_of SOURCE: prints the devices that a source in fstab names now. blkid must not write its cache.
devices_of() {
    local path
    case $1 in
    /*) echo "$1" ;;
    *=*) blkid --cache-file /dev/null --output device --match-token "$1" ;;
    esac | while read -r path; do
        path=$(realpath --quiet --canonicalize-existing "$root$path") && echo "${path##*/}"
    done
}

# tag_of DEVICE UUID|TYPE
tag_of() { blkid --cache-file /dev/null --output value --match-tag "$2" "/dev/$1"; }

# stable_name DEVICE
stable_name() {
    local uuid
    uuid=$(tag_of "$1" UUID)
    echo "UUID=${uuid:-ITS-UUID}"
}

# layers_of DEVICE: prints the sysfs directory of each logical volume, array and disk that makes up a device.
layers_of() {
    local directory=$root/sys/class/block/$1 member
    [ ! -e "$directory/partition" ] || directory+=/..
    echo "$directory"
    for member in "$directory"/slaves/*; do layers_of "${member##*/}"; done
}

# disk_models DEVICE: Xen reports no model.
disk_models() {
    local layer
    layers_of "$1" | while read -r layer; do
        compgen -G "$layer/slaves/*" >/dev/null || contents "$layer/device/model" || echo none
    done
}

# check_encryption DEVICE
check_encryption() {
    local layer name
    while read -r layer; do
        grep -qs ^CRYPT- "$layer/dm/uuid" || continue
        name=$(<"$layer/dm/name")
        contents "$root/etc/crypttab" | grep -vw noauto | grep -qE "^\s*$name\s+\S+\s+/" ||
            report unknown "the encrypted volume $name may stay locked at boot" \
                'check that it is unlocked at boot without a passphrase; if not, name its key file in /etc/crypttab'
    done < <(layers_of "$1")
}

# storage_of DEVICE: prints ebs, instance-store or unknown.
storage_of() {
    if disk_models "$1" | grep -q 'Instance Storage'; then
        echo instance-store
    elif disk_models "$1" | grep -qv 'Elastic Block Store'; then
        echo unknown
    else
        echo ebs
    fi
}

# require_stable_name FILE SOURCE TARGET FIX: reports a source that can change its name, and then fails. An ARRAY line
# in mdadm.conf does not prevent that, because the initramfs may assemble the array from an older copy of that file.
require_stable_name() {
    [[ $2 =~ ^/dev/(nvme[0-9][^/]*|xvd[^/]+|disk/by-path/.*|md[0-9/].*)$ ]] || return 0
    report warning "$1 mounts $3 as $2, a name that can change at any start" "$4"
    return 1
}

# ---- Mounts. findmnt escapes special characters as `printf %b` reads them.

mounts() { findmnt --kernel --tab-file "$root/proc/1/mountinfo" --raw --noheadings --nofsroot --output "$1"; }

fstab() {
    [ ! -e "$root/etc/fstab" ] ||
        findmnt --fstab --tab-file "$root/etc/fstab" --raw --noheadings --output SOURCE,TARGET,FSTYPE,OPTIONS
}

# Reads a line of `fstab` into the caller's `entry`. If mount rejects the line, `fault` says why, and `options` are the
# corrected ones. `effective` are always those that systemd sees.
read_entry() {
    local source target type options effective fault=''
    local common='defaults?|nofail|noauto|nobootwait|(no|rel|lazy|nodir)a?time|nouuid|discard|r[wo]|_netdev|x-.*|.*=.*'
    read -r source target type options || return
    printf -v source %b "$source"
    printf -v target %b "$target"
    printf -v options %b "${options:-defaults}"
    if [[ $target == /* ]]; then
        target=$(realpath --canonicalize-missing "$root$target")
        target=${target#"$root"}
    fi
    effective=$options
    if [[ $type == [0-9] ]]; then
        fault='no type' type=auto options=defaults
    elif has_option "$type" "$common"; then
        printf -v options %b "$type"
        fault='no type' type=auto
    fi
    # The kernel checks a file system's options, but not those of a bind mount or of swap space.
    if [ "$type" != swap ] && ! has_option "$options" 'r?bind' && has_option "$options" 'nobootwait|default'; then
        fault=${fault:-the option ${BASH_REMATCH[1]}}
        options=$(replace_option "$(replace_option "$options" nobootwait nofail)" default defaults)
    fi
    entry=([source]=$source [target]=${target:-/} [type]=$type [options]=$options [effective]=$effective [fault]=$fault)
}

# Whether the machine does not finish booting without `entry`.
is_required() { ! has_option "${entry[effective]}" 'nofail|noauto|x-systemd.automount'; }

# fstab_line SOURCE TARGET TYPE OPTIONS
fstab_line() {
    local pass=0
    [[ $3 != ext? ]] || pass=2
    echo "${1// /\\040} ${2// /\\040} $3 $4 0 $pass"
}

# find_mount PATH: sets the caller's `mount` to the mount that holds the path now.
find_mount() {
    local target number type subtree source device
    mount=()
    while read -r target number type subtree source; do
        printf -v target %b "$target"
        if ! is_within "$1" "$target" || ((${#target} < ${#mount[target]})); then continue; fi
        printf -v subtree %b "$subtree"
        printf -v source %b "$source"
        # The source may be /dev/root, which does not exist.
        device=$(readlink "$root/sys/dev/block/$number" || devices_of "$source")
        mount=([target]=$target [number]=$number [type]=$type [subtree]=$subtree [source]=$source)
        mount[device]=${device##*/}
    done < <(mounts TARGET,MAJ:MIN,FSTYPE,FSROOT,SOURCE)
    [ -n "${mount[target]}" ]
}

# line_for_mount [OPTIONS]: prints the line of fstab that would repeat `mount`.
line_for_mount() {
    local source=${mount[source]} type=${mount[type]} options=defaults
    [ -z "${mount[device]}" ] || source=$(stable_name "${mount[device]}")
    if [ "$type" = btrfs ]; then
        options=subvol=${mount[subtree]}
    elif [ "${mount[subtree]}" != / ]; then
        printf -v source %b "$(mounts MAJ:MIN,FSROOT,TARGET | sed -n "s,^ *${mount[number]} \+/ ,,p" | head -n 1)"
        source=${source%/}${mount[subtree]} type=none options=bind
    fi
    fstab_line "$source" "${mount[target]}" "$type" "${1:-$options,nofail}"
}

# names_mount SOURCE OPTIONS: whether a source in fstab or a mount unit names `mount` now. A network source may.
names_mount() {
    if has_option "$2" 'r?bind'; then
        [ "$(realpath --canonicalize-missing "$root$1")" -ef "$root${mount[target]}" ]
    elif [ -n "${mount[device]}" ]; then
        devices_of "$1" | grep -qxF "${mount[device]}"
    fi
}

# Whether `entry` has another type of file system than `mount`.
has_other_type() {
    [[ ${entry[type]} =~ ^(ext.|xfs|btrfs)$ && ${entry[type]} != "${mount[type]}" ]] &&
        ! has_option "${entry[options]}" 'r?bind'
}

# fstab_can_mount all|one: whether `mount -a` would create `mount`, or else a command such as `mount /data`.
fstab_can_mount() {
    local -A entry
    while read_entry; do
        [ "${entry[target]}" = "${mount[target]}" ] || continue
        if [ "$1" = all ] && has_option "${entry[options]}" noauto; then continue; fi
        if [ -z "${entry[fault]}" ] && ! has_other_type && names_mount "${entry[source]}" "${entry[options]}"; then
            return 0
        fi
        # Only `mount -a` tries a second line for the same directory.
        [ "$1" = all ] || return 1
    done < <(fstab)
    return 1
}

# Reads a script, and prints each of its `mount` commands on a line, without quotes and redirections.
mount_commands() {
    # Join continued lines, drop the text of messages, and start a line at each command.
    # shellcheck disable=SC2016 # `$output` stands for a command substitution, as one word.
    sed -z 's/\\\n/ /g' | tr \' \" |
        sed -E '
            s/\b(echo|printf|logger) [^;&|"]*"[^"]*"/echo/g
            s/\b(echo|printf|logger) [^;&|(`]*/echo /g
            s/[^.[:alnum:]](mount[ ,])/\n\1/g
        ' |
        sed -E '
            /^mount[ ,]/!d
            # A list in cloud-config.
            /^mount,/ s/,|\]\s*$/ /g
            s/\$\([^)]*\)|`[^`]*`/$output/g
            s/( [0-9]*[<>]| #|[;&|<>)`]).*//
            s/"//g
        '
}

# mount_methods SCRIPT_TEXT: prints how a script may create `mount`. With `all` (mount -a) and `one` (mount /data), it
# relies on fstab. With `direct`, it names both the source and the directory, or its commands are not understood.
mount_methods() {
    echo "${1//"${mount[target]}"/TARGET}" | mount_commands | awk '
        {
            operands = 0
            for (i = 2; i <= NF; i++) {
                if ($i ~ /^(-[anrvw]*[toO]|--types|--options)$/) i++
                else if ($i !~ /^-/ || $i ~ /^--(source|target|label|uuid)=/) { operands++; last = $i }
            }
            may_be_target = last ~ /(^|=)TARGET\/?$|[$%]/
            if (operands == 0) { if (/ (-[nrvw]*a|--all)/) all = 1 }
            else if (operands > 1) { if (may_be_target) direct = 1 }
            else if (last ~ /[@*]/) direct = 1
            else if (may_be_target || last ~ /^\/dev\/|=/ || / -[LU] /) one = 1
        }
        END {
            if (direct || !(all || one)) print "direct"
            if (all && !direct) print "all"
            if (one && !direct) print "one"
        }'
}

# Prints METHOD FILE for the files that may create `mount` at boot, themselves or through a script that they name.
mounting_scripts() {
    local file text name method required=()
    for name in ${unit:+$(property Requires,BindsTo,Wants)}; do
        [[ $name != *.service ]] || required+=("$root"/{usr/local/,usr/,}lib/systemd/system/"$name")
    done
    for file in "$root"/etc/{rc.local,rc.d/rc.local,crontab,cron.d/*,init.d/*,systemd/system/*.service{,.d/*.conf}} \
        "$root"/var/spool/cron/{,crontabs/}root "$root"/var/lib/cloud/{scripts/per-boot/*,instance/user-data.txt} \
        "${required[@]}"; do
        [ -f "$file" ] || continue
        # Other user data runs only at the first boot.
        [[ $file != */user-data.txt ]] || grep -qsE 'bootcmd|cloud-boothook|scripts.user, *always' "$file" || continue
        text=$(contents_with_scripts "$file")
        if [[ $text =~ (^|[^.[:alnum:]])mount[\ ,] && " $text " == *[![:alnum:]]"${mount[target]}"[![:alnum:]_.-]* ]]; then
            for method in $(mount_methods "$text"); do echo "$method ${file#"$root"}"; done
        fi
    done
}

# report_unmounted CAUSE FIX: sets the caller's `script` if one may create the mount. Such a script can fail if the
# volume is already mounted. It does not help if the caller's `entry` keeps the machine from booting.
report_unmounted() {
    local method file remark=''
    if [ -z "${entry[target]}" ] || ! is_required; then
        while read -r method file; do
            if [ "$method" = direct ] || fstab_can_mount "$method"; then
                script=${script:-$file}
            else
                remark="; $file relies on /etc/fstab"
            fi
        done < <(mounting_scripts)
    fi

    if [ -n "$script" ]; then
        report unknown "${mount[target]} is mounted at boot only if $script does that: $1" \
            "check that it does so at every boot, and that the server starts only once it has succeeded; if it does\
 not mount ${mount[target]} at all: $2"
    else
        report FAILED "${mount[target]} would not be mounted at boot: $1$remark" "$2"
    fi
}

# check_source FILE SOURCE OPTIONS FIX: checks that the source in fstab or a mount unit always names `mount`.
check_source() {
    local target=${mount[target]} devices origin
    if ! names_mount "$2" "$3"; then
        report_unmounted "$1 names $2, which is not what is mounted now" "$4"
    elif has_option "$3" 'r?bind'; then
        origin=$(realpath --canonicalize-missing "$root$2")
        report passed "$target is bound to $2 at boot, by $1"
        is_within "${origin#"$root"}" "$target" || check_mount "${origin#"$root"}"
    elif [ -n "${mount[device]}" ]; then
        require_stable_name "$1" "$2" "$target" "$4" || return
        devices=$(devices_of "$2")
        if [[ $devices != "${mount[device]}" && ${mount[type]} != btrfs ]]; then
            report warning "$1 mounts $target as $2, which matches several devices: ${devices//$'\n'/, }" \
                "detach or relabel all but /dev/${mount[device]}"
        else
            report passed "$target is mounted at boot, by $1"
        fi
    else
        report unknown "$1 mounts $target from $2, which is not a block device" 'check that it is available at boot'
    fi
}

# check_mount_unit MOUNT_UNIT STATE
check_mount_unit() {
    local -A entry=()
    local name directives source options
    name=$(quoted "$1")
    if [ "$2" = masked ]; then
        report_unmounted "$1 is masked" "sudo systemctl unmask $name"
    elif [[ $2 == enabled || $(unit_file_state "${1%.mount}.automount") == enabled ]] ||
        depends_on "$1" Requires,BindsTo,Wants; then
        directives=$(systemctl cat -- "$1" 2>/dev/null)
        source=$(echo "$directives" | sed -nE 's/^\s*What\s*=\s*//p' | tail -n 1)
        options=$(echo "$directives" | sed -nE 's/^\s*Options\s*=\s*//p' | tail -n 1)
        check_source "$1" "$source" "$options" \
            "set What=$(line_for_mount | sed 's/ .*//') with: sudo systemctl edit --full $name"
    else
        report_unmounted "$1 is $2" "sudo systemctl add-wants local-fs.target $name"
    fi
}

# check_mount_in_fstab MOUNT_UNIT: succeeds if the entry itself keeps the server from starting without the mount.
check_mount_in_fstab() {
    local -A entry
    local fix options is_skipped=no is_for_script=no change='change its line in /etc/fstab to:'
    # Of two entries for one directory, systemd uses the first.
    while read_entry; do
        [ "${entry[target]}" = "${mount[target]}" ] || continue
        data_targets[${entry[target]}]=yes
        options=${entry[options]}
        if has_option "$options" noauto && ! has_option "$options" x-systemd.automount &&
            ! depends_on "$1" Requires,BindsTo,Wants; then
            is_skipped=yes
            options=$(replace_option "$options" noauto nofail)
            [[ $(mounting_scripts | grep -c '^one ') == 0 ]] || is_for_script=yes
        fi
        fix="$change $(line_for_mount "$options")"
        # A script's `mount /data` would fail if systemd had already mounted it, so that line keeps its noauto.
        [ $is_for_script = no ] || fix="$change $(line_for_mount "${entry[options]}")"

        if [ -n "${entry[fault]}" ]; then
            report_unmounted "mount rejects its line in /etc/fstab, which has ${entry[fault]}" "$fix"
        elif has_other_type; then
            report_unmounted "it is ${mount[type]}, but /etc/fstab says ${entry[type]}" "$fix"
        elif [ $is_skipped = yes ] && names_mount "${entry[source]}" "${entry[options]}"; then
            report_unmounted '/etc/fstab has noauto for it' "$change $(line_for_mount "$options")"
            [ $is_for_script = no ] || require_stable_name /etc/fstab "${entry[source]}" "${mount[target]}" "$fix"
        else
            check_source /etc/fstab "${entry[source]}" "${entry[options]}" "$fix"
        fi
        has_option "${entry[options]}" x-systemd.automount ||
            ! has_option "${entry[options]}" 'nofail|noauto|_netdev|x-systemd.(wanted|required)-by=[^,]*'
        return
    done < <(fstab)
    entry=()
    # The file may not end with a newline.
    fix="printf '\\n%s\\n' $(quoted "$(line_for_mount)") | sudo tee -a /etc/fstab && sudo systemctl daemon-reload"
    report_unmounted 'it is not in /etc/fstab' "$fix"
    return 1
}

# check_mount_dependency MOUNT_UNIT
check_mount_dependency() {
    local path=${mount[target]//%/%%}
    [ -n "$unit" ] || return
    [[ $path != *[\ \']* ]] || path=\"$path\"
    # RequiresMountsFor adds to Requires only once the mount is configured.
    if depends_on "$1" After && { depends_on "$1" Requires,BindsTo || depends_on "$path" RequiresMountsFor; }; then
        return
    fi
    report warning "$unit can start without ${mount[target]}, and would then miss its data" \
        "$(drop_in_command "${1%.mount}-mount" '[Unit]' "RequiresMountsFor=$path")"
}

# A server that starts without its volume creates an empty database on the root volume, and then looks healthy.
check_unmounted_volumes() {
    local -A entry
    local directory device automounted=' '
    while read_entry; do
        ! has_option "${entry[effective]}" x-systemd.automount || automounted+="$(devices_of "${entry[source]}") "
    done < <(fstab)
    for directory in "$root"/sys/class/block/*; do
        device=${directory##*/}
        if [[ $automounted == *[[:space:]]"$device"[[:space:]]* ]] || compgen -G "$directory/holders/*" >/dev/null ||
            mounts MAJ:MIN | grep -qwF "$(<"$directory/dev")" ||
            compgen -G "$root/sys/fs/btrfs/*/devices/$device" >/dev/null; then
            continue
        fi
        [ "$(storage_of "$device")" = ebs ] || continue
        [[ $(tag_of "$device" TYPE) =~ ^(ext.|xfs|btrfs|LVM2_member|linux_raid_member|crypto_LUKS)$ ]] || continue
        report warning "the data is on the root volume, while /dev/$device on EBS is formatted but not mounted" \
            "if it has the real data (see lsblk -f), stop the server, mount the volume where the data belongs, start\
 the server, and run this script again"
    done
}

# check_mount PATH: checks that the same file system would hold this path after a boot.
check_mount() {
    local -A mount entry
    local mount_unit state script=''
    find_mount "$1"
    while read_entry; do
        if is_within "$1" "${entry[target]}" && ! is_within "${mount[target]}" "${entry[target]}" &&
            ! has_option "${entry[options]}" noauto; then
            data_targets[${entry[target]}]=yes
            report FAILED "${entry[target]} is in /etc/fstab but is not mounted, so at boot it would hide the data" \
                "if that volume has the real data, ${entry[fault]:+correct that line, which has ${entry[fault]}, }stop\
 the server and run: sudo mount $(quoted "${entry[target]}"); otherwise remove that line"
            return
        fi
    done < <(fstab)
    if [ "${mount[target]}" = / ]; then
        require_stable_name 'the kernel' "$(contents "$root/proc/cmdline" | tr ' ' '\n' | sed -n 's/^root=//p')" / \
            "set root=$(stable_name "${mount[device]}") in the boot loader's configuration" &&
            report passed '/ is mounted at boot, as the root volume'
        check_unmounted_volumes
        return
    elif [ "${mount[type]}" = zfs ]; then
        report unknown "${mount[target]} is on ZFS, which mounts its own file systems" \
            'check: systemctl is-enabled zfs-import-cache zfs-mount zfs.target'
        return
    fi
    mount_unit=$(systemd-escape --path --suffix mount "${mount[target]}")
    state=$(unit_file_state "$mount_unit")
    # A generated unit only shows what fstab had at the last reload.
    case $state in
    enabled* | disabled | static | linked | masked) check_mount_unit "$mount_unit" "$state" ;;
    *) check_mount_in_fstab "$mount_unit" && return ;;
    esac
    # RequiresMountsFor has no effect on a mount that only a script creates.
    [ -n "$script" ] || check_mount_dependency "$mount_unit"
}

# check_data database|index DESCRIPTOR FILE: checks the directory in which the server holds that file open.
check_data() {
    local -A mount
    local path directory storage
    path=$(readlink "$2")
    directory=${path#"$root"}
    directory=${directory%/"$3"}
    if [ -z "$path" ]; then
        report unknown "the server has no file of its $1 open" 'run this script again once the server has started'
        return
    elif [ ! "$2" -ef "$path" ] || ! find_mount "$directory"; then
        report unknown "the server's $1 is not what this machine has in $directory" \
            "check whether a volume was mounted there after the server started: findmnt --target $(quoted "$directory")"
        return
    fi
    storage=$(storage_of "${mount[device]}")
    if [[ $storage == instance-store || ${mount[type]} =~ ^(tmpfs|ramfs)$ ]]; then
        [ "$storage" = instance-store ] && storage='an instance store' || storage=${mount[type]}
        data_targets[${mount[target]}]=yes
        report FAILED "the $1 in $directory is on $storage, which a stop erases" \
            "attach an EBS volume, stop the server, copy ${mount[target]} to it with cp -a, and mount it there by UUID"
        return
    # Btrfs can have more disks than the one that it names.
    elif [[ $storage == ebs && ${mount[type]} != btrfs ]]; then
        report passed "the $1 in $directory is on EBS"
    else
        report unknown "the $1 in $directory may be on an instance store" \
            "check in the EC2 console that every disk of ${mount[source]} is an EBS volume"
    fi
    check_encryption "${mount[device]}"
    check_mount "$directory"
}

# check_required_entry DEVICE: checks `entry`, which needs this device, or a missing one. Fails unless it is on EBS.
check_required_entry() {
    local -A mount
    local volume=$1 source=${entry[source]} type=${entry[type]} options=${entry[options]} condition='' storage fix
    local finding="/etc/fstab needs $source to boot"
    storage=${1:+$(storage_of "$1")}
    if [ -n "${data_targets[${entry[target]}]}" ]; then
        [ "$storage" = ebs ]
        return
    fi
    # The name in the file may have passed to another volume, so the fix prefers the one that is mounted.
    if is_device "$source" && find_mount "${entry[target]}" && [[ ${mount[target]} == "${entry[target]}" ]]; then
        volume=${mount[device]:-$1} type=${mount[type]}
    elif [[ $source == /dev/* && $storage == ebs ]]; then
        condition="if $source is the right volume, "
    fi
    if [[ -z $volume || $(storage_of "$volume") != ebs ]]; then
        options+=,nofail
    elif is_device "$source"; then
        source=$(stable_name "$volume")
    fi
    fix="${condition}change its line to: $(fstab_line "$source" "${entry[target]}" "$type" "$options")"
    case ${entry[fault]:+rejected}$storage in
    rejected*) report FAILED "$finding, but mount rejects its line, which has ${entry[fault]}" "$fix" ;;
    ebs) require_stable_name /etc/fstab "${entry[source]}" "${entry[target]}" "$fix" ;;
    instance-store) report FAILED "$finding, but a stop erases that instance store" "$fix" ;;
    unknown) report unknown "$finding, which may be an instance store" "check in the EC2 console; if it is one, $fix" ;;
    '') report FAILED "$finding, but that device does not exist" "$fix" ;;
    esac
    [ "$storage" = ebs ]
}

# Checks the entries without which the machine does not finish booting.
check_required_mounts() {
    local -A entry mount
    local device is_sound=yes
    while read_entry; do
        [[ ! ${entry[target]} =~ ^/(boot(/efi)?)?$ ]] || continue
        is_required || continue
        if is_device "${entry[source]}"; then
            device=$(devices_of "${entry[source]}" | head -n 1)
        elif [[ ${entry[source]} == /* ]] && find_mount "${entry[source]}"; then
            # A swap file or a bind mount.
            [[ ${mount[target]} != / && -n ${mount[device]} ]] || continue
            device=${mount[device]}
        else
            continue
        fi
        check_required_entry "$device" || is_sound=no
    done < <(fstab)
    [ $is_sound = no ] || report passed '/etc/fstab needs no instance store to boot'
}

# ---- Servers

# descriptors FILE DIRECTORY...: prints the descriptors of a file. Processes can exit during the search.
descriptors() { find "${@:2}" -maxdepth 1 -lname "*/$1" 2>/dev/null; }

# check_server PID
check_server() {
    local process=$root/proc/$1 unit index_file=stream-existence/streamExistenceFilter.chk
    if [[ ! $process/root -ef $root/ ]]; then
        report unknown "the server (process $1) runs in a container, so its start and its data are not checked" \
            "check that its engine starts at boot, that its restart policy is 'always', and that its volumes are on EBS"
        return
    fi
    if unit=$(service_of "$1"); then
        check_start_at_boot
        check_order
        check_restart
    else
        report unknown "the server (process $1) has no systemd service of its own, so it may not start at boot" \
            "check what started it, with systemctl status $1; if that does not run at every boot, give it a service"
    fi
    check_data database "$(descriptors writer.chk "$process/fd" | head -n 1)" writer.chk
    check_data index "$(descriptors $index_file "$process/fd" | head -n 1)" $index_file
}

# Prints the services, other than the packages', that name a server's program, themselves or in a script.
own_units() {
    local file
    for file in "$root"/etc/systemd/system/{,*.wants/}*.service; do
        [[ ! ${file##*/} =~ ^(kurrentdb|eventstore)\.service$ ]] || continue
        if contents_with_scripts "$file" | grep -qE '(eventstored|kurrentd|EventStore\.ClusterNode|/KurrentDB)\b'; then
            echo "${file##*/}"
        fi
    done | sort -u
}

# Without a process, the unit in use is known only if a package's is the sole candidate.
check_stopped_server() {
    local unit own installed=() fix='check that its volume is mounted (lsblk)'
    for unit in kurrentdb.service eventstore.service; do
        [ "$(property LoadState)" != loaded ] || installed+=("$unit")
    done
    own=$(own_units)
    if [ -n "$own" ]; then
        fix+=", and read the log of its unit (perhaps ${own//$'\n'/ or })"
    elif ((${#installed[@]} == 1)); then
        unit=${installed[0]}
        check_start_at_boot 'unless another unit runs the server: '
        check_order
        check_restart
        fix+=", and read its log (sudo journalctl -b -u $unit)"
    fi
    report unknown 'no running server has a database open, so its data is not checked' \
        "$fix; if the volume is mounted, start the server, and run this script again"
}

check_servers() {
    local process has_server=no
    while read -r process; do
        # A backup opens the same files, but one at a time.
        [ -n "$(descriptors chaser.chk "$process/fd")" ] || continue
        has_server=yes
        check_server "${process##*/}"
    done < <(descriptors writer.chk "$root"/proc/[0-9]*/fd | sed 's,/fd/[0-9]*$,,' | sort -u)
    [ $has_server = yes ] || check_stopped_server
}

# ---- The network

# section NAME FILE...: prints a section of systemd's files, as KEY=VALUE.
section() {
    contents "${@:2}" | sed -E 's/^\s+|\s+$//g; s/\s*=\s*/=/' | awk -v name="[$1]" '/^\[/ { on = $0 == name } on'
}

# keeps_its_name INTERFACE MAC: whether the interface would have the same name on other hardware.
keeps_its_name() {
    local file
    [[ $1 != eth0 || " $(contents "$root/proc/cmdline") " != *' net.ifnames=0 '* ]] || return 0
    for file in "$root"/{etc,run}/systemd/network/*.link; do
        section Link "$file" | grep -qxF "Name=$1" || continue
        ! section Match "$file" | grep -qiE "MACAddress=.*$2|^Driver=" || return 0
    done
    contents "$root"/etc/udev/rules.d/*.rules | grep -iF "$2" | grep -qF "NAME=\"$1\""
}

check_network() {
    local interface mac index file names
    interface=$({ ip -4 route show default && ip -6 route show default; } | sed -nE 's/.* dev (\S+).*/\1/p' | head -n 1)
    if ! mac=$(contents "$root/sys/class/net/$interface/address"); then
        report unknown 'no network interface has a default route' \
            'check that the primary interface is configured by its MAC address'
        return
    fi
    index=$(contents "$root/sys/class/net/$interface/ifindex")
    # Netplan and Amazon Linux both generate files for systemd-networkd.
    file=$(contents "$root/run/systemd/netif/links/$index" | sed -n 's/^NETWORK_FILE=//p')
    if [ -f "$root$file" ]; then
        names=$(section Match "$root$file" "$root"/{etc,run}/systemd/network/"${file##*/}".d/*.conf | grep '^Name=.')
    elif [[ -f $root/run/network/interfaces.d/$interface && -f $root/etc/network/cloud-ifupdown-helper ]]; then
        # Debian 11 generates that file for any interface that appears.
        names=''
    elif file=$(grep -lsE "^\s*iface\s+$interface\s" "$root"/etc/network/interfaces{,.d/*} | grep -m 1 .); then
        file=${file#"$root"} names=$interface
    else
        report unknown "neither systemd-networkd nor ifupdown configures $interface" \
            "check that its configuration matches the MAC address $mac, and not the name"
        return
    fi
    if [[ -z $names || $names =~ [*?[!] || $names == *"enx${mac//:/}"* ]] || keeps_its_name "$interface" "$mac"; then
        report passed "$interface would be configured on another instance type too"
    else
        report warning "$file needs the interface name $interface, which depends on the instance type" \
            "$(write_command /etc/systemd/network/05-primary.link \
                '[Match]' "MACAddress=$mac" '[Link]' "Name=$interface")"
    fi
}

# ---- Drivers. These functions read `kernel`.

is_built_in() { grep -qs "/$1\.ko$" "$root/lib/modules/$kernel/modules.builtin"; }

kernel_upgrade() {
    local command
    case $(contents "$root/etc/os-release" | sed -n 's/^ID=//p' | tr -d '"') in
    debian) command="sudo apt-get install linux-image-cloud-\$(dpkg --print-architecture)" ;;
    ubuntu) command='sudo apt-get install linux-aws' ;;
    *) command="sudo yum upgrade 'kernel*'" ;;
    esac
    echo "install a current kernel, which may need a newer release of the system: $command"
}

# require_driver MODULE: reports a driver that cannot be loaded, and then fails.
require_driver() {
    local file rule="^\s*(blacklist\s+$1\s*$|install\s+$1\s+\S*/(true|false))"
    ! is_built_in "$1" || return 0
    if ! modinfo -k "$kernel" "$1" &>/dev/null; then
        report warning "kernel $kernel has no $1 driver, which current instance types need" "$(kernel_upgrade)"
    elif file=$(grep -lsE "$rule" "$root"/{etc,lib}/modprobe.d/*.conf /dev/null | grep -m 1 .); then
        report warning "${file#"$root"} disables the $1 driver, which current instance types need" \
            "sudo sed -i -E '\\,$rule,d' $(quoted "${file#"$root"}")"
    elif [[ "$(contents "$root/proc/cmdline") " =~ blacklist=([^ ]*,)?$1[,\ ] ]]; then
        report warning "the kernel's command line disables the $1 driver, which current instance types need" \
            "remove $1 from the blacklist in the boot loader's configuration"
    else
        return 0
    fi
    return 1
}

# The root volume needs this driver, so a module must also be in the initramfs.
check_nvme() {
    local image=/boot/initrd.img-$kernel list=lsinitrd files fix
    require_driver nvme || return
    [ -e "$root$image" ] || image=/boot/initramfs-$kernel.img
    fix="$(write_command /etc/dracut.conf.d/nvme.conf 'add_drivers+=" nvme "') && sudo dracut --force $image $kernel"
    if [ -e "$root/etc/initramfs-tools/modules" ]; then
        list=lsinitramfs
        fix="echo nvme | sudo tee -a /etc/initramfs-tools/modules && sudo update-initramfs -u -k $kernel"
    fi
    if ! is_built_in nvme && ! files=$($list "$root$image" 2>/dev/null); then
        report unknown "the initramfs of kernel $kernel cannot be read, and may lack the nvme driver" \
            "check that the image which boots has nvme.ko; if not: $fix"
    elif is_built_in nvme || [[ $files == */nvme.ko* ]]; then
        report passed "kernel $kernel has the nvme driver at boot"
    else
        report warning "$image has no nvme driver, which current instance types need to boot" "$fix"
    fi
}

# The minimum versions are from https://docs.aws.amazon.com/ec2/latest/instancetypes/ec2-nitro-instances.html.
check_ena() {
    local version minimum=2.2.9 subject
    require_driver ena || return
    version=$(modinfo -k "$kernel" -F version ena 2>/dev/null)
    subject="the ena driver $version of kernel $kernel"
    if [ -z "$version" ]; then
        version=$kernel subject="kernel $kernel, with its ena driver,"
        case $kernel in
        *-aws) minimum=5.4.0-1025 ;;
        *.amzn2.*) minimum=4.14.186 ;;
        *.el8*) minimum=4.18.0-305 ;;
        *) minimum=5.9 ;;
        esac
    fi
    if is_at_least "$version" $minimum; then
        report passed "kernel $kernel has a recent ena driver"
    else
        report warning "$subject is too old for new instance families, which need $minimum" "$(kernel_upgrade)"
    fi
}

# The next boot uses the newest kernel, unless the boot loader is pinned, most likely to the running one.
check_drivers() {
    local kernel running newest
    running=$(uname -r)
    newest=$(printf '%s\n' "$root"/boot/vmlinuz-[1-9]* | sed 's,.*/vmlinuz-,,' | sort --version-sort | tail -n 1)
    [[ -z $newest || ($running != "$newest" && -e $root/boot/vmlinuz-$running) ]] || running=''
    for kernel in $running $newest; do
        if [ -e "$root/lib/modules/$kernel/modules.dep" ] && command -v modinfo >/dev/null; then
            check_nvme
            check_ena
        else
            report unknown "the modules of kernel $kernel cannot be read" 'check that it has the drivers nvme and ena'
        fi
    done
}

refuse() {
    printf '%s\n' "$1" 'usage: ssh NODE sudo bash -s < check-node.sh' >&2
    exit 2
}

main() {
    local tool verdict='READY'
    if [[ $1 == --help || $1 == -h ]]; then
        echo 'Checks whether the server on a node would come back after a stop or a resize. It changes nothing.'
        echo 'usage: ssh NODE sudo bash -s < check-node.sh'
        return
    fi
    (($# == 0)) || refuse "unknown option '$1'; this script takes none"
    [ -z "$ESDB_ROLLOUT_RUN_ID" ] || refuse "as a command or hook, this script would check the worker's machine"
    [ "$(id -u)" = 0 ] || refuse "only root can see the server's open files"
    for tool in awk blkid find findmnt systemctl systemd-escape; do
        command -v $tool >/dev/null || refuse "$tool is missing; this script needs Debian, Ubuntu or Amazon Linux 2023"
    done

    check_servers
    check_required_mounts
    check_network
    check_drivers

    ((counts[warning] == 0)) || verdict='READY, with warnings'
    ((counts[unknown] == 0)) || verdict='UNKNOWN'
    ((counts[FAILED] == 0)) || verdict='NOT READY'
    printf '\n%s: %s (failed: %d, warnings: %d, unknown: %d, passed: %d)\n' "$verdict" "$HOSTNAME" \
        "${counts[FAILED]}" "${counts[warning]}" "${counts[unknown]}" "${counts[passed]}"
    ((counts[FAILED] == 0))
}

# With `bash -s`, standard input is this script, which no program may read.
main "$@" </dev/null
