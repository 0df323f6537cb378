#!/usr/bin/env bash
# The first process of the outer box: the network, the control plane, DNS, and the boxes of the nodes.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=tests/kubernetes/cluster/box.sh
. "$here/box.sh"

address=10.200.0.254
furnish_box control
cd "$WORK"
ip link add switch address 02:00:00:00:00:fe type bridge
join_network switch 254
# This box's kube-proxy must not rewrite packets that only pass the switch. The setting belongs to this namespace.
[ ! -d /proc/sys/net/bridge ] || echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables
replace_file /etc/resolv.conf "nameserver $address"
replace_file /etc/hosts $'127.0.0.1 localhost control\n10.201.0.100 kafka.outside.test'

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=kubernetes \
    -addext "subjectAltName=IP:$address" -keyout api.key -out api.crt
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens.csv
install --mode=600 /dev/stdin "$KUBECONFIG" <<END
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://$address:6443", certificate-authority: api.crt}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
current-context: test
END

daemon etcd --data-dir /run/etcd
daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$address" \
    --service-cluster-ip-range "$services" --tls-cert-file api.crt --tls-private-key-file api.key \
    --token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer "https://$address:6443" \
    --service-account-key-file api.crt --service-account-signing-key-file api.key \
    --kubelet-preferred-address-types InternalIP \
    --feature-gates PodTopologyLabelsAdmission=true,SizeBasedListCostEstimate=false
await kubectl get --raw /readyz
daemon kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
    --service-account-private-key-file api.key --root-ca-file api.crt --flex-volume-plugin-dir /run/flex
daemon kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0

# Without the cache, the old address of a restarted pod would be forgotten at once.
cat >Corefile <<END
. {
    kubernetes cluster.local {
        kubeconfig "$KUBECONFIG" test
        ttl 30
    }
    cache 30
}
END
daemon coredns -conf Corefile

for node in "${nodes[@]}"; do
    exec_in_box "node-$node" "$here/node.sh" "$node" >"logs/node-$node.log" 2>&1 &
    await test -d "node-$node"
    ip link add "node-$node" type veth peer name eth0 netns $!
    ip link set "node-$node" master switch up
    echo $! >"node-$node/pid"
done

# A client outside of Kubernetes. It reaches no pod and no Service, only a load balancer that node 1 serves.
ip netns add outside
ip link add outside type veth peer name eth0 netns outside
ip link set outside master switch up
ip -netns outside address add 10.200.0.100/24 dev eth0
ip -netns outside link set eth0 up
ip -netns outside route add 10.201.0.100 via 10.200.0.1

await kubectl wait --for condition=Ready "${nodes[@]/#/node/node-}"
# For the clients in this box. The proxy needs the name of a node.
start_proxy node-1
touch ready
wait
