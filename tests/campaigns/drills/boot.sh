#!/bin/sh
# Boots a machine of tests/campaigns/drills/machines.py: systemd, on a copy of this machine's files that goes with it.
#
# usage: boot.sh DIRECTORY CGROUP NAME ROOT    ROOT: the clone whose resplock it has
set -eu
if [ $# = 4 ]; then
    mkdir "$2"
    echo $$ >"$2/cgroup.procs"
    # All of it ends with the program that has started it.
    exec setpriv --pdeathsig KILL unshare --mount --uts --ipc --pid --cgroup --fork --kill-child --propagation private "$0" "$@" inside
fi

mount -t tmpfs tmpfs "$1"
mkdir "$1/upper" "$1/work" "$1/root"
root=$1/root
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/upper,workdir=$1/work" "$root"
echo "$3" >"$root/etc/hostname"

mount -t proc proc "$root/proc"
mount --bind "$root/proc/sys" "$root/proc/sys"
mount -o remount,bind,ro "$root/proc/sys" # the kernel is that of this machine
mount -t sysfs -o ro sysfs "$root/sys"
mount -t cgroup2 cgroup "$root/sys/fs/cgroup"
for each in dev run tmp; do mount -t tmpfs -o mode=755 tmpfs "$root/$each"; done
chmod 1777 "$root/tmp"
for each in null zero full random urandom tty; do
    touch "$root/dev/$each"
    mount --bind "/dev/$each" "$root/dev/$each"
done
mkdir "$root/dev/shm" "$root/dev/pts"
ln -s /proc/self/fd "$root/dev/fd"

# Nothing starts but what is asked for.
rm -rf "$root"/etc/systemd/system "$root"/lib/systemd/system/*.wants "$root"/var/lib/resplock "$root"/var/log/journal
mkdir -p "$root/etc/systemd/system"
: >"$root/etc/machine-id"

mkdir -p "$root/opt/resplock"
mount --rbind "$4" "$root/opt/resplock"
# The service cannot read home directories, where pyenv and uv install Python.
python=$(realpath "$4/.venv/bin/python")
mkdir -p "$root/opt/resplock-python"
mount --bind "${python%/bin/*}" "$root/opt/resplock-python"
cat >"$root/usr/bin/resplock" <<END
#!/bin/sh
PYTHONPATH=/opt/resplock:/opt/resplock/.venv/lib/${python##*/}/site-packages \\
    exec /opt/resplock-python/bin/${python##*/} -m resplock "\$@"
END
chmod 755 "$root/usr/bin/resplock"

cd "$root"
pivot_root . mnt
umount -l mnt
cd /
id resplock >/dev/null 2>&1 || useradd --system --user-group --home-dir /var/lib/resplock resplock
export container=drill
exec /lib/systemd/systemd --system --unit=systemd-journald.service --show-status=no </dev/null >/dev/null 2>&1
