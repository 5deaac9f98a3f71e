#!/usr/bin/env bash
# Packs the last commit as a source archive, and prints its path. The root's `.crate` cannot serve as one:
# Cargo would look for the other crates of the workspace in a registry.
#
# Usage: packaging/source.sh [DIRECTORY]    default: target/source
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
out=${1:-$root/target/source}
name=nodesync-$(git -C "$root" show HEAD:Cargo.toml | sed -n 's/^version = "\(.*\)"/\1/p')

# `src/node/build.rs` reads the commit from the file in which `cargo package` notes it.
commit="{\"git\": {\"sha1\": \"$(git -C "$root" rev-parse HEAD)\"}}"
mkdir -p "$out"
git -C "$root" archive --format=tar.gz --prefix="$name/" \
    --add-virtual-file="$name/src/node/.cargo_vcs_info.json:$commit" HEAD >"$out/$name-source.tar.gz"
echo "$out/$name-source.tar.gz"
