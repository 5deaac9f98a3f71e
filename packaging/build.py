#!/usr/bin/env python3
"""Builds a tarball, a Debian package, a Python wheel and npm packages around one program.

Needs Linux, Python 3.11, Cargo, binutils and dpkg-dev. Compiling the program also needs micromamba.
A profile-guided build also needs redis-benchmark, and rustup's llvm-tools or the path LLVM_PROFDATA.
Packages for another processor also need micromamba, Rust's target for it, and qemu-user.
"""

import argparse
import base64
import gzip
import hashlib
import io
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import tomllib
import zipfile
from dataclasses import dataclass
from pathlib import Path

import training

ROOT = Path(__file__).resolve().parent.parent
PACKAGING = ROOT / "packaging"
MANIFEST = tomllib.loads((ROOT / "Cargo.toml").read_text())
VERSION = MANIFEST["workspace"]["package"]["version"]
SUMMARY = MANIFEST["workspace"]["package"]["description"]
LICENSE = MANIFEST["workspace"]["package"]["license"]

HOST = platform.machine()
MACHINE_NAMES = {
    "x86_64": {"conda": "linux-64", "debian": "amd64", "npm": "x64"},
    "aarch64": {"conda": "linux-aarch64", "debian": "arm64", "npm": "arm64"},
}

# A portable program needs a subset of manylinux2014 (PEP 599). Rust supports no older glibc.
GLIBC = "2.17"
SYMBOL_VERSIONS_MAX = {"GLIBC": GLIBC, "GCC": "4.7.0"}
SYSTEM_LIBRARY = re.compile(r"(lib(c|m|dl|rt|util|pthread|gcc_s)|ld-linux-[\w-]+)\.so\.\d")

# The content of each file of a package, by its path.
Files = dict[str, bytes]


@dataclass
class Contents:
    """The parts that the packages share."""

    program: Path
    machine: str
    is_portable: bool
    licenses: Files
    # Manuals and completions, by their paths below a prefix such as /usr.
    share: Files
    # The time of all files, so that one program and one commit always give the same packages.
    timestamp: int


def output(*command: str | Path, cwd: Path = ROOT) -> str:
    return subprocess.check_output(command, cwd=cwd, env=os.environ | {"LC_ALL": "C"}, encoding="utf-8")


def read_tree(folder: Path) -> Files:
    paths = (path for path in folder.rglob("*") if path.is_file() and "__pycache__" not in path.parts)
    return {str(path.relative_to(folder)): path.read_bytes() for path in sorted(paths)}


def below(prefix: str, files: Files) -> Files:
    return {f"{prefix}/{name}": content for name, content in files.items()}


def mode_of(content: bytes) -> int:
    return 0o755 if content.startswith((b"\x7fELF", b"#!")) else 0o644


def rust_target(machine: str) -> str:
    return f"{machine}-unknown-linux-gnu"


def install_toolchain(machine: str) -> dict[str, str]:
    """Installs compilers that link against the old glibc. Returns the variables that make Cargo use them."""
    prefix = ROOT / ("target/toolchain" if machine == HOST else f"target/toolchain-{machine}")
    tools = prefix / f"bin/{machine}-conda-linux-gnu"
    if not Path(f"{tools}-g++").exists():
        conda = MACHINE_NAMES[machine]["conda"]
        channel = ["--override-channels", "--channel", "conda-forge"]
        packages = [f"gxx_impl_{conda}=14", f"sysroot_{conda}={GLIBC}"]
        output("micromamba", "create", "--yes", "--quiet", "--prefix", prefix, *channel, *packages)
    # With this flag, the program would look for libraries in our build folder on every machine.
    for specs in prefix.glob("lib/gcc/*/*/specs"):
        specs.write_text(re.sub(r"%\{!static:-rpath [^}]*\}", "", specs.read_text()))
    return {
        "CC": f"{tools}-gcc",
        "CXX": f"{tools}-g++",
        "AR": f"{tools}-ar",
        f"CARGO_TARGET_{machine.upper()}_UNKNOWN_LINUX_GNU_LINKER": f"{tools}-gcc",
        # Luau needs a newer C++ library than old distributions have.
        "CXXSTDLIB": "static:-bundle=stdc++",
    }


