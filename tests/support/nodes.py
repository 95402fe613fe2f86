"""Nodes as processes on one machine, for scripts that need more of them, or more time, than the tests of `cargo test` have.

A script makes a class of a `Network` with a method for each of its steps, and hands it to `main`. Whatever breaks a promise calls `check`,
which ends the run with an error. The logs of the nodes stay in the directory that is printed first if that happens.
"""

import argparse
import http.client
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor

# Not done now: try again.
BUSY = (0, 429, 503, 504)
# How long a client goes on trying.
PATIENCE = 120


def free_port():
    with socket.socket() as one:
        one.bind(("127.0.0.1", 0))
        return one.getsockname()[1]


class Node:
    """One process, and a client of it for each thread."""

    def __init__(self, number, directory, binary, known, flags, env):
        self.number, self.rest, self.overlay = number, free_port(), free_port()
        self.local, self.was_ready = threading.local(), False
        self.env = dict(
            os.environ,
            NODE_PORTS_REST=str(self.rest), NODE_PORTS_OVERLAY=str(self.overlay),
            NODE_PORTS_PEER=str(free_port()), NODE_PORTS_STORAGE=str(free_port()),
            NODE_LISTEN="127.0.0.1", BOOTSTRAP_MDNS="false", BOOTSTRAP_DISCOVERYWINDOW="1s", LOG_FORMAT="json",
            **{name: str(value) for name, value in env.items()},
        )
        self.command = [os.path.abspath(binary), "start", "--data-dir", f"{directory}/{number}", *flags]
        for other in known:
            self.command += ["--bootstrap", f"127.0.0.1:{other.overlay}"]
        self.log = f"{directory}/{number}.log"
        self.start()

    def start(self):
        self.was_killed = False
        with open(self.log, "ab") as log:
            # Where there is no configuration file: what counts is said here.
            where = os.path.dirname(self.log)
            self.process = subprocess.Popen(self.command, env=self.env, cwd=where, stdout=log, stderr=log)

    def is_running(self):
        return not self.was_killed and self.process.poll() is None

    def kill(self):
        """Ends it in the middle of whatever it does."""
        # First: whoever asks it at this moment is to know why there is no answer.
        self.was_killed = True
        self.process.kill()
        self.process.wait()

    def ask(self, method, path, body=None, headers=None):
        """Returns status, headers and body; status 0 = no answer."""
        old = getattr(self.local, "link", None)
        try:
            try:
                return self.ask_over(old or self.new_link(), method, path, body, headers)
            except ConnectionError:
                # The node closes a link that was idle for long: what only reads is asked again over a new one.
                if old is None or method != "GET":
                    raise
                return self.ask_over(self.new_link(), method, path, body, headers)
        except (OSError, http.client.HTTPException):
            self.local.link = None
            return 0, {}, b""

    def new_link(self):
        self.local.link = http.client.HTTPConnection("127.0.0.1", self.rest, timeout=15)
        return self.local.link

    def ask_over(self, link, method, path, body, headers):
        link.request(method, path, body, headers or {})
        answer = link.getresponse()
        return answer.status, {k.lower(): v for k, v in answer.getheaders()}, answer.read()

    def object(self, method, name, body=None, mode="safe", **headers):
        headers = {key.replace("_", "-"): value for key, value in headers.items()}
        return self.ask(method, f"/nomad/v1/objects/{name}", body, {"nomad-mode": mode, **headers})

    def status(self):
        code, _, body = self.ask("GET", "/nomad/v1/status")
        return json.loads(body) if code == 200 else {}

    def figures(self):
        """Returns its metrics; those with labels under their whole line."""
        _, _, body = self.ask("GET", "/metrics")
        lines = (line.rsplit(" ", 1) for line in body.decode().splitlines() if line and line[0] != "#")
        return {name: float(value) for name, value in lines}


def until(what, seconds, probe):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        found = probe()
        if found:
            return found
        time.sleep(0.1)
    check(False, f"{what}: not within {seconds} s")


def check(is_so, what):
    if not is_so:
        raise SystemExit(f"FAILED: {what}")


def persist(ask, ends=(200, 201, 204, 404, 412)):
    """Asks until there is an answer that tells what became of it."""
    end, pause = time.monotonic() + PATIENCE, 0.01
    while True:
        answer = ask()
        if answer[0] in ends:
            return answer
        check(answer[0] in BUSY, f"{answer[0]}: {answer[2]!r}")
        check(time.monotonic() < end, f"for {PATIENCE} s there was no other answer than {answer[0]}: {answer[2]!r}")
        time.sleep(pause * random.random())
        pause = min(2 * pause, 0.5)


