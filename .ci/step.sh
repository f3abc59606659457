# Runs a command, and says how long it took.
step() {
    printf '\n==> %s\n' "$*"
    local began=$SECONDS
    "$@"
    printf '    (%d s)\n' "$((SECONDS - began))"
}