def compile_program(machine: str, profile_flag: str = "") -> Path:
    folder = ROOT / "target/portable"
    command = ["cargo", "build", "--release", "--locked", f"--target-dir={folder}"]
    # With a target, Cargo keeps the flags away from build scripts and macros.
    if machine != HOST or profile_flag:
        target = rust_target(machine)
        library = output(os.environ.get("RUSTC", "rustc"), "--print=target-libdir", f"--target={target}")
        if not Path(library.strip()).is_dir():
            sys.exit(f"Rust lacks its library for {machine}. Run: rustup target add {target}")
        command.append(f"--target={target}")
        folder /= target
    environment = os.environ | install_toolchain(machine)
    if profile_flag:
        environment["CARGO_ENCODED_RUSTFLAGS"] = "\x1f".join([*os.environ.get("RUSTFLAGS", "").split(), profile_flag])
    subprocess.check_call(command, cwd=ROOT, env=environment)
    return folder / "release/nodesync"


def compile_profile_guided() -> Path:
    """Compiles the program twice: first to count its branches under load, and then with those counts."""
    profdata, profile = training.find_profdata(), ROOT / "target/portable/nodesync.profdata"
    training.train(compile_program(HOST, "-Cprofile-generate"), profdata, profile)
    return compile_program(HOST, f"-Cprofile-use={profile}")


def launcher(program: Path, machine: str) -> list[str | Path]:
    """The command that runs the program here."""
    if machine == HOST:
        return [program]
    # The emulator needs its libraries, also for a program that was compiled elsewhere.
    install_toolchain(machine)
    return [PACKAGING / "emulate.sh", machine, program]


def unportable_needs(program: Path) -> list[str]:
    """The libraries, search paths and symbol versions of the program that an old distribution may lack."""

    def numbers(version: str) -> list[int]:
        return [int(number) for number in version.split(".")]

    headers = output("readelf", "--wide", "--dynamic", "--version-info", program)
    needs = [name for name in re.findall(r"\(NEEDED\).*\[(.*)\]", headers) if not SYSTEM_LIBRARY.fullmatch(name)]
    needs += re.findall(r"\((?:RPATH|RUNPATH)\).*\[(.*)\]", headers)
    for family, version in sorted(set(re.findall(r"Name: (GLIBC|GCC)_(\S+)", headers))):
        # A version without a number, such as GLIBC_ABI_DT_RELR, asks for a feature of a newer loader.
        if not version[0].isdigit() or numbers(version) > numbers(SYMBOL_VERSIONS_MAX[family]):
            needs.append(f"{family}_{version}")
    return needs


def read_licenses(machine: str) -> Files:
    """Our license, and those of the libraries, which ask to accompany each copy of the program."""
    tree = output("cargo", "tree", "--locked", "--edges=no-dev", "--prefix=none", f"--target={rust_target(machine)}")
    used = {tuple(line.split()[:2]) for line in tree.splitlines()}
    # Build scripts and macros have their dependencies on this machine.
    targets = [f"--filter-platform={rust_target(it)}" for it in (machine, HOST)]
    notices = []
    for crate in json.loads(output("cargo", "metadata", "--locked", "--format-version=1", *targets))["packages"]:
        if crate["source"] and (crate["name"], f"v{crate['version']}") in used:
            notices.append(f"===== {crate['name']} {crate['version']}: {crate['license']} =====\n".encode())
            for path in sorted(Path(crate["manifest_path"]).parent.rglob("*")):
                if re.search("LICEN[CS]E|COPYING|NOTICE", path.name.upper()) and path.is_file():
                    notices.append(path.read_bytes())
    return {"LICENSE": (ROOT / "LICENSE").read_bytes(), "THIRD-PARTY-LICENSES": b"\n".join(notices)}


def read_share(nodesync: list[str | Path], licenses: Files) -> Files:
    documents = {name: (ROOT / name).read_bytes() for name in ["README.md", "CHANGELOG.md"]} | licenses
    documents |= below("docs", read_tree(ROOT / "docs")) | below("examples", read_tree(ROOT / "contrib"))
    files = below("doc/nodesync", documents)
    with tempfile.TemporaryDirectory() as folder:
        output(*nodesync, "man", folder)
        for name, page in read_tree(Path(folder)).items():
            files[f"man/man1/{name}.gz"] = gzip.compress(page, mtime=0)
    for shell, path in [
        ("bash", "bash-completion/completions/nodesync"),
        ("fish", "fish/vendor_completions.d/nodesync.fish"),
        ("zsh", "zsh/vendor-completions/_nodesync"),
    ]:
        files[path] = output(*nodesync, "completions", shell).encode()
    return below("share", files)


def tar_gz(files: Files, timestamp: int) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode, entry.mtime = len(content), mode_of(content), timestamp
            archive.addfile(entry, io.BytesIO(content))
    return gzip.compress(buffer.getvalue(), compresslevel=6, mtime=0)


