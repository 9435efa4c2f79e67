# shellcheck shell=bash
# Functions for the scripts that test TLS. Sourced, not run. The script then works in the temporary directory.
# shellcheck source=tests/scripts/common.sh
source "$(dirname "$0")/common.sh"
need openssl curl

# An authority NAME has the files NAME.crt, NAME.key and NAME.crl; a certificate NAME has NAME.crt and NAME.key. Variables
# before a call set the kind of its key and its validity: kind=rsa:2048 from=20200101000000Z until=20210101000000Z.

new_key() { # file
  case ${kind:=P-256} in
    rsa:*) openssl genpkey -quiet -algorithm RSA -pkeyopt "rsa_keygen_bits:${kind#rsa:}" -out "$1" ;;
    ed25519) openssl genpkey -algorithm ed25519 -out "$1" ;;
    *) openssl genpkey -algorithm EC -pkeyopt "ec_paramgen_curve:$kind" -pkeyopt ec_param_enc:named_curve -out "$1" ;;
  esac
}
authority() { # name, [issuer], [extensions]
  local name=$1 issuer=${2:-$1}
  : >"$name.index"
  cat >"$name.cnf" <<END
[ca]
default_ca = this
[this]
database = $name.index
new_certs_dir = issued
certificate = $name.crt
private_key = $name.key
rand_serial = yes
unique_subject = no
default_md = sha256
default_days = 30
default_crl_days = 30
policy = any
crl_extensions = crl
[crl]
authorityKeyIdentifier = keyid
[any]
organizationName = optional
commonName = optional
END
  issue "$name" "/CN=$name" "$issuer" "${3-basicConstraints=critical,CA:true
keyUsage=critical,keyCertSign,cRLSign
subjectKeyIdentifier=hash}"
  revoke "$name"
}
issue() { # name, subject, issuer (the same name: self-signed), lines of extensions
  local name=$1 dates=()
  [[ -z ${from-} ]] || dates+=(-startdate "$from")
  [[ -z ${until-} ]] || dates+=(-enddate "$until")
  local kind=${kind-P-256} by=(-config "$3.cnf")
  new_key "$name.key"
  [[ $3 != "$name" ]] || by+=(-selfsign -keyfile "$name.key")
  [[ -z ${4-} ]] || by+=(-extfile "$name.ext")
  printf '%s\n' "${4-}" >"$name.ext"
  openssl req -new -key "$name.key" -subj "$2" -out "$name.csr"
  openssl ca -batch -notext "${by[@]}" "${dates[@]}" -in "$name.csr" -out "$name.crt" 2>"$name.err" ||
    die "openssl ca: $(<"$name.err")"
}
revoke() { # authority, [certificate]: writes the authority's revocation list
  [[ -z ${2-} ]] || openssl ca -config "$1.cnf" -revoke "$2.crt" 2>/dev/null
  openssl ca -config "$1.cnf" -gencrl -out "$1.crl" 2>/dev/null
}
cd "$folder"
mkdir issued
