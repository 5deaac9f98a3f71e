#!/usr/bin/env bash
# Installs each package outside the checkout, and runs a failover with it. Needs `.ci/install`.
#
# Usage: test_packages.sh local PROGRAM    the four packages around a ready program
#        test_packages.sh portable         those of a release, also on an old glibc; needs root
#        test_packages.sh git | source | crate [FLAG...]
#                                          `cargo install` of the last commit, of its source archive, or of
#                                          the packaged crates, with these flags
set -euo pipefail
[[ ${1:-} != local ]] || program=$(realpath "${2:?name a program}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source .ci/environment.sh
root=$PWD
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# failover PROGRAM: the write of a script survives the leader.
failover() {
    local state port fixture
    coproc "$1" fixture --nodes 3
    fixture=$!
    read -r state <&"${COPROC[0]}"
    port=$(sed -E 's/.*"ports":\[([0-9]+).*/\1/' <<<"$state")
    "$1" cli --node "$port" eval 'return redis.call("set", KEYS[1], "paid")' 1 order >/dev/null
    echo "kill leader" >&"${COPROC[1]}"
    read -r state <&"${COPROC[0]}"
    [[ $state =~ \"running\":\[[0-9]+,[0-9]+\] ]] || fail "$1: $state"
    [[ $("$1" cli --node "$port" get order) == paid ]] || fail "$1 has lost a write"
    echo stop >&"${COPROC[1]}"
    wait "$fixture"
    echo "ok       failover with $1"
}

# Each assertion of Luau holds the path of its source file.
check_luau_is_optimized() {
    if grep -qF /src/lvmexecute.cpp "$1"; then fail "$1 has Luau's assertions"; fi
}

# guide LANGUAGE: prints the examples of the manual in this language.
guide() {
    sed -n "/^\`\`\`$1\$/,/^\`\`\`\$/{/^\`\`\`/!p}" "$root/docs/guides/testing-applications.md" | grep .
}

test_packages() {
    (cd packages && sha256sum --check --quiet SHA256SUMS)
    mkdir tarball
    tar --extract --file packages/*.tar.gz --directory tarball --strip-components 1
    grep -q '^ExecStart=/usr/local/bin/nodesync ' tarball/share/nodesync/nodesync.service ||
        fail "the tarball's unit starts another program"
    dpkg-deb --extract packages/*.deb deb
    for prefix in tarball deb/usr; do
        diff --recursive "$root/docs" "$prefix/share/doc/nodesync/docs"
    done
    python3 -m venv --without-pip venv
    pip --python venv/bin/python install --quiet --disable-pip-version-check --no-index packages/*.whl
    npm install --prefix . --offline --silent --no-audit --no-fund --cache npm-cache ./packages/*.tgz
    for folder in tarball/bin deb/usr/bin venv/bin node_modules/.bin; do
        failover "$folder/nodesync"
    done

    cp "$root"/tests/packages/*.{py,mjs} .
    guide python >test_guide.py
    guide js >guide.test.mjs
    # pytest and the clients come from `.ci/install`.
    ln -s "$root"/target/node/node_modules/{ioredis,@types} node_modules/
    PYTHONPATH=$(python3 -c 'import site; print(site.getsitepackages()[0])') \
        venv/bin/python -m pytest --quiet test_*.py
    node --test --test-reporter spec ./*.test.mjs
    mypy --strict --no-error-summary --python-executable venv/bin/python \
        -c 'import nodesync; port: int = nodesync.Cluster(3).kill_leader()'
    tsc --noEmit --strict --allowJs --checkJs --skipLibCheck --module nodenext --types node guide.test.mjs
}

# test_cargo_install ARGUMENT...: outside of the checkout, Cargo reads at most the configuration of an archive.
test_cargo_install() {
    # No earlier build is reused: an archive's files have fixed times, so it would look fresh.
    env -u LUAU_CXXFLAGS cargo install --quiet --locked --target-dir built --root installed "$@"
    check_luau_is_optimized installed/bin/nodesync
    failover installed/bin/nodesync
}

case ${1:-} in
    local)
        "$root/packaging/build.py" --local --program "$program" --out packages >/dev/null
        test_packages
        ;;
    portable)
        "$root/packaging/build.py" --out packages >/dev/null
        test_packages
        check_luau_is_optimized tarball/bin/nodesync
        # PyPA's own tool must agree with the wheel's tag.
        auditwheel show packages/*.whl | tr '\n' ' ' | grep 'platform  *tag: *"manylinux_2_17_'
        # The toolchain has the real glibc 2.17. Its loader must be the program's interpreter: called
        # as a command, it runs the constructors of C++ twice, and Luau then hangs.
        old=$(echo "$root"/target/toolchain/*-conda-linux-gnu/sysroot/lib64)
        patchelf --set-interpreter "$old/ld-2.17.so" --force-rpath \
            --set-rpath "$old:$root/target/toolchain/lib" --output old-glibc tarball/bin/nodesync
        failover ./old-glibc
        "$root/packaging/test_deb.sh" "$scratch"/packages/*.deb
        ;;
    git) test_cargo_install --git "file://$root" nodesync "${@:2}" ;;
    source)
        tar --extract --file "$("$root/packaging/source.sh" .)"
        test_cargo_install --path nodesync-*/ "${@:2}"
        [[ $(installed/bin/nodesync --version) == *"($(git -C "$root" rev-parse --short=12 HEAD))" ]] ||
            fail "the program does not name its commit"
        ;;
    crate)
        cargo package --quiet --locked --no-verify --allow-dirty --manifest-path "$root/Cargo.toml" \
            --target-dir .
        for crate in package/*.crate; do tar --extract --file "$crate"; done
        # The names of the members are not ours in any registry, so Cargo must not look there.
        patches=(--offline)
        for member in nodesync-[a-z]*; do
            patches+=(--config "patch.crates-io.${member%-*}.path='$scratch/$member'")
        done
        test_cargo_install --path nodesync-[0-9]* "${patches[@]}" "${@:2}"
        ;;
    *) fail "usage: test_packages.sh local PROGRAM | portable | git | source | crate" ;;
esac
