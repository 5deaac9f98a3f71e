#!/usr/bin/env python3
"""Builds a tarball, a Debian package, a Python wheel and an npm package around one program.

Needs Linux, Python 3.11, Cargo, binutils and dpkg-dev. Compiling the program also needs micromamba.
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

ROOT = Path(__file__).resolve().parent.parent
PACKAGING = ROOT / "packaging"
MANIFEST = tomllib.loads((ROOT / "Cargo.toml").read_text())
VERSION = MANIFEST["workspace"]["package"]["version"]
SUMMARY = MANIFEST["workspace"]["package"]["description"]

MACHINE = platform.machine()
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


def install_toolchain(prefix: Path) -> dict[str, str]:
    """Installs compilers that link against the old glibc. Returns the variables that make Cargo use them."""
    tools = prefix / f"bin/{MACHINE}-conda-linux-gnu"
    if not Path(f"{tools}-g++").exists():
        conda = MACHINE_NAMES[MACHINE]["conda"]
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
        f"CARGO_TARGET_{MACHINE.upper()}_UNKNOWN_LINUX_GNU_LINKER": f"{tools}-gcc",
        # Luau needs a newer C++ library than old distributions have.
        "CXXSTDLIB": "static:-bundle=stdc++",
    }


def compile_program() -> Path:
    target = ROOT / "target/portable"
    environment = os.environ | install_toolchain(ROOT / "target/toolchain")
    command = ["cargo", "build", "--release", "--locked", f"--target-dir={target}"]
    subprocess.check_call(command, cwd=ROOT, env=environment)
    return target / "release/nodesync"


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


def read_licenses() -> Files:
    """Our license, and those of the libraries, which ask to accompany each copy of the program."""
    tree = output("cargo", "tree", "--locked", "--edges=no-dev", "--prefix=none")
    used = {tuple(line.split()[:2]) for line in tree.splitlines()}
    target = f"--filter-platform={MACHINE}-unknown-linux-gnu"
    notices = []
    for crate in json.loads(output("cargo", "metadata", "--locked", "--format-version=1", target))["packages"]:
        if crate["source"] and (crate["name"], f"v{crate['version']}") in used:
            notices.append(f"===== {crate['name']} {crate['version']}: {crate['license']} =====\n".encode())
            for path in sorted(Path(crate["manifest_path"]).parent.rglob("*")):
                if re.search("LICEN[CS]E|COPYING|NOTICE", path.name.upper()) and path.is_file():
                    notices.append(path.read_bytes())
    return {"LICENSE": (ROOT / "LICENSE").read_bytes(), "THIRD-PARTY-LICENSES": b"\n".join(notices)}


def read_share(program: Path, licenses: Files) -> Files:
    documents = {name: (ROOT / name).read_bytes() for name in ["README.md", "CHANGELOG.md"]} | licenses
    documents |= below("docs", read_tree(ROOT / "docs")) | below("examples", read_tree(ROOT / "contrib"))
    files = below("doc/nodesync", documents)
    with tempfile.TemporaryDirectory() as folder:
        output(program, "man", folder)
        for name, page in read_tree(Path(folder)).items():
            files[f"man/man1/{name}.gz"] = gzip.compress(page, mtime=0)
    for shell, path in [
        ("bash", "bash-completion/completions/nodesync"),
        ("fish", "fish/vendor_completions.d/nodesync.fish"),
        ("zsh", "zsh/vendor-completions/_nodesync"),
    ]:
        files[path] = output(program, "completions", shell).encode()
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
    name = f"nodesync-{VERSION}-linux-{MACHINE}"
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
    architecture = MACHINE_NAMES[MACHINE]["debian"]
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
    name, tag = f"nodesync-{VERSION}", f"py3-none-{system}_{MACHINE}"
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


def build_npm(contents: Contents) -> Files:
    cpu = MACHINE_NAMES[MACHINE]["npm"]
    files = read_tree(PACKAGING / "npm") | contents.licenses | {"bin/nodesync": contents.program.read_bytes()}
    manifest = json.loads(files["package.json"]) | {"version": VERSION, "description": SUMMARY, "cpu": [cpu]}
    files["package.json"] = json.dumps(manifest, indent=2).encode()
    return {f"nodesync-{VERSION}-npm-linux-{cpu}.tgz": tar_gz(below("package", files), contents.timestamp)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, help="package this program instead of compiling one")
    parser.add_argument("--local", action="store_true", help=f"accept a program that needs more than glibc {GLIBC}")
    parser.add_argument("--out", type=Path, default=ROOT / "target/packages", help="default: target/packages")
    args = parser.parse_args()
    if platform.system() != "Linux" or MACHINE not in MACHINE_NAMES:
        sys.exit(f"packages can only be built on Linux, for {' or '.join(MACHINE_NAMES)}")
    # The folders of the Debian package keep the permissions with which they are created.
    os.umask(0o022)

    program = args.program.resolve() if args.program else compile_program()
    if output(program, "--version").split()[:2] != ["nodesync", VERSION]:
        sys.exit(f"{program} is not nodesync {VERSION}")
    if "  fixture " not in output(program, "-h"):
        sys.exit(f"{program} lacks the command `fixture`, which the test helpers need")
    needs = unportable_needs(program)
    if needs and not args.local:
        sys.exit(f"{program} is not portable: it needs {', '.join(needs)}. --local packages it for systems like this.")
    licenses = read_licenses()
    timestamp = int(os.environ.get("SOURCE_DATE_EPOCH") or program.stat().st_mtime)
    contents = Contents(program, not needs, licenses, read_share(program, licenses), timestamp)

    packages = build_tarball(contents) | build_deb(contents) | build_wheel(contents) | build_npm(contents)
    checksums = "".join(f"{hashlib.sha256(content).hexdigest()}  {name}\n" for name, content in packages.items())
    args.out.mkdir(parents=True, exist_ok=True)
    for name, content in (packages | {"SHA256SUMS": checksums.encode()}).items():
        (args.out / name).write_bytes(content)
        print(args.out / name)


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"{sys.argv[0]}: {error}")
