# Runs a command, and says how long it took.
step() {
    printf '\n==> %s\n' "$*"
    local began=$SECONDS
    "$@"
    printf '    (%d s)\n' "$((SECONDS - began))"
}

# Copies the example $1 from the checkout $root into $place, where `afterimage` links to that checkout.
copy_example() {
    tar -C "$root/examples" --exclude target --exclude Cargo.lock -c "$1" | tar -C "$place" -xm
    sed -i 's#"\.\./\.\./#"../afterimage/#' "$place/$1/Cargo.toml"
}
