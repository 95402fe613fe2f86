"""Networks of node processes for the scenarios: a typed layer over tests/support/nodes.py."""

import argparse
import itertools
import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests" / "support"))

import nodes  # type: ignore[import-not-found]

T = TypeVar("T")
R = TypeVar("R")
Settings = dict[str, object]
Point = tuple[float, float]

SLOTS = 16_384
# The default width and height of the world.
WORLD = 10
START_TIMEOUT_S = 120
# A client reconnects after this long, well before a node closes an idle connection.
KEEP_ALIVE_S = 5
# Below the kernel's ephemeral range, from which the nodes' own connections take ports.
PORTS = itertools.cycle(range(20_000, 32_000))


def check(condition: object, failure: str) -> None:
    """Ends the step with `failure` unless `condition` holds."""
    nodes.check(condition, failure)


def until(what: str, seconds: float, probe: Callable[[], object]) -> None:
    nodes.until(what, seconds, probe)


def free_port() -> int:
    """Returns a port that no earlier call returned, even if its node has not bound it yet."""
    while True:
        port = next(PORTS)
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        return port


@dataclass
class Response:
    # 0 if there was no response.
    status: int
    headers: dict[str, str]
    body: bytes

    def json(self) -> Any:
        check(self.status == 200, str(self))
        return json.loads(self.body)

    def __str__(self) -> str:
        return f"{self.status} {self.body[:300]!r}"


class Node(nodes.Node):  # type: ignore[misc]
    """A node whose settings may replace those of the base class."""

    def __init__(
        self, number: int, directory: str, binary: str, known: list["Node"], settings: Settings
    ) -> None:
        self.ports = {name: free_port() for name in ("REST", "OVERLAY", "PEER", "STORAGE")}
        self.settings = settings | {f"NODE_PORTS_{name}": port for name, port in self.ports.items()}
        super().__init__(number, directory, binary, known, [], {})

    def start(self) -> None:
        self.rest, self.overlay = self.ports["REST"], self.ports["OVERLAY"]
        self.env.update({name: str(value) for name, value in self.settings.items()})
        super().start()

    def request(
        self, method: str, path: str, body: bytes | None = None, **headers: str
    ) -> Response:
        """Sends a request below /nomad/v1. Header names have underscores for hyphens."""
        if time.monotonic() - getattr(self.local, "used_at", 0.0) > KEEP_ALIVE_S:
            self.local.link = None
        fields = {name.replace("_", "-"): value for name, value in headers.items()}
        response = Response(*self.ask(method, f"/nomad/v1/{path}", body, fields))
        self.local.used_at = time.monotonic()
        return response

    def read(self, name: str, mode: str = "safe") -> Response:
        return self.request("GET", f"objects/{name}", nomad_mode=mode)

    def write(self, name: str, mode: str = "safe", **headers: str) -> Response:
        """Writes an object whose value is its id."""
        return self.request("PUT", f"objects/{name}", name.encode(), nomad_mode=mode, **headers)

    def create(self, name: str, position: Point | None = None) -> Response:
        headers = {"nomad_position": f"{position[0]},{position[1]}"} if position else {}
        return self.write(name, "safe", if_none_match="*", **headers)

    def is_ready(self) -> bool:
        check(self.is_running(), f"node {self.number} has ended: see {self.log}")
        return bool(self.status().get("ready"))


@dataclass
class Group:
    name: str
    site: Point
    members: list[Node]


