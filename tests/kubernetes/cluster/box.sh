# A box is a set of namespaces and cgroups. The control plane has one, and each node another inside it.
# shellcheck shell=bash

services=10.96.0.0/16
nodes=(1 2 3)

# cgroups_of NAME: for each hierarchy, the folder of that child of the present cgroup.
cgroups_of() {
    local controllers path
    while IFS=: read -r _ controllers path; do
        [ -z "$controllers" ] || echo "/sys/fs/cgroup/${controllers#name=}${path%/}/$1"
    done </proc/self/cgroup
}

# exec_in_box NAME COMMAND...: the command is the first process of a new box. Everything in the box ends with it.
exec_in_box() {
    local folder file
    for folder in $(cgroups_of "$1"); do
        mkdir -p "$folder"
        for file in cpuset.cpus cpuset.mems; do
            [ ! -f "$folder/$file" ] || cat "$folder/../$file" >"$folder/$file"
        done
        echo "$BASHPID" >"$folder/cgroup.procs"
    done
    exec unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc "${@:2}"
}

# furnish_box NAME: of the kernel's settings, only those of the box's own network stay writable.
furnish_box() {
    local controllers
    [ $$ = 1 ] || { echo "$0 runs only in a box: use run.py" >&2 && exit 64; }
    hostname "$1"
    mount --types sysfs --read-only sysfs /sys
    mount --types tmpfs tmpfs /sys/fs/cgroup
    while IFS=: read -r _ controllers _; do
        [ -n "$controllers" ] || continue
        mkdir "/sys/fs/cgroup/${controllers#name=}"
        mount --types cgroup --options "${controllers/#name=/none,name=}" cgroup "/sys/fs/cgroup/${controllers#name=}"
    done </proc/self/cgroup
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net
    mount --options remount,bind,ro /proc/sys
    mount --types tmpfs tmpfs /run
    ip link set lo up
}

# replace_file PATH TEXT: for this box only.
replace_file() {
    local file
    file=$(mktemp --tmpdir=/run)
    echo "$2" >"$file"
    mount --bind "$file" "$1"
}

# Pods and clients come first: all nodes share the cores of one machine.
daemon() { nice -n 7 "$@" >"$WORK/logs/$(hostname)-$1.log" 2>&1 & }

await() {
    local deadline=$((SECONDS + 180))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || { "$@"; return; }
        sleep 0.5
    done
}

# join_network DEVICE HOST: there are routes to pods and Services, and no default route.
join_network() {
    local node
    ip address add "10.200.0.$2/24" dev "$1"
    ip link set "$1" up
    ip route add "$services" dev "$1"
    for node in "${nodes[@]}"; do
        [ "$node" = "$2" ] || ip route add "10.244.$node.0/24" via "10.200.0.$node"
    done
}

# start_proxy NODE: the limit of conntrack is machine-wide, and 0 leaves it alone.
start_proxy() {
    daemon kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --oom-score-adj 0 --conntrack-max-per-core 0 \
        --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 --hostname-override "$1"
}
