# shellcheck shell=bash
# What `.ci/nightly` and `.ci/release` share. Each lists its `PARTS`, and has a function `part_NAME` for each.
source .ci/environment.sh
export NIGHTLY=true

# A step that takes this long hangs, which is a find, too.
step_seconds_max=3600
finds=()

# choose_parts USAGE [PART...]: sets `parts` to these, or to all.
choose_parts() {
    parts=("${@:2}")
    ((${#parts[@]} > 0)) || parts=("${PARTS[@]}")
    for part in "${parts[@]}"; do
        if ! declare -F "part_$part" >/dev/null; then
            printf 'usage: %s\nparts: %s\n' "$1" "${PARTS[*]}" >&2
            exit 2
        fi
    done
    if [[ ${CI:-} == true ]]; then .ci/install --libraries; fi
}

# step [VARIABLE=VALUE...] COMMAND...: runs the command, and notes it if it fails.
step() {
    echo "+ $SECONDS s, $part: $*" >&2
    timeout --foreground --kill-after 60 "$step_seconds_max" env "$@" || finds+=("$part: $*")
}

# Builds target/debug/nodesync. `cargo build` would compile the libraries again, with other features.
build_program() {
    step cargo test --no-run --quiet --test tidy
}

report() {
    if ((${#finds[@]} > 0)); then
        echo "These steps have failed. Their output above has the seed or the input of each find:"
        printf '    %s\n' "${finds[@]}"
        echo "docs/internals/testing.md says where a find becomes a fixed test."
        exit 1
    fi
    echo "No find in $SECONDS s: ${parts[*]}"
}