def build_tarball(contents: Contents) -> Files:
    name = f"nodesync-{VERSION}-linux-{contents.machine}"
    files = {"bin/nodesync": contents.program.read_bytes()} | contents.share
    # The tarball goes into /usr/local, where zsh searches another folder than in Debian's /usr.
    files["share/zsh/site-functions/_nodesync"] = files.pop("share/zsh/vendor-completions/_nodesync")
    unit = (PACKAGING / "nodesync.service").read_bytes()
    files["share/nodesync/nodesync.service"] = unit.replace(b"=/usr/bin/", b"=/usr/local/bin/")
    files["share/nodesync/nodesync.toml"] = (PACKAGING / "nodesync.toml").read_bytes()
    return {f"{name}.tar.gz": tar_gz(below(name, files), contents.timestamp)}


def debian_libraries(contents: Contents) -> str:
    # dpkg-shlibdeps would ask for the glibc of this machine, in which functions have moved between libraries.
    if contents.is_portable:
        return f"libc6 (>= {GLIBC}), libgcc-s1 | libgcc1"
    with tempfile.TemporaryDirectory() as folder:
        # It only works inside a source package, on a file of a binary package.
        Path(folder, "debian").mkdir()
        Path(folder, "debian/control").touch()
        Path(folder, "DEBIAN").mkdir()
        copy = shutil.copy(contents.program, folder)
        return output("dpkg-shlibdeps", "-O", copy, cwd=Path(folder)).strip().partition("=")[2]


def build_deb(contents: Contents) -> Files:
    architecture = MACHINE_NAMES[contents.machine]["debian"]
    files = below("usr", contents.share) | {
        "usr/bin/nodesync": contents.program.read_bytes(),
        "usr/share/doc/nodesync/copyright": contents.licenses["LICENSE"],
        "etc/nodesync/nodesync.toml": (PACKAGING / "nodesync.toml").read_bytes(),
        "lib/systemd/system/nodesync.service": (PACKAGING / "nodesync.service").read_bytes(),
    }
    metadata = read_tree(PACKAGING / "debian")
    control = metadata["control"].decode().format(
        version=VERSION,
        architecture=architecture,
        size_kb=sum(map(len, files.values())) // 1024,
        libraries=debian_libraries(contents),
        summary=SUMMARY,
    )
    files |= below("DEBIAN", metadata | {"control": control.encode()})
    with tempfile.TemporaryDirectory() as folder:
        tree, package = Path(folder, "tree"), Path(folder, f"nodesync_{VERSION}-1_{architecture}.deb")
        for name, content in files.items():
            (tree / name).parent.mkdir(parents=True, exist_ok=True)
            (tree / name).write_bytes(content)
            (tree / name).chmod(mode_of(content))
        # Ubuntu's default is zstd, which Debian reads only since release 12.
        flags = ["--root-owner-group", "-Zgzip", "-z6"]
        output("env", f"SOURCE_DATE_EPOCH={contents.timestamp}", "dpkg-deb", *flags, "--build", tree, package)
        return {package.name: package.read_bytes()}


def build_wheel(contents: Contents) -> Files:
    # The tag `linux` promises nothing about other machines, and PyPI refuses it.
    system = f"manylinux_{GLIBC.replace('.', '_')}" if contents.is_portable else "linux"
    name, tag = f"nodesync-{VERSION}", f"py3-none-{system}_{contents.machine}"
    metadata = {
        "METADATA": (PACKAGING / "python/METADATA").read_text().format(version=VERSION, summary=SUMMARY).encode(),
        "WHEEL": f"Wheel-Version: 1.0\nGenerator: nodesync\nRoot-Is-Purelib: false\nTag: {tag}\n".encode(),
        "entry_points.txt": b"[pytest11]\nnodesync = nodesync.pytest_plugin\n",
    }
    files = below("nodesync", read_tree(PACKAGING / "python/nodesync"))
    files[f"{name}.data/scripts/nodesync"] = contents.program.read_bytes()
    files |= below(f"{name}.dist-info", metadata | below("licenses", contents.licenses))
    record = ""
    for path, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
        record += f"{path},sha256={digest},{len(content)}\n"
    files[f"{name}.dist-info/RECORD"] = f"{record}{name}.dist-info/RECORD,,\n".encode()
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for path, content in files.items():
            entry = zipfile.ZipInfo(path)
            # pip only keeps the permission to execute for an entry that is marked as a regular file.
            entry.external_attr = (0o100000 | mode_of(content)) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return {f"{name}-{tag}.whl": buffer.getvalue()}


