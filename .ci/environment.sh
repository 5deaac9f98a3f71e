# shellcheck shell=bash
# The environment of the scripts in this folder. They read it at the root of the repository.

# What `.ci/install` has installed.
export PATH=$PWD/target/python/bin:$PWD/target/node/node_modules/.bin:$PATH:$PWD/target/validators/bin
export PATH=$PWD/target/minio-server/bin:$PWD/target/mdbook/bin:$PATH
export PATH=$PWD/target/helm/bin:$PWD/target/kubernetes/bin:$PATH:$PWD/target/linters/bin
export NODE_PATH=$PWD/target/node/node_modules${NODE_PATH:+:$NODE_PATH}

# A flag for Cargo where nothing is linked: it saves the build of Luau's C++.
# shellcheck disable=SC2034
UNLINKED=--config="target.$(rustc --print host-tuple).lua.rustc-link-lib=[]"

# Cargo locks a directory while it builds, so lints have their own, and run beside the tests.
# shellcheck disable=SC2034
LINT_DIR=target/lint
