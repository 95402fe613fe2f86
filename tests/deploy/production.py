#!/usr/bin/env python3
"""Runs the commands of docs/operation/production.md on three machines, with the package and Debian's nginx. As root.

A machine is a set of namespaces, with overlays on /etc, /usr and /var. It has no init process, so stand-ins replace systemctl and scp.
"""

import argparse
import contextlib
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NAMES = ["geo-1", "geo-2", "geo-3"]
PUBLIC_NAME = "geo.example.org"
END = "end of the block:"
BLOCK_TIMEOUT_S = 180


class Machine:
    """A shell in the namespaces of one machine. All its processes end with it."""

    def __init__(self, name, work):
        self.name = name
        self.shell = subprocess.Popen(
            ["unshare", "--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc", "bash"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd=work,
            env={"PATH": f"{work}/bin:/usr/sbin:/usr/bin:/sbin:/bin", "MACHINES": str(work), "DEBIAN_FRONTEND": "noninteractive"},
        )
        self.run(f"""
            hostname {name}
            mount -t tmpfs none /run
            mkdir {name}; mount -t tmpfs none {name}
            for dir in etc usr var; do
                mkdir -p {name}/upper/$dir {name}/work/$dir
                mount -t overlay none -o lowerdir=/$dir,upperdir=$PWD/{name}/upper/$dir,workdir=$PWD/{name}/work/$dir /$dir
            done
            rm -f /etc/nginx/sites-enabled/default
            rm -rf /var/lib/apt/lists/*
            mkdir -p /var/lib/nomad-store {name}-data; mount --bind {name}-data /var/lib/nomad-store
            echo 10.0.0.1 {PUBLIC_NAME} > /etc/hosts
            cp {PUBLIC_NAME}.crt /etc/ssl/; cp {PUBLIC_NAME}.key /etc/ssl/private/
            cat {PUBLIC_NAME}.crt >> /etc/ssl/certs/ca-certificates.crt
            ip link set lo up
            mkdir -p {name}-inbox
        """)

    def run(self, commands):
        """Runs commands, each of which must succeed, and returns their output."""
        signal.alarm(BLOCK_TIMEOUT_S)
        self.shell.stdin.write(f"set -e\n{{\n{commands}\n}} < /dev/null\necho\necho '{END}'\n")
        self.shell.stdin.flush()
        output = ""
        while (line := self.shell.stdout.readline()) != f"{END}\n":
            if not line:
                sys.exit(f"on {self.name}, this has failed:\n{commands}\n{output}")
            output += line
        return output


def stand_in_systemctl(arguments):
    """Starts a service as its unit says, without the sandbox, and waits until it serves."""
    verb, name = arguments[0], arguments[-1]
    if name == "nginx":
        subprocess.run(["nginx"], check=True, stdout=subprocess.DEVNULL)
        return
    if verb == "daemon-reload":
        return
    if name.endswith(".timer"):
        Path("/usr/lib/systemd/system", name).resolve(strict=True)
        return
    pid_file = Path(f"/run/{name}.pid")
    if verb == "stop":
        subprocess.run(["sh", "-c", "kill $0; while kill -0 $0 2>/dev/null; do sleep 0.1; done", pid_file.read_text()], check=True)
        return
    files = [Path(f"/usr/lib/systemd/system/{name}.service"), *Path(f"/etc/systemd/system/{name}.service.d").glob("*.conf")]
    credentials = Path("/run/credentials")
    credentials.mkdir(exist_ok=True)
    text = "".join(file.read_text() for file in files).replace("%d", str(credentials)).replace("%t", "/run").replace("%%", "%")

    def values(key):
        return re.findall(rf"^{key}=(.*)", text, re.MULTILINE)

    for credential, source in (value.split(":") for value in values("LoadCredential")):
        shutil.copy(source, credentials / credential)
    for directory in values("RuntimeDirectory"):
        Path("/run", directory).mkdir(mode=0o700, exist_ok=True)
    command = shlex.split(values("ExecStart")[0])
    env = dict(value.split("=", 1) for value in values("Environment")) | {"PATH": "/usr/bin:/bin"}
    if values("Type") == ["oneshot"]:
        attempts = int(values("StartLimitBurst")[0]) if values("Restart") == ["on-failure"] else 1
        for _ in range(attempts):
            if subprocess.run(command, env=env, cwd="/", check=False).returncode == 0:
                return
            Path(f"/run/{name}.failed").touch()
            time.sleep(1)
        sys.exit(f"{name} has failed {attempts} times")
    with socket_for_notifications() as notifications, Path(os.environ["MACHINES"], f"{os.uname().nodename}.log").open("a") as log:
        env["NOTIFY_SOCKET"] = notifications.getsockname()
        pid_file.write_text(str(subprocess.Popen(command, env=env, cwd="/", stdout=log, stderr=log).pid))
        while b"READY=1" not in notifications.recv(4096):
            pass


def socket_for_notifications():
    notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    notifications.bind(f"/run/notify-{os.getpid()}")
    notifications.settimeout(60)
    return notifications


def stand_in_scp(arguments):
    """Leaves a folder in the other machine's inbox, from which that machine copies it before its next block."""
    source, (host, target) = Path(arguments[-2]), arguments[-1].split(":")
    shutil.copytree(source, Path(os.environ["MACHINES"], f"{host}-inbox", target.lstrip("/"), source.name))


def prepare(work, binary):
    """Creates the package, the certificate and the stand-ins."""
    fast = {**os.environ, "DPKG_DEB_COMPRESSOR_TYPE": "none", "MAINTAINER": "nomad <nomad@example.org>"}
    subprocess.run([ROOT / "deploy/package.sh", "--binary", binary, "--out", work, "deb"], env=fast, check=True)
    request = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN={PUBLIC_NAME} -addext subjectAltName=DNS:{PUBLIC_NAME}"
    files = f"-keyout {PUBLIC_NAME}.key -out {PUBLIC_NAME}.crt"
    subprocess.run(["openssl", *request.split(), *files.split()], cwd=work, check=True, capture_output=True)
    (work / "bin").mkdir()
    for name in "systemctl", "scp":
        program = work / "bin" / name
        program.write_text(f'#!/bin/sh\nexec {sys.executable} {Path(__file__).resolve()} --stand-in {name} "$@"\n')
        program.chmod(0o755)


def connect(machines):
    """Joins the machines with a bridge in the first one."""
    first = machines[0]
    first.run("ip link add eth0 type bridge")
    for number, machine in enumerate(machines[1:], start=2):
        cable = ["ip", "link", "add", f"port{number}", "netns", str(first.shell.pid), "type", "veth", "peer", "name", "eth0", "netns", str(machine.shell.pid)]
        subprocess.run(cable, check=True)
        first.run(f"ip link set port{number} master eth0 up")
    for number, machine in enumerate(machines, start=1):
        machine.run(f"ip addr add 10.0.0.{number}/24 dev eth0; ip link set eth0 up; ip route add default dev eth0")


def expect(output, *texts):
    for text in texts:
        if text not in output:
            sys.exit(f"the output lacks {text!r}:\n{output}")


def follow_page(machines):
    """A block's first comment names its machines, and the others are parts of its output."""
    blocks = re.findall(r"^```sh\n# on (.*)\n((?:.*\n)*?)```", (ROOT / "docs/operation/production.md").read_text(), re.MULTILINE)
    if not blocks:
        sys.exit("the page has no commands")
    for place, commands in blocks:
        for machine in machines if place == "each machine" else [machines[NAMES.index(place)]]:
            machine.run(f"if [ -d {machine.name}-inbox/etc ]; then cp -rp {machine.name}-inbox/etc/* /etc/; rm -r {machine.name}-inbox/etc; fi")
            expect(machine.run(commands), *re.findall(r"^# (.*)", commands, re.MULTILINE))
        print(f"on {place}: {commands.splitlines()[0]}", flush=True)


def start_anew(machines):
    """The runbook for the wrong world, with the same world."""
    first = machines[0]
    status = first.run("nomad-store status; nomad-store snapshot > saved")
    expect(status, "writes safe")
    if "can split" in status or "warning" in status:
        sys.exit(f"the status has a remark:\n{status}")
    for commands in "systemctl stop nomad-store; nomad-store reset --yes", "systemctl start nomad-store":
        for machine in machines:
            machine.run(commands)
    expect(first.run("nomad-store init; echo objects: $(nomad-store list --prefix device: 2>/dev/null | grep -c ada)"), "the world is earth", "objects: 0")
    expect(first.run("nomad-store restore < saved; nomad-store nearby --lon -0.13 --lat 51.51"), "device:ada")
    print("the network starts anew, and takes its snapshot")


def back_up_at_boot(machines):
    """A missed backup starts while the node is not up."""
    first = machines[0]
    expect(first.run("grep ^After= /usr/lib/systemd/system/nomad-store-backup.service"), "nomad-store.service")
    snapshots = "ls -d /var/backups/nomad-store/*/[0-9]* | wc -l"
    output = first.run(f"""
        before=$({snapshots})
        systemctl stop nomad-store
        systemctl start nomad-store-backup & backup=$!
        until [ -e /run/nomad-store-backup.failed ]; do sleep 0.1; done
        systemctl start nomad-store
        wait $backup
        echo "added: $(($({snapshots}) - before))"
    """)
    expect(output, "added: 1")
    print("a backup that starts before the node is repeated")


def main():
    if sys.argv[1:2] == ["--stand-in"]:
        {"systemctl": stand_in_systemctl, "scp": stand_in_scp}[sys.argv[2]](sys.argv[3:])
        return
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath, help="the binary to package, such as target/debug/nomad")
    binary = parser.parse_args().binary
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"a block has not ended within {BLOCK_TIMEOUT_S} s"))
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        work = Path(folder)
        prepare(work, binary)
        machines = []
        for name in NAMES:
            machines.append(Machine(name, work))
            stack.callback(machines[-1].shell.wait)
            stack.callback(machines[-1].shell.kill)
        connect(machines)
        try:
            follow_page(machines)
            back_up_at_boot(machines)
            start_anew(machines)
        except SystemExit:
            for log in sorted(work.glob("*.log")):
                print(log.name, *log.read_text().splitlines()[-15:], sep="\n", file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
