#!/usr/bin/env bash
# The check against slower requests: counts the work of a real leader for each request, and fails if a count exceeds
# that of a fixed commit. It needs valgrind, and root or an idle machine. It takes five minutes after the builds.
#
#   benches/counts.sh [LOAD ...]     only the loads with one of these words, such as SET or script
#
# NODESYNC names a release build of this tree. BASELINE names another commit, or a program. Both programs must have
# only the feature `server`. benches/counts.py describes the measurement.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=benches/programs.sh
source "$root/benches/programs.sh"

# With the tools, rustix reads the kernel's vDSO, which valgrind has unmapped. The node would crash.
if [ -z "${NODESYNC:-}" ]; then
    target=${CARGO_TARGET_DIR:-$root/target}/counts
    cargo build --release --manifest-path "$root/Cargo.toml" --target-dir "$target" --no-default-features \
        --features server --bin nodesync
    NODESYNC=$target/release/nodesync
fi

# Beside the latest commit, small rises would add up unseen. Move this one forward only to keep a gain.
baseline=${BASELINE:-63266635}
[ -f "$baseline" ] || baseline=$(build_commit "$baseline" server)
exec python3 -B "$root/benches/counts.py" "$NODESYNC" "$baseline" "$@"
