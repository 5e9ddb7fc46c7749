#!/bin/sh
# Stands in for the programs that check-node.sh queries, from the files that machine.py writes. The name of the link
# selects the program. Any other use, which might change a real node, is recorded in the file `unexpected`.
cd "${ESDB_ROLLOUT_TEST_ROOT:?}" || exit
for last; do :; done

case "${0##*/} $*" in
'id -u') cat uid ;;
'uname -r') cat release ;;
'ip -4 route show default') cat routes ;;
'ip -6 route show default') ;;
'systemctl show --property '*)
    IFS=,
    for name in $3; do cat "units/$last/$name"; done
    ;;
'systemctl is-enabled '*) cat "units/$last/UnitFileState" && grep -qE 'enabled|static' "units/$last/UnitFileState" ;;
'systemctl cat '*) cat "units/$last/text" ;;
'systemd-escape --path --suffix mount '*) echo "${last#/}.mount" | sed 's/-/\\x2d/g; s/ /\\x20/g; s,/,-,g' ;;
'blkid --cache-file /dev/null --output device --match-token '*) grep -rlxF "$last" dev | sort | sed 's,^,/,' ;;
'blkid --cache-file /dev/null --output value --match-tag '*) sed -n "s/^$6=//p" ".$last" ;;
'modinfo -k '*) cat "lib/modules/$2/$last/version" ;;
lsinitramfs\ */initrd.img-* | lsinitrd\ */initramfs-*) cat "$1" ;;
lsinit*) exit 1 ;;
*) echo "$0 $*" >>unexpected ;;
esac
