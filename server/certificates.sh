#!/bin/sh
# Makes an authority, a client's certificate and one for each node, in the current directory.
# Existing files are kept, so a node can be added later: certificates.sh shop 1 2 3
set -eu
cluster=${1:?usage: certificates.sh CLUSTER [NODE_ID...]}
shift
umask 077

# Takes the name of the two files, then further options of `openssl req`.
certificate() {
    name=$1
    shift
    [ -e "$name.pem" ] || openssl req -x509 -config /dev/null -subj "/CN=$name.$cluster" -days 825 \
        -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout "$name.key" -out "$name.pem" "$@"
}

certificate authority -addext basicConstraints=critical,CA:TRUE
certificate client -CA authority.pem -CAkey authority.key -addext extendedKeyUsage=clientAuth
for id in "$@"; do
    certificate "node-$id" -CA authority.pem -CAkey authority.key \
        -addext extendedKeyUsage=serverAuth,clientAuth -addext "subjectAltName=DNS:node-$id.$cluster"
done
