#!/usr/bin/env python3
"""Installs nomad in each way, in an empty directory outside the checkout, and runs put, get and nearby with it.

`git` and `library` compile the last commit; the others use deploy/package.sh. CARGO_TARGET_DIR is respected.
"""

import argparse
import contextlib
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from kit import ROOT, ask, say, wait

PROGRAMS = Path(__file__).with_name("installed")
HASHICORP_FILES = [
    "usr/bin/nomad",
    "etc/nomad.d/nomad.hcl",
    "etc/nomad.d/nomad.env",
    "lib/systemd/system/nomad.service",
    "usr/lib/systemd/system/nomad.service",
    "usr/share/doc/nomad/copyright",
    "usr/share/man/man1/nomad.1.gz",
    "usr/share/man/man1/nomad-status.1.gz",
    "usr/share/bash-completion/completions/nomad",
    "usr/share/zsh/vendor-completions/_nomad",
    "usr/share/fish/vendor_completions.d/nomad.fish",
]


def run(*command):
    """Runs a program in the working directory, and returns its standard output."""
    done = subprocess.run([str(part) for part in command], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))} ended with {done.returncode}:\n{done.stdout}")
    return done.stdout.strip()


def expect_output(output):
    """Each program stores a sword and, further away, a shield. It prints the first, and the ids near it."""
    if "a sword" not in output or "item:1" not in output or "item:2" in output:
        sys.exit(f"wrong output: {output!r}")


def package(options, kind):
    """Builds one package, and returns its file."""
    run(ROOT / "deploy/package.sh", *(["--binary", options.binary] if options.binary else []), "--out", kind, kind)
    [file] = Path(kind).resolve().iterdir()
    return file


@contextlib.contextmanager
def node(program, *flags):
    """Runs a node that looks for no others, and yields its address."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    ports = {f"NODE_PORTS_{name}": "0" for name in ("PEER", "STORAGE", "OVERLAY")}
    env = {**os.environ, **ports, "NODE_PORTS_REST": str(port), "BOOTSTRAP_MDNS": "false", "LOG_LEVEL": "warn"}
    with subprocess.Popen([program, "start", "--data-dir", "data", *flags], env=env) as process:
        try:
            wait("the node is ready", 60, lambda: ask(f"127.0.0.1:{port}", "/readyz")[0] == 200)
            yield f"127.0.0.1:{port}"
        finally:
            process.terminate()


def use_command_line(program, *flags):
    with node(program, *flags) as address:
        url = f"--url=http://{address}"
        run(program, "put", "item:1", "a sword", "--at=2,3", "--mode=safe", url)
        run(program, "put", "item:2", "a shield", "--at=9,9", "--mode=safe", url)
        expect_output(run(program, "get", "item:1", url) + run(program, "nearby", "2,2", "--radius=1.5", url))


def unpack_tarball(options):
    """Returns the prefix that the tarball is unpacked into."""
    prefix = Path("local").resolve()
    prefix.mkdir()
    run("tar", "-xzf", package(options, "tarball"), "-C", prefix, "--strip-components=1")
    return prefix


def check_git(options):
    run("cargo", "install", "--quiet", "--locked", *(["--debug"] if options.debug else []), "--root=.", f"--git={ROOT.as_uri()}", "nomad")
    use_command_line("bin/nomad")


def check_tarball(options):
    prefix = unpack_tarball(options)
    use_command_line(prefix / "bin/nomad-store", "--config", prefix / "share/nomad-store/config.yaml")


def unpack_beside_hashicorp(deb):
    """Unpacks a package with HashiCorp's file names, and then ours: dpkg refuses to overwrite another package's file."""
    control = Path("other/DEBIAN/control")
    for path in control, *(Path("other", name) for name in HASHICORP_FILES):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    control.write_text("Package: nomad\nVersion: 1\nArchitecture: all\nMaintainer: nobody\nDescription: file names\n")
    run("dpkg-deb", "--root-owner-group", "--build", "other", "other.deb")
    root = Path("root").resolve()
    (root / "var/lib/dpkg/updates").mkdir(parents=True)
    (root / "var/lib/dpkg/status").touch()
    for file in "other.deb", deb:
        run("dpkg", f"--root={root}", "--log=dpkg.log", "--force-not-root", "--unpack", file)


def check_deb(options):
    deb = package(options, "deb")
    unpack_beside_hashicorp(deb)
    run("dpkg-deb", "--extract", deb, "tree")
    shared = [path for path in Path("tree").rglob("*") if path.is_file() and "nomad-store" not in str(path)]
    if shared:
        sys.exit(f"another package may have {shared}")
    unit = Path("tree/usr/lib/systemd/system/nomad-store.service").read_text().splitlines()
    for line in "ExecStart=/usr/bin/nomad-store start --config /etc/nomad-store/config.yaml", "StateDirectory=nomad-store":
        if line not in unit:
            sys.exit(f"the unit lacks {line}")
    complete = "source $0; COMP_WORDS=(nomad-store put --tt); COMP_CWORD=2; $(complete -p nomad-store | grep -o '_nomad[^ ]*') nomad-store --tt put"
    if run("bash", "-c", f"{complete}; echo $COMPREPLY", "tree/usr/share/bash-completion/completions/nomad-store") != "--ttl":
        sys.exit("bash does not complete a flag of nomad-store")
    if shutil.which("lintian"):
        say(run("lintian", "--fail-on=error", deb) or "lintian has no remarks")
    use_command_line("tree/usr/bin/nomad-store", "--config", "tree/etc/nomad-store/config.yaml")


def check_wheel(options):
    run(sys.executable, "-m", "venv", "venv")
    run("venv/bin/pip", "install", "--quiet", "--disable-pip-version-check", package(options, "wheel"))
    with node(unpack_tarball(options) / "bin/nomad-store") as address:
        expect_output(run("venv/bin/python", shutil.copy(PROGRAMS / "main.py", "."), address))


def check_npm(options):
    Path("package.json").write_text("{}")
    run("npm", "install", "--silent", package(options, "npm"))
    with node(unpack_tarball(options) / "bin/nomad-store") as address:
        expect_output(run("node", shutil.copy(PROGRAMS / "main.mjs", "."), address))


def check_library(_options):
    run("cargo", "init", "--quiet", "--name=embedder", "--vcs=none")
    run("cargo", "add", "--quiet", "nomad", f"--git={ROOT.as_uri()}", "--no-default-features")
    run("cargo", "add", "--quiet", "tokio", "--features=macros,rt-multi-thread")
    shutil.copy(PROGRAMS / "main.rs", "src")
    tree = run("cargo", "tree", "--quiet", "--edges=normal,build", "--prefix=none")
    say(f"the library brings {len({tuple(line.split()[:2]) for line in tree.splitlines()}) - 1} crates")
    expect_output(run("cargo", "run", "--quiet"))


CHECKS = {"tarball": check_tarball, "deb": check_deb, "wheel": check_wheel, "npm": check_npm, "git": check_git, "library": check_library}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=os.path.abspath, help="package this binary instead of a release build")
    parser.add_argument("--debug", action="store_true", help="pass --debug to cargo install")
    parser.add_argument("ways", nargs="*", metavar="WAY", help=f"some of {', '.join(CHECKS)}; by default all")
    options = parser.parse_args()
    if unknown := set(options.ways) - set(CHECKS):
        parser.error(f"{', '.join(unknown)} is none of {', '.join(CHECKS)}")
    for way in options.ways or CHECKS:
        with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
            CHECKS[way](options)
        say(f"{way}: put, get and nearby work")


if __name__ == "__main__":
    main()
