#!/usr/bin/env bash
# Shows which TLS connections a server accepts: versions, cipher suites, and server and client certificates.
#
#   tls-matrix.sh ETCD [OTHER ETCD]
#
# Each row is an openssl or curl connection with a request for /version. The table shows the outcome for detcd and,
# beside it, for the other etcd; a differing row has its reason, or the mark "differs". Also checks detcd's outcome against
# what the script expects. ROWS=revoked shows the rows with that word only. Uses a temporary directory and free loopback
# ports; KEEP=1 keeps the directory.
#
# Exit codes: 0 all as expected, 1 an unexpected outcome or difference, 2 usage error.

# shellcheck source=tests/scripts/tls-common.sh
source "$(dirname "$0")/tls-common.sh"
[[ $# -eq 1 || $# -eq 2 ]] || usage
cd "$OLDPWD"
programs=()
for program in "$@"; do
  program=$(absolute "$program")
  programs+=("$program")
done
cd "$folder"

# --- certificates ----------------------------------------------------------------------------------------------------
names='subjectAltName=DNS:localhost,IP:127.0.0.1'
client='extendedKeyUsage=clientAuth'
authority ca
server_kinds=(rsa:2048 P-256 P-384 P-521 ed25519)
for kind in "${server_kinds[@]}"; do issue "server-$kind" /CN=server ca "$names"; done
for kind in rsa:1024 rsa:2048 rsa:4096 P-256 P-384 P-521 ed25519; do issue "client-$kind" /CN=client ca "$client"; done
unset kind
issue no-purpose /CN=client ca keyUsage=digitalSignature
issue any-purpose /CN=client ca extendedKeyUsage=anyExtendedKeyUsage
issue server-only /CN=client ca extendedKeyUsage=serverAuth
issue version-1 /CN=client ca
issue revoked /CN=client ca "$client"
from=20200101000000Z until=20210101000000Z issue expired /CN=client ca "$client"
from=20900101000000Z until=20910101000000Z issue not-yet-valid /CN=client ca "$client"
issue unknown-extension /CN=client ca "$client
1.2.3.4=critical,ASN1:NULL"
revoke ca revoked
openssl crl -in ca.crl -outform DER -out revoked.crl # etcd reads no PEM here
# Several certificates in the bundle have no issuer there.
authority self-signed '' "$client"
authority trusted-itself '' 'basicConstraints=CA:true'
authority trusted-leaf '' "$client"
authority elsewhere
issue elsewhere-client /CN=client elsewhere "$client"
issue pinned /CN=client elsewhere "$client"
issue of-trusted-leaf /CN=client trusted-leaf "$client"
authority for-servers '' 'basicConstraints=CA:true
extendedKeyUsage=serverAuth'
issue of-for-servers /CN=client for-servers "$client"
issue here /CN=member ca "$names"
issue there /CN=member ca subjectAltName=IP:192.0.2.1
from=20200101000000Z until=20210101000000Z authority expired-ca
issue of-expired-ca /CN=client expired-ca "$client"
authority intermediate ca
issue below-intermediate /CN=client intermediate "$client"
authority no-authority ca 'basicConstraints=CA:false'
issue of-no-authority /CN=client no-authority "$client"
authority server-authority ca 'basicConstraints=CA:true
extendedKeyUsage=serverAuth'
issue of-server-authority /CN=client server-authority "$client"
authority names-only ca 'basicConstraints=CA:true
nameConstraints=critical,permitted;DNS:.inside.example'
issue inside /CN=client names-only "$client
subjectAltName=DNS:a.inside.example"
issue outside /CN=client names-only "$client
subjectAltName=DNS:a.outside.example"
for chain in below-intermediate:intermediate of-no-authority:no-authority of-server-authority:server-authority \
  inside:names-only outside:names-only; do
  cat "${chain%:*}.crt" "${chain#*:}.crt" >"${chain%:*}-chain.crt"
  cp "${chain%:*}.key" "${chain%:*}-chain.key"
done
cat ca.crt trusted-itself.crt trusted-leaf.crt pinned.crt expired-ca.crt for-servers.crt >bundle.crt

# --- servers ---------------------------------------------------------------------------------------------------------
declare -A at=() # name and number of the program: port
serve() { # name, name of the server certificate, other flags
  local name=$1 certificate=$2 number=0 program peer
  shift 2
  for program in "${programs[@]}"; do
    free_port; peer=${peer_scheme-http}://127.0.0.1:$port
    at[$name-peer-$number]=$port
    free_port; at[$name-$number]=$port
    member "$name-$number" "$program" "https://127.0.0.1:$port" "$peer" --data-dir "$name-$number.etcd" \
      --cert-file "$certificate.crt" --key-file "$certificate.key" "$@"
    number=$((number + 1))
  done
}
ready() { grep -q 'ready to serve client requests\|serving client traffic' "$1.log"; }
for kind in "${server_kinds[@]}"; do serve "$kind" "server-$kind"; done
serve mutual server-P-256 --client-cert-auth --trusted-ca-file bundle.crt --client-crl-file revoked.crl
peer_scheme=https serve members server-P-256 --peer-cert-file server-P-256.crt --peer-key-file server-P-256.key \
  --peer-client-cert-auth --peer-trusted-ca-file ca.crt --peer-crl-file revoked.crl
serve only-1.3 server-P-256 --tls-min-version TLS1.3
serve only-1.2 server-P-256 --tls-max-version TLS1.2
serve one-suite server-rsa:2048 --tls-max-version TLS1.2 --cipher-suites TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
for name in "${!process[@]}"; do
  started "$name" ready "$name"
done

# --- the table -------------------------------------------------------------------------------------------------------
by_openssl() { # port, arguments of s_client: prints version and suite, or the alert
  # The request waits for a late alert of TLS 1.3, which a reset connection would lose.
  { sleep 0.3; printf 'GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n'; } |
    timeout 10 openssl s_client -connect "127.0.0.1:$1" -CAfile ca.crt -verify_return_error -ign_eof -brief \
      -cipher 'DEFAULT:@SECLEVEL=0' "${@:2}" 2>&1 |
    awk '/^Ciphersuite: / { suite = $2 } /HTTP\/1.1 200/ { is_accepted = 1 }
      match($0, /alert [a-z ]+/) { alert = ": " substr($0, RSTART + 6, RLENGTH - 6) }
      END { print is_accepted ? "accepted: " suite : "refused" alert }'
}
by_curl() { # port, scheme, arguments of curl
  local found
  found=$(curl -s -m 10 --cacert ca.crt -o /dev/null -w '%{http_code} HTTP/%{http_version}' "${@:3}" \
    "$2://127.0.0.1:$1/version") || true
  case $found in 200*) echo "accepted: ${found#* }" ;; 000*) echo refused ;; *) echo "refused: ${found% *}" ;; esac
}

