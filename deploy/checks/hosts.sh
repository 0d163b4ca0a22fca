# Clean Debian hosts that run systemd, each in WORK/NAME and with a network of its own.

# Each systemd gets a control group of its own, whichever version of them this machine uses.
mount -t tmpfs tmpfs /run
mkdir /run/cgroup
mount -t cgroup2 cgroup2 /run/cgroup
cgroup=$(mktemp -d "/run/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)/insidb.XXXXXX")
declare -A hosts=()

init_of() { pgrep -xoP "$(pgrep -P "${hosts[$1]}")" systemd; }
on() { nsenter --target "$(init_of "$1")" --all env -i PATH=/usr/sbin:/usr/bin "${@:2}"; }

boot() {
    mkdir "$WORK/$1" "$cgroup/$1"
    tar -C "$WORK/$1" --numeric-owner -xf "$TOOLS/debian.tar"
    (
        echo 0 >"$cgroup/$1/cgroup.procs"
        exec unshare --cgroup --pid --kill-child --mount-proc \
            sh -c 'mount -t tmpfs tmpfs /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec "$@"' - \
            systemd-nspawn --quiet --boot --directory "$WORK/$1" --private-network --register=no --keep-unit --link-journal=no \
            --console=passive
    ) &
    hosts[$1]=$!
    eventually on "$1" systemctl is-active multi-user.target
}

shut_down() {
    for host in "${!hosts[@]}"; do on "$host" journalctl --no-pager --lines 15 --unit insid || true; done
    kill -KILL "${hosts[@]}" || true
    eventually find "$cgroup" -type d -delete
}
trap shut_down EXIT
