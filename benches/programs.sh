# shellcheck shell=bash
# Builds the programs for the scripts that source this file.

# build VARIABLE ...: builds the program of each variable that is unset, and exports its path. The variables are
# NODESYNC, RIVALS_BENCH and FRONTS_BENCH.
build() {
    local -A targets=([NODESYNC]=--bin=nodesync [RIVALS_BENCH]=--bench=rivals [FRONTS_BENCH]=--bench=threads_vs_async)
    local variable built path flags=()
    for variable in "$@"; do
        [ -n "${!variable:-}" ] || flags+=("${targets[$variable]}")
    done
    ((${#flags[@]} > 0)) || return 0
    # The benches turn on more features of some dependencies. With a command for each package, Cargo would
    # therefore optimize the library twice.
    built=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." &&
        cargo build --release -p nodesync -p nodesync-benches "${flags[@]}" --message-format=json-render-diagnostics)
    for variable in "$@"; do
        path=$(sed -nE "s|.*\"executable\":\"([^\"]*/${targets[$variable]#*=}(-[0-9a-f]+)?)\".*|\1|p" <<<"$built")
        export "$variable=${!variable:-$path}"
    done
}

# build_commit COMMIT [FEATURE]: prints the path of that commit's release program, which it builds only once. With a
# feature, the program has no other.
build_commit() {
    local root commit program source status
    root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
    commit=$(git -C "$root" rev-parse --verify --short=7 "$1^{commit}") || return
    program=${CARGO_TARGET_DIR:-$root/target}/baselines/$commit${2:+-$2}
    if [ ! -x "$program" ]; then
        source=$(mktemp -d) status=0
        git -C "$root" archive "$commit" | tar -x -C "$source" &&
            CARGO_TARGET_DIR=$source/target cargo build --release --manifest-path "$source/Cargo.toml" \
                --bin nodesync ${2:+--no-default-features --features "$2"} &&
            install -D "$source/target/release/nodesync" "$program" || status=$?
        rm -rf "$source"
        ((status == 0)) || return "$status"
    fi
    echo "$program"
}
