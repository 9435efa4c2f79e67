#!/usr/bin/env bash
# Rotates all certificates of a running cluster, and shows that no client notices.
#
#   rotate.sh ETCD [ETCDCTL]                       default: the etcdctl beside ETCD
#
# Three members use mutual TLS for clients and peers. Under load the script replaces their certificates, then the
# CA (first both CAs, then new certificates, then the new CA alone), then the CRLs, and finally
# offers broken files. Member m1 gets its files as from a Kubernetes secret: a symlink to their directory is replaced.
# The files of m2 and m3 are overwritten, and m3 gets SIGHUP.
#
# The load: new etcdctl and curl connections, one curl connection to each member, and one watch that must receive
# every put. Uses free loopback ports and a temporary directory, which KEEP=1 keeps. Exit codes: 0 all as expected, 1 a
# failed request or check, 2 usage error.

# shellcheck source=tests/scripts/tls-common.sh
source "$(dirname "$0")/tls-common.sh"
[[ $# -eq 1 || $# -eq 2 ]] || usage
cd "$OLDPWD"
etcd=$(absolute "$1")
etcdctl=$(absolute "${2:-$(dirname "$1")/etcdctl}")
cd "$folder"

# --- files -----------------------------------------------------------------------------------------------------------
files=(ca.crt tls.crt tls.key revoked.crl)
member_names='subjectAltName=DNS:localhost,IP:127.0.0.1
extendedKeyUsage=serverAuth,clientAuth'
set_of() { # name of the set, certificate, revocation list, authorities: the four files of a member or client
  mkdir "$1"
  cp "$2.crt" "$1/tls.crt"
  cp "$2.key" "$1/tls.key"
  cp "$3.crl" "$1/revoked.crl"
  cat "${@:4}" >"$1/ca.crt"
}
link() { ln -s "$1" "$2.new" && mv -T "$2.new" "$2"; } # replaces a symbolic link in one step
deploy() { # set
  cp -r "$1" "m1/..$1"
  link "..$1" m1/..data
  for file in "${files[@]}"; do
    cat "$1/$file" >"m2/$file"
    cat "$1/$file" >"m3/$file"
  done
  [[ -z ${process[m3]-} ]] || kill -HUP "${process[m3]}"
}

authority old
authority new
for name in member-1 member-2; do issue $name /CN=member old "$member_names"; done
issue member-3 /CN=member new "$member_names"
for name in client-1 client-2; do issue $name /CN=client old extendedKeyUsage=clientAuth; done
for name in client-3 stolen; do issue $name /CN=client new extendedKeyUsage=clientAuth; done

set_of first member-1 old old.crt
set_of second member-2 old old.crt
set_of both-authorities member-2 old old.crt new.crt
set_of third member-3 old old.crt new.crt
set_of new-authority member-3 new new.crt
revoke new stolen
set_of revocation member-3 new new.crt
set_of first-client client-1 old old.crt
set_of second-client client-2 old old.crt new.crt
set_of third-client client-3 old new.crt
mkdir m1 m2 m3
for file in "${files[@]}"; do ln -s "..data/$file" "m1/$file"; done
deploy first
link first-client client

# --- the cluster -----------------------------------------------------------------------------------------------------
declare -A client=() peer=()
cluster=
for name in m1 m2 m3; do
  free_port; client[$name]=https://127.0.0.1:$port
  free_port; peer[$name]=https://127.0.0.1:$port
  cluster+=,$name=${peer[$name]}
done
run() { # name of the member
  member "$1" "$etcd" "${client[$1]}" "${peer[$1]}" --name "$1" --data-dir "$1.etcd" \
    --initial-cluster "${cluster#,}" \
    --cert-file "$1/tls.crt" --key-file "$1/tls.key" --client-cert-auth --trusted-ca-file "$1/ca.crt" \
    --client-crl-file "$1/revoked.crl" \
    --peer-cert-file "$1/tls.crt" --peer-key-file "$1/tls.key" --peer-client-cert-auth \
    --peer-trusted-ca-file "$1/ca.crt" --peer-crl-file "$1/revoked.crl"
}
as() { # certificate, authorities, arguments of curl
  curl -sf --http1.1 -m 5 --cert "$1.crt" --key "$1.key" --cacert "$2" "${@:3}"
}
for name in m1 m2 m3; do run $name; done
for name in m1 m2 m3; do started $name as client-1 old.crt "${client[$name]}/health"; done

# --- the load --------------------------------------------------------------------------------------------------------
# Each worker appends a line per request to NAME.requests: "ok", or the error.
request() { # worker, command
  local error
  if error=$("${@:2}" 2>&1 >/dev/null); then echo ok; else echo "$(date +%T) $error: ${*:2}"; fi >>"$1.requests"
}
by_etcdctl() {
  local files number=0 name
  while [[ ! -e stop ]]; do
    for name in m1 m2 m3; do
      files=$(readlink client)
      ctl=("$etcdctl" --endpoints "${client[$name]}" --cert "$files/tls.crt" --key "$files/tls.key" --cacert "$files/ca.crt")
      request etcdctl "${ctl[@]}" put "load/etcdctl" $((number += 1))
      request etcdctl "${ctl[@]}" get "load/etcdctl"
    done
  done
}
by_curl() {
  local files name
  while [[ ! -e stop ]]; do
    for name in m1 m2 m3; do
      files=$(readlink client)
      request curl curl -sSf -m 10 --cert "$files/tls.crt" --key "$files/tls.key" --cacert "$files/ca.crt" \
        -d "{\"key\":\"$(printf load/curl | base64)\"}" "${client[$name]}/v3/kv/put"
      sleep 0.1
    done
  done
}
on_one_connection() { # name of the member; curl prints the status and the number of new connections per request
  start "connection-$1" curl -s --rate 20/s --cert first-client/tls.crt --key first-client/tls.key \
    --cacert first-client/ca.crt -d "{\"key\":\"$(printf 'load/%s' "$1" | base64)\"}" -o /dev/null \
    -w '%{stderr}%{http_code} %{num_connects}\n' "${client[$1]}/v3/kv/put?[1-100000]"
}
start watch "$etcdctl" --endpoints "${client[m1]}" --cert first-client/tls.crt --key first-client/tls.key \
  --cacert first-client/ca.crt watch --prefix load/
sleep 1
revision=$(as client-1 old.crt -d '{"key":"AA=="}' "${client[m1]}/v3/kv/range" | sed 's/.*"revision":"\([0-9]*\)".*/\1/')
start by-etcdctl by_etcdctl
start by-curl by_curl
for name in m1 m2 m3; do on_one_connection $name; done

# --- the steps -------------------------------------------------------------------------------------------------------
failures=0
check() { # description, command that succeeds within 20 seconds
  if within 20 "${@:2}"; then echo "ok      $1"; else echo "FAILED  $1"; failures=$((failures + 1)); fi
}
all_ports() { # command that gets a URL as its last argument
  local url
  for url in "${client[@]}" "${peer[@]}"; do "$@" "$url/version" || return 1; done
}
accept() { all_ports as "$1" "$2"; }
refuse() { all_ports is_refused "$1" "$2"; }
is_refused() { ! as "$@"; }
show() { all_ports shows "$1" "$2" "$3"; } # certificate of the server, certificate and authorities of the client
shows() {
  local address=${4#https://}
  openssl s_client -connect "${address%/version}" -cert "$2.crt" -key "$2.key" -CAfile "$3" </dev/null 2>/dev/null |
    openssl x509 -noout -serial | cmp -s - <(openssl x509 -noout -serial -in "$1.crt")
}

deploy second
check 'all members show new certificates' show member-2 client-1 old.crt
deploy both-authorities
link second-client client
check 'all members accept certificates of both authorities' accept client-3 old.crt
accept client-2 old.crt >/dev/null || check 'all members accept certificates of the old authority' false
deploy third
check 'all members show certificates of the new authority' show member-3 client-1 new.crt
link third-client client
# A worker may still be in a request with the certificate before.
sleep 2
deploy new-authority
check 'all members refuse certificates of the old authority' refuse client-2 new.crt
check 'all members accept certificates of the new authority' accept stolen new.crt
resume() { # option for the session's file: a request with the certificate "stolen"
  { sleep 0.3; printf 'GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n'; } |
    timeout 10 openssl s_client -connect "${client[m2]#https://}" -cert stolen.crt -key stolen.key -CAfile new.crt \
      -ign_eof "$@" 2>/dev/null | grep -q 'HTTP/1.1 200'
}
resume -sess_out session || check 'a session starts' false
deploy revocation
check 'all members refuse the revoked certificate' refuse stolen new.crt
check 'a session of the revoked certificate does not resume' eval '! resume -sess_in session'
check 'all members accept the other certificates' accept client-3 new.crt

kept() { [[ $(grep -c 'failed to reload .* keeping the old' m2.log) -ge $1 ]]; }
for file in tls.crt ca.crt revoked.crl; do
  before=$(grep -c 'failed to reload' m2.log || true)
  echo nonsense >"m2/$file"
  check "the log names a broken $file" kept $((before + 2))
  accept client-3 new.crt >/dev/null || check "the old $file stays in use" false
  cat "revocation/$file" >"m2/$file"
done
check 'SIGHUP arrived' grep -q 'received signal hangup' m3.log

# --- the result ------------------------------------------------------------------------------------------------------
touch stop
wait "${process[by-etcdctl]}" "${process[by-curl]}"
for name in m1 m2 m3; do
  runs "connection-$name" || check "the connection to $name lives until the end" false
  stop "connection-$name"
  read -r count failed connections < <(awk '$1 != 200 { failed++ } { connections += $2 }
    END { print NR, failed + 0, connections + 0 }' "connection-$name.log")
  [[ $failed -eq 0 && $connections -eq 1 ]] || failures=$((failures + 1))
  echo "one connection to $name: $count requests, $failed failed, $connections connections"
done
for worker in etcdctl curl; do
  failed=$(grep -vc '^ok$' "$worker.requests" || true)
  echo "new connections of $worker: $(wc -l <"$worker.requests") requests, $failed failed"
  grep -v '^ok$' "$worker.requests" | head -n 3 | cut -c 1-400 || true
  [[ $failed -eq 0 ]] || failures=$((failures + 1))
done
last=$(as client-3 new.crt -d '{"key":"AA=="}' "${client[m1]}/v3/kv/range" | sed 's/.*"revision":"\([0-9]*\)".*/\1/')
check "the watch receives all $((last - revision)) puts" eval "[[ \$(grep -c '^PUT' watch.log) -eq $((last - revision)) ]]"
stop m3
run m3
check 'a restarted member finds the others' as client-3 new.crt "${client[m3]}/health"
[[ $failures -eq 0 ]] || { echo "$failures failures"; exit 1; }
