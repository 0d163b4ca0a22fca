# For the checks that run containers: a Podman that keeps everything in WORK, and the image `insidb` in it.

mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /dev/shm
# crun refuses a mix of both versions of control groups, even where it uses none.
mount -t tmpfs tmpfs /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
export CONTAINERS_CONF=$WORK/containers.conf CONTAINERS_STORAGE_CONF=$WORK/storage.conf
# The checks run the health check themselves, without timers of systemd.
export DISABLE_HC_SYSTEMD=true
cat >"$CONTAINERS_CONF" <<END
[containers]
cgroups = "disabled"
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
# Its own, on the first network. By default Podman adds outside servers, and lookups of a stopped container wait for them.
dns_servers = ["10.89.0.1"]
dns_options = ["timeout:1", "attempts:1"]
log_driver = "k8s-file"
pids_limit = 0
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "crun"
[network]
default_subnet_pools = [{base = "10.89.0.0/16", size = 24}]
network_backend = "netavark"
network_config_dir = "$WORK/networks"
END
cat >"$CONTAINERS_STORAGE_CONF" <<END
[storage]
driver = "vfs"
graphroot = "$WORK/storage"
runroot = "/run/storage"
END
# Podman's name server knows the containers, and asks no other.
export AARDVARK_NO_PROXY=1

deploy/container/rootfs.sh "$PROGRAMS" "$WORK/rootfs"
buildah build --pull-never --format docker --build-context rootfs="$WORK/rootfs" -t insidb .
trap 'podman ps --all --quiet | xargs -rn 1 podman logs --names --tail 5' EXIT

INSIDB_INSTANCE_SECRET=$(head -c 32 /dev/urandom | base64)
export INSIDB_INSTANCE_SECRET
INSIDB_API_KEY=$(insid root-key --config deploy/container/insid.toml)
export INSIDB_API_KEY

# client CONTAINER ARGUMENTS…: the image's own insic.
client() { podman exec -e INSIDB_API_KEY "$1" insic "${@:2}"; }

has_three_voters() {
    client "$1" cluster status --json |
        jq -e '[.nodes[] | [.values.role, .cache.role]] | transpose | map(sort) | unique == [["leader", "voter", "voter"]]'
}

# Lets docker-compose use Podman.
serve_compose() {
    export DOCKER_HOST=unix:///run/podman.sock DOCKER_CONFIG=$WORK/docker
    podman system service --time 0 $DOCKER_HOST &
    eventually test -S /run/podman.sock
}

# beside CONTAINER COMMAND…: a program of this machine in the container's network, with its name server.
beside() {
    local pid resolver
    read -r pid resolver < <(podman inspect --format '{{.State.Pid}} {{.ResolvConfPath}}' "$1")
    # shellcheck disable=SC2016 # the inner shell expands them
    nsenter --net --target "$pid" unshare --mount sh -c 'mount --bind "$0" /etc/resolv.conf && exec "$@"' "$resolver" "${@:2}"
}

# redis CONTAINER HOST PORT ARGUMENTS…: a Redis command from this container's network.
redis() { REDISCLI_AUTH=$INSIDB_API_KEY beside "$1" redis-cli -h "$2" -p "${@:3}"; }

# sentinel_leads_to_master CONTAINER HOST: the Sentinel on this host names a master, at which a write succeeds.
sentinel_leads_to_master() {
    local master
    mapfile -t master < <(redis "$1" "$2" 26380 sentinel get-master-addr-by-name mymaster)
    [[ ${master[0]} = [a-z]* ]] && prints OK redis "$1" "${master[@]}" set found yes
}

# Makes the first network's bridge, with a fixed MAC address. That of Podman's own bridge changes as containers come and go,
# which cuts the others off from the name server for half a minute.
make_bridge() {
    ip link add podman1 address 02:00:00:00:00:01 up type bridge
    ip address add 10.89.0.1/24 dev podman1
}
