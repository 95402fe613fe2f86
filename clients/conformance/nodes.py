"""Real node processes on loopback."""

import http.client
import json
import os
import random
import socket
import subprocess
import time
import uuid
from contextlib import closing, suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BINARY = Path(os.getenv("NOMAD_BINARY", ROOT / "target/debug/nomad")).resolve()
PATIENCE_S = 60

# Below the ephemeral ports, so that no connection takes a killed node's port.
_PORTS = iter(random.sample(range(12_000, 20_000), 1_000))


def free_port():
    for port in _PORTS:
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise AssertionError("there is no free port")


def eventually(read, expected):
    deadline = time.monotonic() + PATIENCE_S
    while (found := read()) != expected:
        assert time.monotonic() < deadline, f"{found!r} has not become {expected!r}"
        time.sleep(0.02)


def run_nomad(*arguments):
    command = [BINARY, *arguments]
    return subprocess.run(command, env={}, check=True, stdout=subprocess.PIPE, text=True).stdout


class Node:
    def __init__(self, directory, settings):
        self.directory = directory
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.env = {
            "BOOTSTRAP_MDNS": "false",
            "BOOTSTRAP_DISCOVERYWINDOW": "100ms",
            "SCHEDULE_HEALTHCHECK": "1s",
            "NODE_PORTS_REST": str(self.port),
            **settings,
        }
        self.process = None
        directory.mkdir(exist_ok=True)

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def start(self):
        with open(self.directory / "log", "a") as log:
            command = [BINARY, "start", "--data-dir", "data"]
            self.process = subprocess.Popen(
                command, cwd=self.directory, env=self.env, stdout=log, stderr=log
            )

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def get(self, path):
        """Returns the body of a successful plain GET, or else None."""
        assert self.is_running(), (self.directory / "log").read_text()[-2000:]
        with suppress(OSError), closing(http.client.HTTPConnection(self.address, timeout=5)) as it:
            it.request("GET", path)
            response = it.getresponse()
            return response.read() if response.status == 200 else None

    def write(self, path, operations):
        """Sends a safe batch or a transaction with an idempotency key, as another client."""
        headers = {"nomad-request-id": uuid.uuid4().hex, "nomad-mode": "safe"}
        with closing(http.client.HTTPConnection(self.address, timeout=PATIENCE_S)) as it:
            it.request("POST", f"/nomad/v1/{path}", json.dumps({"operations": operations}), headers)
            assert all(result["status"] < 300 for result in json.load(it.getresponse())["results"])

    def wait_until_ready(self):
        eventually(lambda: self.get("/readyz") is not None, True)


def single_node(directory, settings):
    node = Node(directory, settings)
    try:
        node.start()
        node.wait_until_ready()
        yield node
    finally:
        node.kill()


class Group:
    """Three nodes that keep their addresses and data when they are restarted."""

    def __init__(self, directory):
        ports = [free_port() for _ in range(3)]
        self.nodes = []
        for port in ports:
            settings = {
                "NODE_PORTS_OVERLAY": str(port),
                "BOOTSTRAP_PEERS": ",".join(f"127.0.0.1:{it}" for it in ports if it != port),
                "BOOTSTRAP_DISCOVERYWINDOW": "10s" if self.nodes else "100ms",
            }
            self.nodes.append(Node(directory / str(port), settings))
        self.address = self.nodes[0].address

    def restore(self):
        """Starts the nodes that are not running, and waits until all see each other."""
        if self.nodes[0].process is None:
            # With its bootstrap addresses, the founder would wait for their answers.
            peers = self.nodes[0].env.pop("BOOTSTRAP_PEERS")
            self.nodes[0].start()
            self.nodes[0].env["BOOTSTRAP_PEERS"] = peers
            self.nodes[0].wait_until_ready()
        for node in self.nodes:
            if not node.is_running():
                node.start()
        for node in self.nodes:
            eventually(lambda node=node: _health(node), (True, None, [("alive", True)] * 3))

    def stop(self):
        for node in self.nodes:
            node.kill()


def _health(node):
    status = json.loads(node.get("/nomad/v1/status") or "{}")
    members = [(member["state"], member["voter"]) for member in status.get("members", ())]
    return status.get("ready"), status.get("change"), members