class Fleet:
    """The nodes of one network."""

    def __init__(self, binary: str, group_size: int, settings: Settings) -> None:
        self.binary, self.group_size = os.path.abspath(binary), group_size
        self.network = nodes.Network(argparse.Namespace(binary=binary))
        self.nodes: list[Node] = self.network.nodes
        self.groups: list[Group] = []
        # Whether the nodes' logs and data remain after the end.
        self.retains_files = False
        self.settings: Settings = {
            "NETWORK_NAME": os.path.basename(self.network.directory),
            "XDG_RUNTIME_DIR": self.network.directory,
            "NODE_MAXPEERS": group_size,
            "NODE_STORAGE_REPLICATIONFACTOR": min(group_size, 3),
            **settings,
        }

    def spawn(self, site: Point = (WORLD / 2, WORLD / 2)) -> Node:
        """Starts a node that bootstraps from the first one, and does not wait for it."""
        settings = self.settings | {"NODE_POSITION_X": site[0], "NODE_POSITION_Y": site[1]}
        node = Node(len(self.nodes), self.network.directory, self.binary, self.nodes[:1], settings)
        self.nodes.append(node)
        return node

    def running(self) -> list[Node]:
        return [node for node in self.nodes if not node.was_killed]

    def map(self, work: Callable[[T], R], items: Iterable[T]) -> list[R]:
        """Does the work for 32 items at a time."""
        return list(self.network.pool.map(work, items))

    def add_groups(self, sites: list[Point]) -> None:
        """Starts one full group per site, and waits until the network has settled."""
        # Groups of one cannot take each other's members, so several can start at once.
        batch = 8 if self.group_size == 1 else 1
        while sites:
            count = batch if self.groups else 1
            self.found_groups(sites[:count])
            sites = sites[count:]
        until("the network has settled", START_TIMEOUT_S, self.is_settled)

    def found_groups(self, sites: list[Point]) -> None:
        founders = [self.spawn(site) for site in sites]
        until("the founders are ready", START_TIMEOUT_S, lambda: all(map(Node.is_ready, founders)))
        for site, founder in zip(sites, founders, strict=True):
            members = [founder, *(self.spawn(site) for _ in range(self.group_size - 1))]
            self.groups.append(Group(self.wait_for_group(members), site, members))

    def wait_for_group(self, members: list[Node]) -> str:
        def is_one_group() -> bool:
            if not all(map(Node.is_ready, members)):
                return False
            states = [member.status() for member in members]
            return all(
                state.get("group") == states[0].get("group")
                and len(state.get("members", [])) == len(members)
                and not state.get("change")
                for state in states
            )

        until(f"node {members[0].number} is in a full group", START_TIMEOUT_S, is_one_group)
        return str(members[0].status()["group"])

    def is_settled(self) -> bool:
        """Whether all nodes have one table, in which every group is active and has slots."""
        names, versions = {group.name for group in self.groups}, set()
        for node in self.nodes:
            table = node.request("GET", "groups").json()
            check("version" in table, f"{self.binary} has no network table")
            slots = {
                entry["name"]: entry["slots"]
                for entry in table["groups"]
                if entry["state"] == "active" and entry["slots"] > 0
            }
            if set(slots) != names or sum(slots.values()) != SLOTS:
                return False
            versions.add((table["network"], table["version"]))
        return len(versions) == 1

    def root(self) -> Group:
        name = self.nodes[0].request("GET", "groups").json()["root"]
        return next(group for group in self.groups if group.name == name)

    def metric(self, name: str) -> float:
        """Returns the sum over all running nodes."""
        return sum(float(node.figures()[name]) for node in self.running())

    def run(self, node: Node, command: str, stdin: bytes = b"") -> bytes:
        """Runs a `nomad` command against a node, and returns its output."""
        arguments = [self.binary, command, "--url", f"http://127.0.0.1:{node.rest}"]
        done = subprocess.run(arguments, input=stdin, capture_output=True, timeout=300, check=False)
        check(done.returncode == 0, f"nomad {command}: exit {done.returncode}: {done.stderr!r}")
        return done.stdout


@contextmanager
def fleet(binary: str, group_size: int, **settings: object) -> Iterator[Fleet]:
    """Yields an empty network, and kills its nodes at the end. A failure leaves their files."""
    started = Fleet(binary, group_size, settings)
    try:
        yield started
    finally:
        for node in started.nodes:
            node.kill()
        started.network.pool.shutdown(cancel_futures=True)
    if not started.retains_files:
        started.network.forget()


def grid(columns: int, rows: int) -> list[Point]:
    """Returns the centres of a grid over the world, row by row."""
    return [
        (round(WORLD * (column + 0.5) / columns, 3), round(WORLD * (row + 0.5) / rows, 3))
        for row in range(rows)
        for column in range(columns)
    ]
