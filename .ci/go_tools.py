#!/usr/bin/env python3
"""Unpacks Debian's Go, protoc plugins and gRPC libraries into FOLDER/go-tools, and prints the shell commands that select them.

The libraries become a module proxy on disk, so `go mod tidy` needs no network. The system's packages stay as they are.

Usage: eval "$(.ci/go_tools.py FOLDER)"
"""

import json
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

# A stable release, so it pins the versions: Go 1.24, gRPC 1.64 and protobuf 1.36.
SUITE = "trixie"
GO = "1.24"
PROGRAMS = [f"golang-{GO}-go", f"golang-{GO}-src", "protoc-gen-go", "protoc-gen-go-grpc"]
MODULES = {
    "github.com/golang/protobuf": "golang-github-golang-protobuf-1-5-dev",
    "golang.org/x/net": "golang-golang-x-net-dev",
    "golang.org/x/sys": "golang-golang-x-sys-dev",
    "golang.org/x/text": "golang-golang-x-text-dev",
    "google.golang.org/genproto": "golang-google-genproto-dev",
    "google.golang.org/grpc": "golang-google-grpc-dev",
    "google.golang.org/protobuf": "golang-google-protobuf-dev",
}
# Tests and requirements name modules that no client imports, and Debian lacks golang.org/x/sys/windows.
OMITTED = ("go.mod", "_test.go", "_windows.go")


def run(*command: str | Path, cwd: Path | None = None) -> str:
    return subprocess.run(command, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout


def download(folder: Path) -> None:
    """Uses the system's Debian mirror, with package lists of its own."""
    mirrors = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
    if not mirrors:
        sys.exit("apt knows no Debian mirror; on Debian, run `apt-get update` first")
    (folder / "lists/partial").mkdir(parents=True)
    (folder / "sources.list").write_text(f"deb [target=Packages] {mirrors[0]} {SUITE} main\n")
    settings = {
        "Dir::Etc::SourceList": folder / "sources.list",
        "Dir::Etc::SourceParts": "-",
        "Dir::State::Lists": folder / "lists",
        "Dir::State::Status": "/dev/null",
        "Dir::Cache": folder,
    }
    apt = ["apt-get", "-qq", *(f"--option={name}={value}" for name, value in settings.items())]
    run(*apt, "update")
    run(*apt, "download", *PROGRAMS, *MODULES.values(), cwd=folder)


def publish(module: str, version: str, sources: Path, proxy: Path) -> None:
    definition = f"module {module}\n\ngo {GO}\n"
    folder = proxy / module / "@v"
    folder.mkdir(parents=True)
    (folder / "list").write_text(f"{version}\n")
    (folder / f"{version}.info").write_text(json.dumps({"Version": version}))
    (folder / f"{version}.mod").write_text(definition)
    with zipfile.ZipFile(folder / f"{version}.zip", "w", strict_timestamps=False) as archive:
        archive.writestr(f"{module}@{version}/go.mod", definition)
        for file in sources.rglob("*"):
            if file.is_file() and not file.name.endswith(OMITTED):
                archive.write(file, f"{module}@{version}/{file.relative_to(sources)}")


def module_version(package: Path) -> str:
    """A snapshot, such as 0.0~git20210726, gets v0.0.0."""
    release = re.search(r"\d+\.\d+\.\d+", run("dpkg-deb", "--field", package, "Version"))
    return f"v{release[0] if release else '0.0.0'}"


def install(tools: Path) -> None:
    with tempfile.TemporaryDirectory() as name:
        downloads = Path(name)
        # apt downloads as the user _apt.
        downloads.chmod(0o777)
        download(downloads)
        packages = {file.name.partition("_")[0]: file for file in downloads.glob("*.deb")}
        for program in PROGRAMS:
            run("dpkg-deb", "--extract", packages[program], tools)
        for module, library in MODULES.items():
            run("dpkg-deb", "--extract", packages[library], downloads / library)
            sources = downloads / library / "usr/share/gocode/src" / module
            publish(module, module_version(packages[library]), sources, tools / "proxy")


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    tools = Path(sys.argv[1]).resolve() / "go-tools"
    script, stamp = Path(__file__).read_bytes(), tools / "installed-by"
    if not stamp.exists() or stamp.read_bytes() != script:
        shutil.rmtree(tools, ignore_errors=True)
        tools.mkdir(parents=True)
        install(tools)
        stamp.write_bytes(script)
    variables = {
        "GOPROXY": (tools / "proxy").as_uri(),
        # The modules differ from the published ones, so they must stay out of the user's cache.
        "GOSUMDB": "off",
        "GOMODCACHE": str(tools / "modules"),
        # Without optimization, the first build is shorter.
        "GOFLAGS": "-modcacherw '-gcflags=all=-N -l'",
        "GOCACHE": str(tools / "cache"),
        "CGO_ENABLED": "0",
    }
    for name, value in variables.items():
        print(f"export {name}={shlex.quote(value)}")
    print(f"export PATH={shlex.quote(f'{tools}/usr/lib/go-{GO}/bin:{tools}/usr/bin')}:$PATH")


if __name__ == "__main__":
    main()
