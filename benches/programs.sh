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