def npm_package(manifest: dict[str, object], files: Files, timestamp: int) -> Files:
    manifest = manifest | {"version": VERSION, "description": SUMMARY}
    files = files | {"package.json": json.dumps(manifest, indent=2).encode()}
    return {f"{manifest['name']}-{VERSION}.tgz": tar_gz(below("package", files), timestamp)}


def build_npm_program(contents: Contents) -> Files:
    cpu = MACHINE_NAMES[contents.machine]["npm"]
    manifest = {"name": f"nodesync-linux-{cpu}", "license": LICENSE, "os": ["linux"], "cpu": [cpu], "libc": ["glibc"]}
    files = contents.licenses | {"bin/nodesync": contents.program.read_bytes()}
    return npm_package(manifest, files, contents.timestamp)


def build_npm_helper(contents: Contents, folder: Path) -> Files:
    """The package `nodesync` for all platforms. Those with a program in the folder are its optional dependencies."""
    files = read_tree(PACKAGING / "npm") | {"LICENSE": contents.licenses["LICENSE"]}
    # npm looks for these files beside this tarball, and `npm ci` fails if one was missing. With
    # versions it would ask the registry, where the names are not ours. Publishing needs versions.
    suffix = f"-{VERSION}.tgz"
    programs = sorted(path.name for path in folder.glob(f"nodesync-linux-*{suffix}"))
    dependencies = {name.removesuffix(suffix): f"file:{name}" for name in programs}
    manifest = json.loads(files["package.json"]) | {"optionalDependencies": dependencies}
    return npm_package(manifest, files, contents.timestamp)


def list_checksums(folder: Path) -> Files:
    """Covers also the packages that an earlier run has built for another processor."""
    paths = sorted(folder.glob(f"nodesync*[-_]{VERSION}[-.]*"))
    lines = [f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in paths if path.is_file()]
    return {"SHA256SUMS": "".join(lines).encode()}


def write(files: Files, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        (folder / name).write_bytes(content)
        print(folder / name)


def read_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--machine", choices=MACHINE_NAMES, default=HOST, help="the processor; default: this one")
    source = parser.add_mutually_exclusive_group()
    source.add_argument("--program", type=Path, help="package this program instead of compiling one")
    source.add_argument("--profile-guided", action="store_true", help="optimize by a training run; compiles twice")
    parser.add_argument("--local", action="store_true", help=f"accept a program that needs more than glibc {GLIBC}")
    parser.add_argument("--out", type=Path, default=ROOT / "target/packages", help="default: target/packages")
    args = parser.parse_args()
    if platform.system() != "Linux" or HOST not in MACHINE_NAMES:
        sys.exit(f"packages can only be built on Linux, on {' or '.join(MACHINE_NAMES)}")
    if args.machine != HOST and args.local:
        parser.error("--local is for systems like this one, so it allows no other --machine")
    if args.machine != HOST and args.profile_guided:
        parser.error("--profile-guided runs the program under load, so it allows no other --machine")
    if args.machine != HOST and not shutil.which(f"qemu-{args.machine}"):
        sys.exit(f"qemu-{args.machine} is missing, under which the program writes its man pages. Install qemu-user.")
    return args


def main() -> None:
    args = read_arguments()
    # The folders of the Debian package keep the permissions with which they are created.
    os.umask(0o022)

    if args.program:
        program = args.program.resolve()
    else:
        program = compile_profile_guided() if args.profile_guided else compile_program(args.machine)
    nodesync = launcher(program, args.machine)
    if output(*nodesync, "--version").split()[:2] != ["nodesync", VERSION]:
        sys.exit(f"{program} is not nodesync {VERSION}")
    if "  fixture " not in output(*nodesync, "-h"):
        sys.exit(f"{program} lacks the command `fixture`, which the test helpers need")
    needs = unportable_needs(program)
    if needs and not args.local:
        sys.exit(f"{program} is not portable: it needs {', '.join(needs)}. --local packages it for systems like this.")
    licenses = read_licenses(args.machine)
    timestamp = int(os.environ.get("SOURCE_DATE_EPOCH") or program.stat().st_mtime)
    contents = Contents(program, args.machine, not needs, licenses, read_share(nodesync, licenses), timestamp)

    write(build_tarball(contents) | build_deb(contents) | build_wheel(contents) | build_npm_program(contents), args.out)
    write(build_npm_helper(contents, args.out), args.out)
    write(list_checksums(args.out), args.out)


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"{sys.argv[0]}: {error}")
