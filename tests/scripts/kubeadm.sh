#!/usr/bin/env bash
# Runs etcd as kubeadm does: with the command line of its static pod manifest, its certificates and its probes.
#
#   kubeadm.sh ETCD [ETCDCTL]                      default: the etcdctl beside ETCD
#
# Starts the member of a first control plane node, runs the commands of kubeadm's documentation (member list, endpoint
# health, snapshot save), then joins a second node as kubeadm join does. Then tries the command line that kubeadm writes
# for etcd 3.5, whose --experimental flags etcd 3.7 refuses. The nodes have the addresses 127.0.0.2 and 127.0.0.3, available
# on Linux. Uses free ports and a temporary directory, which KEEP=1 keeps. Exit codes: 0 all as expected, 1 a failure,
# 2 usage error.

# shellcheck source=tests/scripts/tls-common.sh
source "$(dirname "$0")/tls-common.sh"
[[ $# -eq 1 || $# -eq 2 ]] || usage
cd "$OLDPWD"
etcd=$(absolute "$1")
etcdctl=$(absolute "${2:-$(dirname "$1")/etcdctl}")
cd "$folder"

free_port; client_port=$port
free_port; peer_port=$port
free_port; metrics_port=$port
free_port; second_client_port=$port
free_port; second_metrics_port=$port

# --- the certificates that kubeadm writes ------------------------------------------------------------------------------
authority etcd-ca
certificates() { # node, its address
  mkdir -p "$1/pki/etcd"
  cp etcd-ca.crt "$1/pki/etcd/ca.crt"
  for use in server peer; do
    kind=rsa:2048 issue "$1-$use" "/CN=$1" etcd-ca "keyUsage=critical,digitalSignature,keyEncipherment
extendedKeyUsage=serverAuth,clientAuth
subjectAltName=DNS:localhost,DNS:$1,IP:$2,IP:127.0.0.1,IP:::1"
    cp "$1-$use.crt" "$1/pki/etcd/$use.crt"
    cp "$1-$use.key" "$1/pki/etcd/$use.key"
  done
}
certificates node-1 127.0.0.2
certificates node-2 127.0.0.3
for name in kube-etcd-healthcheck-client kube-apiserver-etcd-client; do
  kind=rsa:2048 issue $name /CN=$name etcd-ca 'keyUsage=critical,digitalSignature,keyEncipherment
extendedKeyUsage=clientAuth'
done

# --- the member --------------------------------------------------------------------------------------------------------
run() { # node, its address, ports on 127.0.0.1 for clients and for metrics, initial cluster, further flags
  local pki=$PWD/$1/pki/etcd client=https://$2:$client_port peer=https://$2:$peer_port
  start "$1" "$etcd" \
    "--advertise-client-urls=$client" \
    "--cert-file=$pki/server.crt" \
    --client-cert-auth=true \
    "--data-dir=$PWD/$1/etcd" \
    "--initial-advertise-peer-urls=$peer" \
    "--initial-cluster=$5" \
    "--key-file=$pki/server.key" \
    "--listen-client-urls=https://127.0.0.1:$3,$client" \
    "--listen-metrics-urls=http://127.0.0.1:$4" \
    "--listen-peer-urls=$peer" \
    "--name=$1" \
    "--peer-cert-file=$pki/peer.crt" \
    --peer-client-cert-auth=true \
    "--peer-key-file=$pki/peer.key" \
    "--peer-trusted-ca-file=$pki/ca.crt" \
    --snapshot-count=10000 \
    "--trusted-ca-file=$pki/ca.crt" \
    "${@:6}"
}
now=(--feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s)
before=(--experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s)

failures=0
check() { # description, command
  if "${@:2}" >output 2>&1; then
    echo "ok      $1"
  else
    echo "FAILED  $1: $(tail -n 3 output)"
    failures=$((failures + 1))
  fi
}
probe() { curl -sSf -m 15 "http://127.0.0.1:$1"; }
ctl() { # name of a client certificate, arguments
  "$etcdctl" --endpoints "https://127.0.0.1:$client_port" --cacert node-1/pki/etcd/ca.crt --cert "$1.crt" \
    --key "$1.key" "${@:2}"
}
health=kube-etcd-healthcheck-client
first=node-1=https://127.0.0.2:$peer_port

run node-1 127.0.0.2 "$client_port" "$metrics_port" "$first" "${now[@]}"
started node-1 probe "$metrics_port/readyz"
echo 'ok      a member starts, and /readyz answers the startup probe'
check '/livez answers the liveness probe' probe "$metrics_port/livez"
check '/readyz answers the readiness probe' probe "$metrics_port/readyz"
check '/health answers the liveness probe of older versions' probe "$metrics_port/health?exclude=NOSPACE&serializable=true"
check '/health answers the startup probe of older versions' probe "$metrics_port/health?serializable=false"
check '/metrics answers' probe "$metrics_port/metrics"
check 'etcdctl member list' ctl $health member list
check 'etcdctl endpoint health with the certificate of a peer' ctl node-1-peer endpoint health --cluster
check 'the API server writes' ctl kube-apiserver-etcd-client put /registry/pods/default/a a
check 'the API server reads' ctl kube-apiserver-etcd-client get --prefix /registry/pods/
check 'etcdctl snapshot save' ctl node-1-server snapshot save snapshot.db
check 'the snapshot has content' test -s snapshot.db
check 'a client without certificate is refused' eval \
  "! '$etcdctl' --endpoints https://127.0.0.1:$client_port --cacert etcd-ca.crt --command-timeout 2s get a"

# --- a second node joins -----------------------------------------------------------------------------------------------
check 'etcdctl member add --learner' ctl $health member add node-2 --learner --peer-urls "https://127.0.0.3:$peer_port"
run node-2 127.0.0.3 "$second_client_port" "$second_metrics_port" "$first,node-2=https://127.0.0.3:$peer_port" "${now[@]}" \
  --initial-cluster-state=existing
learner=$(ctl $health member list | sed -n 's/^\([0-9a-f]*\),.*127.0.0.3.*/\1/p')
check 'etcdctl member promote' within 30 ctl $health member promote "$learner"
check 'the second member is ready' within 30 probe "$second_metrics_port/readyz"
check 'both members are healthy' ctl $health endpoint health --cluster
stop node-2
stop node-1

# --- the flags for etcd 3.5 --------------------------------------------------------------------------------------------
mkdir -p node-1/before
mv node-1/etcd node-1.log node-1/before
run node-1 127.0.0.2 "$client_port" "$metrics_port" "$first" "${before[@]}"
if [[ $("$etcd" --version) =~ Version:\ 3\.[56]\. ]]; then
  check 'the flags for etcd 3.5 start a member' within 30 probe "$metrics_port/readyz"
else
  check 'the flags for etcd 3.5 are refused, as by etcd 3.7' within 10 \
    grep -q 'flag provided but not defined: -experimental-initial-corrupt-check' node-1.log
fi
[[ $failures -eq 0 ]] || { echo "$failures failures"; exit 1; }