def named():
    """A name, so that a write that is tried again is done once."""
    return f"{random.getrandbits(127) + 1:032x}"


def quantile(times, percent):
    times = sorted(times)
    return times[min(len(times) * percent // 100, len(times) - 1)]


def percentiles(times):
    return ", ".join(f"p{p} {quantile(times, p) * 1000:.1f} ms" for p in (50, 95, 99)) if times else "none"


class Network:
    """Some nodes that find each other."""

    # Settings that all nodes have, as in their environment.
    env = {}

    def __init__(self, args):
        self.args, self.nodes, self.begun = args, [], 0
        self.directory = tempfile.mkdtemp(prefix="nomad-nodes-")
        self.pool = ThreadPoolExecutor(32)
        print(f"logs and data: {self.directory}", flush=True)

    def add(self, *flags, **env):
        """Starts one more node, and returns it when it is ready. It learns of the others by two that run. `flags` are those of `nomad start`."""
        running = self.running()
        known = random.sample(running, min(2, len(running)))
        env = {"NETWORK_NAME": os.path.basename(self.directory), **self.env, **env}
        node = Node(self.begun, self.directory, self.args.binary, known, flags, env)
        self.begun += 1
        # So that it is stopped too if it never gets ready.
        self.nodes.append(node)
        until(f"node {node.number} is ready (see {node.log})", 60, lambda: node.status().get("ready") or not node.is_running())
        check(node.is_running(), f"node {node.number} has ended: see {node.log}")
        node.was_ready = True
        return node

    def running(self):
        """Returns the nodes that have started and were not killed."""
        return [node for node in self.nodes if node.was_ready and node.is_running()]

    def settle(self, groups, seconds=120):
        """Waits until there are so many groups, and nothing changes in them. Returns their names."""
        def settled():
            states = [node.status() for node in self.running()]
            found = {state.get("group") for state in states}
            # A group that is alone is not open.
            is_open = all((state.get("open") or groups == 1) and not state.get("change") for state in states)
            return found if is_open and len(found) >= groups and None not in found else None
        self.groups = sorted(until(f"{groups} open groups", seconds, settled))
        return self.groups

    def of_group(self, group):
        return [node for node in self.running() if node.status().get("group") == group]

    def all(self, work, items):
        """Does the work for all items, 32 at a time, and returns what it gives and how long each took."""
        def timed(item):
            start = time.monotonic()
            return work(item), time.monotonic() - start
        done = list(self.pool.map(timed, items))
        return [one for one, _ in done], [took for _, took in done]

    def stop(self):
        running = [node for node in self.nodes if node.is_running()]
        for node in running:
            node.process.send_signal(signal.SIGTERM)
        for node in running:
            try:
                node.process.wait(30)
            except subprocess.TimeoutExpired:
                node.kill()

    def forget(self):
        """Removes what the nodes have left."""
        shutil.rmtree(self.directory, ignore_errors=True)


def published(network):
    """Waits until the nodes that know where objects live have heard of their last changes."""
    is_done = lambda: all(node.figures().get("nomad_overlay_waiting_objects") == 0 for node in network.running())
    time.sleep(1)
    until("all objects are published", 300, is_done)


def main(network, text, steps, options, longer=()):
    """Runs the steps that are named on the command line: methods of this `Network`, which says in `start` how it begins. Without a name all
    of `steps` are run; `longer` are run by their names alone. An option is a name, a default, and a text."""
    parser = argparse.ArgumentParser(description=text, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, default, about in options + [("binary", "target/release/nomad", "the program")]:
        parser.add_argument(f"--{name}", type=type(default), default=default, help=f"{about} ({default})")
    parser.add_argument("steps", nargs="*", metavar="STEP")
    args = parser.parse_args()
    unknown = set(args.steps) - {*steps, *longer}
    if unknown:
        parser.error(f"there is no step {min(unknown)!r}, only {', '.join([*steps, *longer])}")
    run = network(args)
    try:
        run.start()
        for step in args.steps or steps:
            print(f"--- {step}: {getattr(run, step).__doc__}", flush=True)
            start = time.monotonic()
            getattr(run, step)()
            print(f"({time.monotonic() - start:.0f} s)", flush=True)
    finally:
        run.stop()
    run.forget()
