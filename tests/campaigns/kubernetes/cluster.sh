#!/bin/bash
# Runs a command inside a real one-node, dual-stack Kubernetes, with KUBECONFIG set. Needs root.
# usage: cluster.sh DIRECTORY COMMAND...    DIRECTORY holds the images as images/*.tar, and gets all state and logs.
#
# Everything runs in new network, mount and PID namespaces without a route out, and ends with the command. It creates no
# cgroup, so resource limits are not enforced, and it changes no machine-wide sysctl.
set -euo pipefail
if [ "${1:-}" != --inside ]; then
    exec setpriv --pdeathsig KILL unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc \
        "$0" --inside "$@"
fi
[ $$ = 1 ] # the first process of the new namespaces
state=$(realpath "$2")
shift 2
pushd "$state" >/dev/null
mkdir cni log sysctl kubelet

for each in /run /var/lib /var/log; do mount -t tmpfs tmpfs $each; done
for each in $(findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET); do mount -o remount,bind,ro "$each"; done
# The kubelet would write these machine-wide settings. Give it private files instead.
for each in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    name=${each%=*}
    echo "${each#*=}" >"sysctl/${name##*/}"
    mount --bind "sysctl/${name##*/}" "/proc/sys/$name"
done
mount --make-rshared /

hostname localhost
ip link set lo up
ip link add node type veth peer name nowhere
ip addr add 10.77.0.1/24 dev node
ip addr add fd77::1/64 dev node nodad
ip link set node up
ip link set nowhere up
ip route add 10.77.2.0/24 dev node # the Service ranges
ip route add fd77:2::/112 dev node
echo 1 >/proc/sys/net/ipv4/ip_forward
echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad

start() { "$@" >"log/$1" 2>&1 & }

token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens
openssl genrsa -out sa.key 2048 2>/dev/null
export KUBECONFIG=$state/kubeconfig KUBECACHEDIR=$state/cache
(umask 077 && cat >kubeconfig) <<END
---
{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
 clusters: [{name: c, cluster: {server: "https://127.0.0.1:6443", certificate-authority: $state/certs/apiserver.crt}}],
 users: [{name: u, user: {token: "$token"}}]}
END
start etcd --data-dir etcd --unsafe-no-fsync --listen-client-urls http://127.0.0.1:2379 \
    --advertise-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 10.77.0.1 \
    --endpoint-reconciler-type none --cert-dir certs --token-auth-file tokens --authorization-mode RBAC \
    --service-cluster-ip-range 10.77.2.0/24,fd77:2::/112 --service-account-issuer test \
    --service-account-key-file sa.key --service-account-signing-key-file sa.key \
    --kubelet-preferred-address-types Hostname

printf '#!/bin/sh\nexec %s --rootless=true "$@"\n' "$(command -v runc)" >runc # tolerates read-only cgroups
chmod +x runc
cat >cni/10-pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": {"type": "host-local",
 "ranges": [[{"subnet": "10.77.1.0/24"}], [{"subnet": "fd77:1::/64"}]],
 "routes": [{"dst": "10.77.0.0/16"}, {"dst": "fd77::/16"}]}}]}
END
cat >containerd.toml <<END
version = 2
root = "$state/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_cgroup = true
disable_apparmor = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$state/cni" }
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = { BinaryName = "$state/runc" }
END
start containerd --config containerd.toml

wait_for() {
    local deadline=$((SECONDS + 300))
    until "$@" >/dev/null 2>&1; do
        if ((SECONDS > deadline)); then
            tail -n 5 log/* >&2
            echo "cluster.sh: Kubernetes did not start: this command fails: $*" >&2
            exit 1
        fi
        sleep 1
    done
}
wait_for ctr version
for each in images/*.tar; do ctr --namespace k8s.io images import "$each" >/dev/null; done
wait_for kubectl get --raw /readyz

# syncFrequency shortens the wait for changed Secrets and ConfigMaps, which is over a minute by default.
cat >kubelet.yaml <<END
---
{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, address: 127.0.0.1,
 authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}, authorization: {mode: AlwaysAllow},
 containerRuntimeEndpoint: "unix:///run/containerd/containerd.sock", failCgroupV1: false, failSwapOn: false,
 cgroupsPerQOS: false, enforceNodeAllocatable: [], oomScoreAdj: 0, makeIPTablesUtilChains: false,
 localStorageCapacityIsolation: false, evictionHard: {memory.available: "0%"}, imageGCHighThresholdPercent: 100,
 clusterDNS: [10.77.0.1], clusterDomain: cluster.local, resolvConf: "", syncFrequency: 10s}
END
# Many clusters cache names for 30 s, so peers keep resolving the old address of a restarted pod.
cat >Corefile <<END
.:53 {
    bind 10.77.0.1
    kubernetes cluster.local in-addr.arpa {
        kubeconfig $state/kubeconfig
        ttl 30
    }
    cache 30
}
END
start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 \
    --service-account-private-key-file sa.key --root-ca-file certs/apiserver.crt --flex-volume-plugin-dir flex \
    --pvclaimbinder-sync-period 3s --namespace-sync-period 10s --node-monitor-grace-period 5m
start kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
start kubelet --kubeconfig kubeconfig --config kubelet.yaml --root-dir "$state/kubelet" --cert-dir certs \
    --node-ip 10.77.0.1,fd77::1 --volume-plugin-dir "$state/flex"
start kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --conntrack-max-per-core 0 --oom-score-adj 0 \
    --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 --healthz-bind-address 127.0.0.1:10256
start coredns -conf Corefile

# A claim binds one of these volumes, and none is used twice. lost+found makes them look like new file systems.
for n in $(seq 200); do
    mkdir -p "volumes/$n/lost+found"
    cat <<END
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: v$n}, spec: {capacity: {storage: 100Gi},
 accessModes: [ReadWriteOnce], local: {path: "$state/volumes/$n"},
 nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}
END
done | kubectl create -f - >/dev/null
wait_for kubectl wait node/localhost --for=condition=Ready

popd >/dev/null
DRILL_DIRECTORY=$state "$@"
