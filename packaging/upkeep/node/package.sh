# shellcheck shell=bash disable=SC2154,SC2034 # The files of this directory are concatenated, and share variables.
# Finds, saves, downloads and locks Debian packages.

# How long to wait while another program, such as unattended-upgrades, holds dpkg's lock.
dpkg_lock_seconds=300
server_packages=(eventstore-oss eventstore-commercial eventstoredb-ee kurrentdb)
remember dpkg_lock_seconds server_packages

# Sets `old_package`, `old_version` and `old_selection` for the installed server.
find_package() {
    local name selection status installed found=()
    for name in "${server_packages[@]}"; do
        status=$(dpkg-query --show --showformat '${Status} ${Version}' "$name" 2>/dev/null) || continue
        read -r selection _ status installed <<<"$status"
        case $status in
        not-installed | config-files) ;;
        installed) found+=("$name") old_package=$name old_version=$installed old_selection=$selection ;;
        *) fail "the package $name is $status; repair it with dpkg --configure --pending" ;;
        esac
    done
    ((${#found[@]} == 1)) || fail "expected one of the packages eventstore-oss, eventstore-commercial,\
 eventstoredb-ee and kurrentdb, found: ${found[*]:-none}"
}

# save_package NAME FILE: rebuilds an installed package from its files, because its repository may no longer have it.
# Configuration files are left out. dpkg keeps them on removal, and would take a packaged copy for an unedited default.
save_package() {
    local tree=$job/old name
    mkdir -p "$tree/DEBIAN"
    dpkg-query --show --showformat '${Conffiles}\n' "$1" | awk '{ print $1 }' >"$job/conffiles"
    # Select the paths that are not the parent of another path. A parent such as /lib may be a symbolic link.
    dpkg-query --listfiles "$1" | awk '
        NR == FNR { skip[$0]; next }
        /^\/./ && $0 != "/." { paths[++count] = $0; sub(/\/[^\/]*$/, ""); skip[$0] }
        END { for (i = 1; i <= count; i++) if (!(paths[i] in skip)) print "." paths[i] }' "$job/conffiles" - |
        tar -c -C "$root/" --no-recursion --ignore-failed-read --warning=no-failed-read -T - | tar -xp -C "$tree"
    dpkg-query --status "$1" |
        awk '/^[^ ]/ { keep = $1 !~ /^(Status|Conffiles|Config-Version):$/ } keep' >"$tree/DEBIAN/control"
    for name in $(dpkg-query --control-list "$1"); do
        [ "$name" != conffiles ] || continue
        dpkg-query --control-show "$1" "$name" >"$tree/DEBIAN/$name"
        case $name in pre* | post* | config) chmod 0755 "$tree/DEBIAN/$name" ;; esac
    done
    dpkg-deb -Znone --build "$tree" "$2" >/dev/null
    rm -rf "$tree"
}

# apt ARGUMENT...: runs apt-get, with its errors and warnings in $job/apt-COMMAND.log.
apt() {
    local line=(apt-get -qq -o "DPkg::Lock::Timeout=$dpkg_lock_seconds" "$@")
    # A cancellation kills the script's process group, and must not interrupt dpkg.
    [ "$1" != satisfy ] || line=(setsid --wait "${line[@]}")
    # needrestart would restart the server after a library is installed.
    NEEDRESTART_SUSPEND=1 "${line[@]}" >"$job/apt-$1.log" 2>&1
}

# fail_apt COMMAND MESSAGE: ends the script with apt's errors. Stale indexes may be the cause, so those of the update
# come first. The worker stores 200 characters of a line.
fail_apt() {
    cat "$job/apt-update.log" "$job/apt-$1.log" | fold -s -w 200 >&2
    fail "$2"
}

# Prints why the download failed. If the vendor's signing key has changed, `apt-get update` may only warn, and the
# download then reports an unknown version.
download_problem() {
    local relevant='kurrent|eventstore|could not get lock'
    { grep -iEm 1 "$relevant" "$job/apt-update.log" || tail -n 1 "$job/apt-download.log"; } |
        sed -E 's/ \[IP: .*//; s/.*(: |InRelease  )//'
}

# download_package NAME VERSION FILE: downloads a package, and installs its dependencies.
download_package() {
    local dependencies field
    # The failure may be that of another repository.
    apt update || echo "warning: apt-get update failed: $(tail -n 1 "$job/apt-update.log")"
    mkdir "$job/download"
    (cd "$job/download" && apt download "$1=$2") ||
        fail_apt download "nothing was changed; check the version, or run the vendor's setup.deb.sh on the node again.\
 Cannot download $2: $(download_problem)"
    mv "$job"/download/*.deb "$3"
    for field in Pre-Depends Depends; do
        dependencies=$(dpkg-deb --field "$3" $field)
        [ -z "$dependencies" ] || apt satisfy --no-remove --no-install-recommends "$dependencies" ||
            fail_apt satisfy "the server was not touched, because apt-get satisfy failed:\
 $(tail -n 2 "$job/apt-satisfy.log" | tr '\n' ' ')"
    done
}

# with_dpkg_lock FUNCTION: runs a function of the job while holding dpkg's frontend lock, as apt does, so that no
# other program can take the lock between two dpkg commands. Returns 75 if the lock is taken. dpkg uses an fcntl lock,
# which flock(1) cannot take. Perl is part of every Debian system.
with_dpkg_lock() {
    # shellcheck disable=SC2016 # These are Perl's variables.
    DPKG_FRONTEND_LOCKED=1 perl -MFcntl -e '
        open(my $file, ">>", shift) or die "cannot open the lock of dpkg: $!\n";
        fcntl($file, F_SETLK, my $whole_file = pack("s x62", F_WRLCK)) or exit 75;
        exit(system(@ARGV) == 0 ? 0 : 1)' "$root/var/lib/dpkg/lock-frontend" "$BASH" "$job/run" "$1"
}

install_package() { dpkg --force-hold --force-confold --install "$1"; }

# Never purge: that may delete the database.
remove_package() { dpkg --force-hold --force-remove-reinstreq --remove "$1"; }

# Makes a later purge of each removed server package delete nothing. Its postrm would delete the configuration
# directory, the user and the program's link, and dpkg the configuration files in its list. The installed server needs
# them. dpkg has no command for this. The manual has the same steps, for an undo and for other nodes.
disown_removed_packages() {
    local name info=$root/var/lib/dpkg/info
    for name in "${server_packages[@]}"; do
        [ "$(dpkg-query --show --showformat '${db:Status-Status}' "$name" 2>/dev/null)" = config-files ] || continue
        rm -f "$info/$name.postrm" && truncate --no-create --size 0 "$info/$name.list" || return
    done
    sync --file-system "$info"
}