failures=0
row() { # accepted or refused, reason of a known difference, name of the server, description, program, arguments
  local expected=$1 reason=$2 server=$3 case=$4 ask=$5 outcome other='' note=''
  shift 5
  [[ $case == *"${ROWS-}"* ]] || return 0
  if [[ ${#programs[@]} -eq 2 ]]; then "$ask" "${at[$server-1]}" "$@" >other & fi
  outcome=$("$ask" "${at[$server-0]}" "$@") || true
  if [[ ${#programs[@]} -eq 2 ]]; then
    wait $! || true
    other=$(<other)
    if [[ ${other%%:*} != "${outcome%%:*}" ]]; then note=${reason:-differs}; fi
  fi
  [[ $outcome == "$expected"* ]] || note="not ${expected}${note:+; $note}"
  case $note in 'not '* | differs) failures=$((failures + 1)) ;; esac
  printf '%-62s %-42s %-42s %s\n' "$case" "$outcome" "$other" "$note"
}
printf '%-62s %-42s %-42s\n' case "$(basename "${programs[0]}")" "${programs[1]+other}"

for kind in "${server_kinds[@]}"; do
  row accepted '' "$kind" "server certificate $kind, TLS 1.3" by_openssl -tls1_3
  row accepted '' "$kind" "server certificate $kind, TLS 1.2" by_openssl -tls1_2
done
for kind in rsa:2048 P-256; do
  row refused '' "$kind" "server certificate $kind, TLS 1.1" by_openssl -tls1_1
  row refused '' "$kind" "server certificate $kind, TLS 1.0" by_openssl -tls1
done
row refused '' only-1.3 'minimum TLS 1.3, TLS 1.2' by_openssl -tls1_2
row accepted '' only-1.3 'minimum TLS 1.3, TLS 1.3' by_openssl -tls1_3
row refused '' only-1.2 'maximum TLS 1.2, TLS 1.3' by_openssl -tls1_3
row accepted '' only-1.2 'maximum TLS 1.2, TLS 1.2' by_openssl -tls1_2
for suite in TLS_AES_128_GCM_SHA256 TLS_AES_256_GCM_SHA384 TLS_CHACHA20_POLY1305_SHA256; do
  row accepted '' P-256 "TLS 1.3, $suite" by_openssl -tls1_3 -ciphersuites "$suite"
done
for suite in AES128-GCM-SHA256 AES256-GCM-SHA384 CHACHA20-POLY1305; do
  row accepted '' rsa:2048 "TLS 1.2, ECDHE-RSA-$suite" by_openssl -tls1_2 -cipher "ECDHE-RSA-$suite"
  row accepted '' P-256 "TLS 1.2, ECDHE-ECDSA-$suite" by_openssl -tls1_2 -cipher "ECDHE-ECDSA-$suite"
done
for suite in ECDHE-RSA-AES128-SHA ECDHE-RSA-AES256-SHA ECDHE-RSA-AES128-SHA256; do
  row refused 'detcd has no CBC' rsa:2048 "TLS 1.2, $suite" by_openssl -tls1_2 -cipher "$suite:@SECLEVEL=0"
done
for suite in ECDHE-ECDSA-AES128-SHA ECDHE-ECDSA-AES256-SHA; do
  row refused 'detcd has no CBC' P-256 "TLS 1.2, $suite" by_openssl -tls1_2 -cipher "$suite:@SECLEVEL=0"
done
for suite in AES128-GCM-SHA256 AES256-SHA DHE-RSA-AES128-GCM-SHA256; do
  row refused '' rsa:2048 "TLS 1.2, $suite" by_openssl -tls1_2 -cipher "$suite:@SECLEVEL=0"
done
row accepted '' one-suite 'one suite permitted, that one' by_openssl -cipher ECDHE-RSA-AES128-GCM-SHA256
row refused '' one-suite 'one suite permitted, another' by_openssl -cipher ECDHE-RSA-AES256-GCM-SHA384
for group in X25519 P-256 P-384; do row accepted '' P-256 "key exchange $group" by_openssl -groups "$group"; done
row refused 'detcd has no P-521 for key exchange' P-256 'key exchange P-521' by_openssl -groups P-521

with() { # accepted or refused, reason, name of the certificate, description
  local version
  for version in 1.3 1.2; do
    # The certificate is verified in the same way, the client's signature is not.
    [[ $version == 1.3 || $1 == accepted ]] || continue
    row "$1" "$2" mutual "client certificate: $4, TLS $version" by_openssl "-tls${version/./_}" \
      -cert "$3.crt" -cert_chain "$3.crt" -key "$3.key"
  done
}
row refused '' mutual 'client certificate: none, TLS 1.3' by_openssl -tls1_3
row refused '' mutual 'client certificate: none, TLS 1.2' by_openssl -tls1_2
for kind in rsa:2048 rsa:4096 P-256 P-384 P-521 ed25519; do with accepted '' "client-$kind" "valid, $kind"; done
with refused 'detcd needs 2048 bits' client-rsa:1024 'RSA with 1024 bits'
with accepted '' no-purpose 'without a purpose'
with accepted '' any-purpose 'any purpose'
with refused '' server-only 'only for servers'
with accepted '' version-1 'version 1'
with refused '' unknown-extension 'unknown critical extension'
with refused '' expired expired
with refused '' not-yet-valid 'not yet valid'
with refused '' revoked revoked
with refused '' self-signed self-signed
with accepted '' trusted-itself 'self-signed authority, trusted'
with accepted '' trusted-leaf 'self-signed, trusted'
with refused '' of-trusted-leaf 'issuer is trusted, but no authority'
with refused '' of-for-servers 'trusted authority for servers'
with accepted '' pinned 'trusted, but not its issuer'
with refused '' elsewhere-client 'other authority'
with refused '' of-expired-ca 'expired authority'
with accepted '' below-intermediate-chain 'with its intermediate'
with refused '' below-intermediate 'without its intermediate'
with refused '' of-no-authority-chain 'issuer is no authority'
with refused '' of-server-authority-chain 'issuer only for servers'
with accepted '' inside-chain 'name that its issuer may sign'
with refused '' outside-chain 'name that its issuer may not sign'

row accepted '' members-peer 'member with its address in its certificate' by_openssl -cert here.crt -key here.key
row accepted '' members-peer 'member without addresses in its certificate' by_openssl -cert no-purpose.crt -key no-purpose.key
row refused '' members-peer 'member with another address in its certificate' by_openssl -cert there.crt -key there.key
row refused '' members-peer 'member with a revoked certificate' by_openssl -cert revoked.crt -key revoked.key
row refused '' members-peer 'member without certificate' by_openssl

row accepted '' P-256 'curl, HTTP/1.1' by_curl https --http1.1
row accepted '' P-256 'curl, HTTP/2' by_curl https --http2
row accepted '' P-256 'curl without ALPN' by_curl https --no-alpn
row refused '' P-256 'curl, plain HTTP' by_curl http
row accepted '' mutual 'curl with a client certificate' by_curl https --cert client-P-256.crt --key client-P-256.key

[[ $failures -eq 0 ]] || { echo "$failures rows are not as expected"; exit 1; }
