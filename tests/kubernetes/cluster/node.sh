#!/usr/bin/env bash
# The first process of a node's box: containerd, the kubelet and kube-proxy. Usage: node.sh NUMBER
set -euo pipefail
# shellcheck source=tests/kubernetes/cluster/box.sh
. "$(dirname "$0")/box.sh"

furnish_box "node-$1"
mkdir -p "$WORK/node-$1/log" /run/cni
cd "$WORK/node-$1"
# Unmounting a container's root syncs the file system below it, which would hold up the brokers of all nodes.
mount --types tmpfs tmpfs /var/lib
mount --bind log /var/log
# The kubelet exits unless it reads these values. They are machine-wide, so it gets plain files.
replace_file /proc/sys/vm/overcommit_memory 1
replace_file /proc/sys/vm/panic_on_oom 0
replace_file /proc/sys/kernel/panic 10
replace_file /proc/sys/kernel/panic_on_oops 1
mount --make-rshared /
await ip link show eth0
join_network eth0 "$1"
echo 1 >/proc/sys/net/ipv4/ip_forward

cat >/run/cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{
    "type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
    "ipam": {"type": "host-local", "subnet": "10.244.$1.0/24", "routes": [{"dst": "10.0.0.0/8"}]}
}]}
END
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:local"
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$CNI_PLUGINS"
conf_dir = "/run/cni"
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
clusterDNS: [10.200.0.254]
clusterDomain: cluster.local
evictionHard: {memory.available: 100Mi}
failSwapOn: false
imageGCHighThresholdPercent: 100
makeIPTablesUtilChains: false
maxOpenFiles: $(ulimit -Hn)
oomScoreAdj: 0
resolvConf: ""
volumePluginDir: /run/flex
END

daemon containerd --config containerd.toml
await ctr --namespace k8s.io images import "$WORK/pause.tar"
daemon kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip "10.200.0.$1" \
    --node-labels "topology.kubernetes.io/zone=zone-$1"
await kubectl get node "node-$1"
start_proxy "node-$1"
wait
