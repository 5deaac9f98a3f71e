#!/usr/bin/env bash
# Builds the packages in target/debian with this machine's compilers, for systems like it.
# Another profile than `release` is for tests: deb.sh [PROFILE]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

profile=${1:-release}
cargo build --locked --profile "$profile"
packaging/build.py --local --program "target/$profile/nodesync" --out target/debian
