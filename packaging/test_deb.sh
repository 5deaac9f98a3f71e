#!/usr/bin/env bash
# Installs the Debian package in a clean system, runs a node there as the service would, and purges
# it. Needs root, debootstrap, iproute2 and a package that `deb.sh` has built: test_deb.sh [PACKAGE]
# The clean system has no systemd: `check.sh` checks the unit.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

package=${1:-$(find target/debian -name 'nodesync_*.deb' -printf '%T@ %p\n' | sort -n | tail -1 | cut -d' ' -f2)}
root=$(mktemp -d)
# The user of the service must be able to enter it.
chmod 755 "$root"
trap 'umount "$root/proc" 2>/dev/null || true; rm -rf --one-file-system "$root"' EXIT

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

in_root() {
    chroot "$root" /usr/bin/env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive "$@"
}

apt() {
    in_root apt-get --yes --no-install-recommends "$@" >"$root/said" 2>&1 || { cat "$root/said"; fail "apt $*"; }
}

# What an operator does after the installation, on a network that only this node sees.
# The first lines stand for systemd, which makes the directory and waits for the node.
operate() {
    unshare --net bash -c 'ip link set lo up && exec chroot "$0" bash -euc "$1"' "$root" '
        install -d -m 700 -o nodesync -g nodesync /var/lib/nodesync
        command=$(sed -n "s/^ExecStart=//p" /lib/systemd/system/nodesync.service)
        setpriv --reuid nodesync --regid nodesync --clear-groups $command 2>/log &
        node=$!
        timeout 60 bash -c "until nodesync status; do sleep 0.2; done" >/dev/null 2>&1 || { cat /log; exit 1; }
        exec 3<>/dev/tcp/127.0.0.1/5000
        printf "SET greeting hello\nGET greeting\n" >&3
        head -2 <&3
        kill $node
        wait $node
    '
}

debootstrap --variant=minbase "${SUITE:-bookworm}" "$root" >"$root.log" || { tail "$root.log"; fail debootstrap; }
rm "$root.log"
mount -t proc proc "$root/proc"
cp "$package" "$root/package.deb"

apt install /package.deb
in_root nodesync --version
in_root nodesync config check --config /etc/nodesync/nodesync.toml
for file in usr/share/man/man1/nodesync.1.gz usr/share/bash-completion/completions/nodesync; do
    [ -s "$root/$file" ] || fail "there is no /$file"
done
operate | tee "$root/said"
grep -q "VALUE: hello" "$root/said" || fail "the node has not answered"

# The data of a node stays, and its owner with it.
apt purge nodesync
grep "The data in /var/lib/nodesync stays" "$root/said" || fail "no word of the data"
[ -d "$root/var/lib/nodesync/data" ] || fail "the data is gone"
in_root getent passwd nodesync >/dev/null || fail "the data has no owner"

# Without data nothing stays.
rm -r "$root/var/lib/nodesync"
apt install /package.deb
apt purge nodesync
left=$(find "$root/etc" "$root/usr" "$root/var/lib" -name '*nodesync*')
[ -z "$left" ] || fail "files are left: $left"
! in_root getent passwd nodesync || fail "the user is left"
echo "ok: installed, operated and purged $(basename "$package")"
