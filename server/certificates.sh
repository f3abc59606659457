#!/bin/sh
# Makes an authority, and certificates for a client, an operator and each node, in the current
# directory: certificates.sh shop 1 2 3
# Existing files are checked and kept, so a node can be added later. To renew a certificate, remove
# its two files first.
set -eu
export LC_ALL=C
umask 077

fail() {
    printf 'certificates.sh: %s\n' "$1" >&2
    exit 2
}

case ${1-} in '' | -*) fail 'usage: certificates.sh CLUSTER [NODE_ID...]' ;; esac
cluster=$1
shift
rule="the cluster's name '$cluster' must be up to 63 of a-z, 0-9 and -, begin with a letter, and not end with -"
case $cluster in [!a-z]* | *[!a-z0-9-]* | *-) fail "$rule" ;; esac
[ ${#cluster} -le 63 ] || fail "$rule"
names='authority client operator'
for id in "$@"; do
    rule="the node ID '$id' must be a 64-bit number without leading zeros"
    case $id in '' | *[!0-9]* | 0?*) fail "$rule" ;; esac
    [ "$(printf '%s\n' "$id" 18446744073709551615 | sort -n | head -n 1)" = "$id" ] || fail "$rule"
    names="$names node-$id"
done

# X.509 allows 64 characters.
subject() { printf 'CN=%.64s' "$1.$cluster"; }

# Before anything is written.
for name in $names; do
    [ -e "$name.pem" ] || [ -e "$name.key" ] || continue
    [ -e "$name.pem" ] || fail "$name.key has no $name.pem: remove it to get a new pair"
    found=$(openssl x509 -in "$name.pem" -noout -subject -nameopt RFC2253) || fail "can't read $name.pem"
    [ "$found" = "subject=$(subject "$name")" ] ||
        fail "$name.pem is for ${found#subject=}, not for $name.$cluster: use another directory"
    openssl verify -trusted authority.pem "$name.pem" >/dev/null ||
        fail "$name.pem has expired, or authority.pem has not signed it"
done

for name in $names; do
    if [ -e "$name.pem" ]; then
        echo "kept $name.pem"
        continue
    fi
    set -- -days 825 -CA authority.pem -CAkey authority.key -addext "subjectAltName=DNS:$name.$cluster"
    case $name in
    authority) set -- -days 3650 -addext basicConstraints=critical,CA:TRUE ;;
    node-*) set -- "$@" -addext extendedKeyUsage=serverAuth,clientAuth ;;
    *) set -- "$@" -addext extendedKeyUsage=clientAuth ;;
    esac
    output=$(openssl req -x509 -config /dev/null -subj "/$(subject "$name")" -newkey ec \
        -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout "$name.key" -out "$name.pem" "$@" 2>&1) ||
        { rm -f "$name.key" "$name.pem"; fail "can't make $name.pem: $output"; }
    echo "made $name.pem"
done
