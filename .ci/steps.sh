# shellcheck shell=bash
# The functions that `.ci/run` and `.ci/quick` share.

# Runs a command, and prints when it began and which time it took. Steps run side by side, so only
# their processor time says which of them makes the whole run long.
step() {
    echo "+ $SECONDS s: $*" >&2
    local TIMEFORMAT="- %0R s, processor %0U + %0S s: ${*//%/%%}"
    time "$@" || { echo "FAILED: $*" >&2 && exit 1; }
}

# Starts a function in the background, in a process group that ends with this script.
groups=()
start() {
    set -m
    "$1" </dev/null &
    set +m
    groups+=($!)
}
trap 'kill -- "${groups[@]/#/-}" 2>/dev/null || true' EXIT

# Waits for the function that was started last, and fails if that has failed.
finish() {
    wait "${groups[-1]}"
    unset 'groups[-1]'
}

check_format() {
    # rustfmt does not find the files that the macro `value_types!` declares.
    step cargo fmt --all --check -- src/base/values/*.rs
}

run_clippy() {
    local clippy=(cargo clippy "$UNLINKED" --target-dir "$LINT_DIR" --workspace --quiet)
    step "${clippy[@]}" --all-targets -- -D warnings
    # `--all-targets` leaves out the targets that run only on request.
    step "${clippy[@]}" --test '*' --bench '*' -- -D warnings
}
