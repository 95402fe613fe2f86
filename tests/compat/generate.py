#!/usr/bin/env python3
"""Records what a released commit offers and writes, into tests/compat/releases/COMMIT.

Everything comes from that commit's own binary and protos. Needs Linux, git and GNU tar.
"""

import argparse
import base64
import http.client
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parent.parent

# Data directories store their peers' addresses. No test listens on this one, so
# the nodes of a fixture never dial those of another test.
LISTEN = "127.0.77.1"
NETWORK = "compat"
TIMEOUT_S = 60
HOUR_MS = 3_600_000
REPORT_INTERVAL_MS = 10_000
SITES = ((2, 2), (8, 8), (2, 8))
# The last second of the year 9999.
DISTANT_EXPIRY = "253402300799"
# Tokens expire by the system's clock. This is within the 30 years of their authority.
TOKEN_LIFETIME = "25years"
# A few objects are enough for a plan, which is made and carried out at once.
EAGER_BALANCING = {
    "NETWORK_BALANCEOBJECTS": "10",
    "NETWORK_BALANCEAFTER": "500ms",
    "SPATIAL_SETTLEAFTER": "200ms",
}
# The headers that describe an object. data.rs compares the ones that are recorded.
OBJECT_HEADERS = (
    "etag",
    "content-type",
    "last-modified",
    "nomad-expires",
    "nomad-position",
    "nomad-position-detail",
    "nomad-position-time",
    "nomad-position-version",
    "nomad-home",
)

Json = dict[str, Any]
Headers = dict[str, str]


@dataclass(frozen=True)
class Response:
    status: int
    headers: Headers
    body: bytes

    def json(self) -> Json:
        document: Json = json.loads(self.body)
        return document


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"{what}: not within {TIMEOUT_S} s")
        time.sleep(0.05)


def encode(value: bytes) -> str:
    return base64.b64encode(value).decode()


def object_path(object_id: str) -> str:
    return "/nomad/v1/objects/" + quote(object_id, safe="")


def write_json(path: Path, document: Json) -> None:
    text = json.dumps(document, indent=1, sort_keys=True, ensure_ascii=False)
    path.write_text(text + "\n", encoding="utf-8")


@dataclass(frozen=True)
class Release:
    """A released binary, a scratch directory, and the directory of the results."""

    binary: Path
    scratch: Path
    out: Path

    def run(self, *args: str) -> str:
        return subprocess.check_output(
            ["nomad", *args],
            executable=self.binary,
            cwd=self.scratch,
            env={},
            encoding="utf-8",
            timeout=TIMEOUT_S,
        )

    def subcommands(self, *command: str) -> list[str]:
        sections = self.run(*command, "-h").partition("\nExample")[0]
        names = re.findall(r"^  ([a-z][a-z-]*)  ", sections, re.MULTILINE)
        return [name for name in names if name != "help"]

    def has(self, command: str) -> bool:
        return command in self.subcommands()

    def has_fast_moves(self) -> bool:
        """Returns whether a move can wait in an outbox."""
        major, minor = re.findall(r"\d+", self.run("--version"))[:2]
        return self.has("move") and (int(major), int(minor)) <= (0, 5)


@dataclass(frozen=True)
class Secrets:
    """The directory of `nomad network init`, and an admin's token."""

    directory: Path
    token: str


@dataclass(frozen=True)
class Profile:
    """The label of a node's group, and the node's zone."""

    label: str
    zone: str


class Node:
    """A process of the released binary."""

    def __init__(
        self,
        release: Release,
        data_dir: str,
        bootstrap: "Node | None" = None,
        position: tuple[float, float] | None = None,
        secrets: Secrets | None = None,
        profile: Profile | None = None,
    ) -> None:
        """Starts a peer, or a dedicated super-peer if it has a position."""
        self.secrets = secrets
        self.settings: Json = {
            "dir": Path(data_dir).name,
            "superPeer": position is not None,
            "position": position,
        }
        env = {
            "NODE_LISTEN": LISTEN,
            "NETWORK_NAME": NETWORK,
            "BOOTSTRAP_MDNS": "false",
            "BOOTSTRAP_DISCOVERYWINDOW": "1s",
            "SCHEDULE_HEALTHCHECK": "1s",
            "LOG_FORMAT": "json",
            "XDG_RUNTIME_DIR": str(release.scratch),
        }
        command = [str(release.binary), "start", "--data-dir", data_dir]
        if position:
            env["NODE_POSITION_X"], env["NODE_POSITION_Y"] = map(str, position)
            command += ["--type", "super-peer"]
        if release.has("history"):
            env["TRIGGERS_WEBHOOKHOSTS"] = LISTEN
        if secrets:
            env["SECURITY_NETWORKKEY"] = str(secrets.directory / "network.key")
        if profile:
            self.settings |= {"label": profile.label, "zone": profile.zone}
            env |= {"NODE_GROUP_NAME": profile.label, "NODE_ZONE": profile.zone}
            env |= EAGER_BALANCING
        if bootstrap:
            command += ["--bootstrap", bootstrap.running()["overlay"]]
        self.log = release.scratch / (data_dir.replace("/", "-") + ".log")
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                command, cwd=release.scratch, env=env, stdout=log, stderr=log
            )

    def running(self) -> Json:
        """Returns the log line with the node's addresses; empty until it is there."""
        lines = self.log.read_text(encoding="utf-8").split("\n")[:-1]
        found = [line for line in lines if '"Node running"' in line]
        document: Json = json.loads(found[0]) if found else {}
        return document

    def options(self) -> list[str]:
        """Returns the options with which a command reaches the node."""
        address = self.running()["REST"]
        if not self.secrets:
            return ["--url", f"http://{address}"]
        key = self.secrets.directory / "network.key"
        return ["--url", f"https://{address}", "--network-key", str(key)]

    def connect(self) -> http.client.HTTPConnection:
        address = self.running()["REST"]
        if not self.secrets:
            return http.client.HTTPConnection(address, timeout=TIMEOUT_S)
        context = ssl.create_default_context(cafile=self.secrets.directory / "ca.crt")
        return http.client.HTTPSConnection(address, timeout=TIMEOUT_S, context=context)

    def request(
        self, method: str, path: str, body: bytes = b"", headers: Headers | None = None
    ) -> Response:
        connection = self.connect()
        if self.secrets:
            headers = {
                "authorization": f"Bearer {self.secrets.token}",
                **(headers or {}),
            }
        try:
            connection.request(method, path, body or None, headers or {})
            response = connection.getresponse()
            received = {name.lower(): value for name, value in response.getheaders()}
            return Response(response.status, received, response.read())
        finally:
            connection.close()

    def call(
        self, method: str, path: str, body: bytes = b"", headers: Headers | None = None
    ) -> Response:
        """Sends a request that has to succeed, in safe mode unless it names another."""
        headers = {"nomad-mode": "safe", **(headers or {})}
        response = self.request(method, path, body, headers)
        if response.status >= 300:
            raise SystemExit(f"{method} {path}: {response.status} {response.body!r}")
        return response

    def send_json(self, method: str, path: str, document: Json) -> Response:
        headers = {"content-type": "application/json"}
        return self.call(method, path, json.dumps(document).encode(), headers)

    def put(self, object_id: str, value: bytes, headers: Headers | None = None) -> None:
        self.call("PUT", object_path(object_id), value, headers)

    def get(self, object_id: str, mode: str = "safe") -> Response:
        return self.request("GET", object_path(object_id), b"", {"nomad-mode": mode})

    def status(self) -> Json:
        return self.call("GET", "/nomad/v1/status").json()

    def items(self, path: str) -> list[Json]:
        page = self.call("GET", path).json()
        if page["next"] is not None:
            raise SystemExit(f"{path} has more than one page")
        items: list[Json] = page["items"]
        return items

    def metric(self, name: str) -> float:
        exposition = self.call("GET", "/metrics").body.decode()
        return float(re.findall(rf"^{name} (\S+)$", exposition, re.MULTILINE)[0])

    def transact(self, request: Json) -> Response:
        headers = {"nomad-request-id": request["key"]}
        body = request["body"].encode()
        return self.call("POST", "/nomad/v1/transaction", body, headers)

    def await_intents(self, count: int) -> None:
        wait_until(f"{count} intents", lambda: self.metric("nomad_intents") == count)

    def await_empty_outbox(self) -> None:
        wait_until("an empty outbox", lambda: not self.status()["outbox"]["entries"])

    def stop(self) -> None:
        self.process.terminate()
        if self.process.wait(TIMEOUT_S) != 0:
            raise SystemExit(f"a node did not stop cleanly:\n{self.log.read_text()}")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


@contextmanager
def ready(node: Node) -> Iterator[Node]:
    """Waits until the node is ready, and kills it at the end if it still runs."""
    try:
        wait_until("the node's start", node.running)
        wait_until("readiness", lambda: node.request("GET", "/readyz").status == 200)
        yield node
    finally:
        node.kill()


def write_objects(node: Node, has_positions: bool) -> list[str]:
    """Writes an object of each kind. Returns the ids of those that it deleted."""
    node.put("plain", b"a sword")
    node.put("empty", b"")
    node.put("bytes", bytes(range(256)), {"content-type": "application/x-bytes"})
    node.put("large", b"0123456789abcdef" * 320)
    node.put("house/7 é 世界", b'{"hp":10}', {"content-type": "application/json"})
    node.put("expiring", b"snow", {"nomad-expires": DISTANT_EXPIRY})
    node.put("fast", b"through the outbox", {"nomad-mode": "fast"})
    node.put("idempotent", b"10 gold", {"nomad-request-id": "0123456789abcdef" * 2})
    node.put("updated", b"first", {"content-type": "text/html"})
    node.put("updated", b"second", {"content-type": "text/plain"})
    old = {"id": "old", "creationTime": 1_500_000_000, "value": encode(b"a relic")}
    node.send_json("POST", "/nomad/storage/put", old)
    for object_id in ("deleted", "recreated"):
        node.put(object_id, b"gone")
        node.call("DELETE", object_path(object_id))
    node.put("recreated", b"back")
    if has_positions:
        node.put("positioned", b"a tree", {"nomad-position": "1.25,2.5"})
        detail = {"nomad-position-detail": encode(b"\x00north\xff")}
        node.put("flying", b"a bird", {"nomad-position": "0.1,3,120.5", **detail})
        node.put("moved", b"ada", {"nomad-position": "1,1"})
        node.send_json("PUT", object_path("moved") + "/position", {"x": 2.75, "y": 1})
        node.put("position-deleted", b"a ghost", {"nomad-position": "3,3"})
        node.call("DELETE", object_path("position-deleted") + "/position")
    node.await_empty_outbox()
    return ["deleted"]


def transaction(key: int, *operations: Json) -> Json:
    """A transaction's idempotency key and exact body, which a repeat needs."""
    return {"key": f"{key:032x}", "body": json.dumps({"operations": operations})}


def increment(object_id: str, by: int) -> Json:
    return {"increment": {"id": object_id, "by": by}}


def write_edits(release: Release, node: Node) -> Json:
    """Edits objects and commits a transaction. Both leave records beside the values."""
    if not release.has("txn"):
        return {}
    key = {"nomad-request-id": "fedcba9876543210" * 2}
    node.call("POST", object_path("counter") + "/increment", b"", key)
    node.put("patched", b'{"hp":10,"shield":1}', {"content-type": "application/json"})
    node.send_json("PATCH", object_path("patched"), {"hp": 9, "shield": None})
    payment = transaction(1, increment("payer", -30), increment("payee", 30))
    results = node.transact(payment).json()["results"]
    node.await_intents(0)
    return {"committed": [{**payment, "results": results}]}


def read_object(node: Node, object_id: str, mode: str = "safe") -> Json:
    mode_header = {"nomad-mode": mode}
    response = node.call("GET", object_path(object_id), b"", mode_header)
    json_path = "/nomad/storage/get/" + quote(object_id, safe="")
    document = node.call("GET", json_path, b"", mode_header).json()
    return {
        "value": encode(response.body),
        "creationTime": document["creationTime"],
        "headers": {name: response.headers.get(name) for name in OBJECT_HEADERS},
    }


def read_objects(*nodes: Node) -> Json:
    """Reads all objects of these nodes' groups."""
    return {
        item["id"]: read_object(node, item["id"])
        for node in nodes
        for item in node.items("/nomad/v1/objects")
    }


def write_overlay_tier(release: Release, node: Node) -> Json:
    """Before objects had homes, the overlay tier was a key space of its own."""
    if release.has("move-home"):
        return {}
    stored = {"id": "overlay", "value": encode(b"a cloud"), "contentType": "text/plain"}
    node.send_json("POST", "/nomad/overlay-storage/put", stored)
    document = node.call("GET", "/nomad/overlay-storage/get/overlay").json()
    return {"overlayTier": {"overlay": document}}


def describe(node: Node) -> Json:
    status = node.status()
    return {**node.settings, "nodeId": status["nodeId"], "group": status["group"]}


def archive(release: Release, name: str, expected: Json) -> None:
    """Stores the stopped nodes' directories, and what is expected of them."""
    write_json(release.out / f"{name}.json", expected | pack(release, name))


def compress(source: Path, target: Path) -> None:
    # Journals are preallocated: as sparse files they cost nothing.
    options = ["--sparse", "--hole-detection=raw", "--sort=name", "--mtime=@0"]
    options += ["--owner=0", "--group=0", "--numeric-owner", "--format=gnu"]
    options += ["--exclude=addresses.json", "--use-compress-program=gzip -9n"]
    subprocess.run(["tar", *options, "-cf", target, "-C", source, "."], check=True)


def pack(release: Release, name: str) -> Json:
    """Stores the stopped nodes' directories. Returns what a test needs to open them."""
    stopped_at_ms = time.time_ns() // 1_000_000
    compress(release.scratch / name, release.out / f"{name}.tar.gz")
    return {"network": NETWORK, "stoppedAtMs": stopped_at_ms}


def save_snapshot(release: Release, name: str, node: Node) -> None:
    snapshot = release.run("snapshot", *node.options())
    (release.out / f"{name}.snapshot").write_text(snapshot, encoding="utf-8")


def extend_chain(release: Release, name: str, node: Node) -> None:
    """Adds a snapshot to a chain, and stores the whole chain."""
    chain = release.scratch / f"{name}.chain"
    release.run("snapshot", "--chain", str(chain), *node.options())
    compress(chain, release.out / f"{name}.chain.tar.gz")


def record_standalone(release: Release) -> None:
    """One node, with objects in tables and in the journal, and its snapshot."""
    with ready(Node(release, "standalone/node-0")) as node:
        node.put("in-table", b"flushed", {"content-type": "text/plain"})
        node.put("updated", b"only in a table")
        node.put("deleted", b"only in a table")
        # More than a memtable holds, so that the store writes a table.
        for _ in range(20):
            node.put("filler", bytes(2 << 20))
        node.call("DELETE", object_path("filler"))
        absent = ["filler", *write_objects(node, release.has("move"))]
        expected: Json = {"nodes": [describe(node)], "absent": absent, "lost": []}
        expected |= write_edits(release, node)
        objects = read_objects(node)
        overlay_tier = write_overlay_tier(release, node)
        if release.has("snapshot"):
            save_snapshot(release, "standalone", node)
        node.stop()
    archive(release, "standalone", {**expected, **overlay_tier, "objects": objects})


def await_voters(nodes: Sequence[Node]) -> None:
    def is_stable(node: Node) -> bool:
        status = node.status()
        voters = [member for member in status["members"] if member["voter"]]
        return len(voters) == len(nodes) and not status.get("change")

    wait_until(f"{len(nodes)} voters", lambda: all(map(is_stable, nodes)))


def start_members(stack: ExitStack, release: Release, name: str) -> list[Node]:
    """Starts a group of three."""
    nodes = [stack.enter_context(ready(Node(release, f"{name}/node-0")))]
    for number in (1, 2):
        node = Node(release, f"{name}/node-{number}", nodes[0])
        nodes.append(stack.enter_context(ready(node)))
    await_voters(nodes)
    return nodes


def move_fast(node: Node, object_id: str, move: Json) -> None:
    headers = {"content-type": "application/json", "nomad-mode": "fast"}
    path = object_path(object_id) + "/position"
    node.call("PUT", path, json.dumps(move).encode(), headers)


def record_group(release: Release) -> None:
    """Three members. The first is killed with writes that only its outbox has."""
    with ExitStack() as stack:
        first, *others = start_members(stack, release, "group")
        has_fast_moves = release.has_fast_moves()
        absent = write_objects(first, release.has("move"))
        for object_id in ("outbox-updated", "outbox-deleted", "outbox-moved"):
            first.put(object_id, b"replicated")
        objects = read_objects(first)
        overlay_tier = write_overlay_tier(release, first)
        nodes = [describe(node) for node in (first, *others)]
        for node in others:
            node.kill()

        fast = {"nomad-mode": "fast"}
        first.put("outbox-created", b"pending", {"content-type": "text/plain", **fast})
        first.put("outbox-updated", b"pending", fast)
        first.call("DELETE", object_path("outbox-deleted"), b"", fast)
        if has_fast_moves:
            move_fast(first, "outbox-moved", {"x": 4.5, "y": 6})
        for object_id in ("outbox-created", "outbox-updated", "outbox-moved"):
            objects[object_id] = read_object(first, object_id, "fast")
        del objects["outbox-deleted"]
        absent.append("outbox-deleted")
        if first.status()["outbox"]["entries"] != 3 + has_fast_moves:
            raise SystemExit(f"not all writes are pending: {first.status()['outbox']}")
    expected = {"nodes": nodes, "objects": objects, "absent": absent, "lost": []}
    archive(release, "group", {**expected, **overlay_tier})


def read_lost(*nodes: Node) -> list[Json]:
    return [
        {
            "entry": entry,
            "value": encode(node.call("GET", "/nomad/v1/lost/" + entry["key"]).body),
        }
        for node in nodes
        for entry in node.items("/nomad/v1/lost")
    ]


def await_publication(nodes: Sequence[Node]) -> None:
    waiting = "nomad_overlay_waiting_objects"
    wait_until("publication", lambda: not any(node.metric(waiting) for node in nodes))


def read_and_stop(nodes: Sequence[Node], absent: list[str]) -> Json:
    """Stops groups of one node cleanly. Returns what they served."""
    await_publication(nodes)
    expected = {
        "nodes": [describe(node) for node in nodes],
        "objects": read_objects(*nodes),
        "absent": absent,
        "lost": read_lost(*nodes),
    }
    for node in nodes:
        node.stop()
    return expected


def record_two_groups(release: Release) -> None:
    """Two groups that created one id before they met, so that one value lost."""
    with ExitStack() as stack:
        west = stack.enter_context(
            ready(Node(release, "two-groups/node-0", None, (2, 2)))
        )
        west.put("forked", b"of the west")
        with ready(Node(release, "two-groups/node-1", None, (8, 8))) as east:
            east.put("forked", b"of the east")
            east.stop()
        east = stack.enter_context(
            ready(Node(release, "two-groups/node-1", west, (8, 8)))
        )
        both = (west, east)
        wait_until("federation", lambda: all(node.status()["open"] for node in both))
        wait_until("a lost-and-found entry", lambda: read_lost(*both))

        absent = write_objects(west, True)
        east.put("eastern", b"a palm", {"nomad-position": "8.5,7"})
        west.put("created-remotely", b"a dune", {"nomad-position": "9,9"})
        west.put("moved-home", b"a caravan", {"content-type": "text/plain"})
        home = {"group": east.status()["group"]}
        west.send_json("POST", object_path("moved-home") + "/home", home)
        expected = write_edits(release, west) | read_and_stop(both, absent)
    archive(release, "two-groups", expected)


def start_groups(
    stack: ExitStack,
    release: Release,
    name: str,
    count: int,
    secrets: Secrets | None = None,
) -> list[Node]:
    """Starts groups of one node each, and waits until they share the directory."""
    nodes: list[Node] = []
    for number, site in enumerate(SITES[:count]):
        bootstrap = nodes[0] if nodes else None
        node = Node(release, f"{name}/node-{number}", bootstrap, site, secrets)
        nodes.append(stack.enter_context(ready(node)))

    def is_settled(node: Node) -> bool:
        groups = node.call("GET", "/nomad/v1/groups").json()["groups"]
        active = [it for it in groups if it["state"] == "active" and it["slots"]]
        listing = node.request("GET", "/nomad/v1/objects?scope=network")
        return len(active) == count and listing.status == 200

    wait_until("a settled network", lambda: all(map(is_settled, nodes)))
    return nodes


def record_long_ids(release: Release) -> None:
    """Two groups with the longest ids, whose directory entries have still longer keys."""
    with ExitStack() as stack:
        both = start_groups(stack, release, "long-ids", 2)
        for length in range(1_014, 1_025):
            object_id = f"{length}:".ljust(length, "x")
            # Every other one is created from the group that is not its home.
            both[length % 2].put(object_id, b"long", {"nomad-position": "8,8"})
        # A journal that is cut at a long key loses these.
        for number, node in enumerate(both):
            node.put(f"later-{number}", b"after the long ids")
        expected = read_and_stop(both, [])
    archive(release, "long-ids", expected)


def put_shape(node: Node, object_id: str, shape: Json) -> None:
    headers = {"content-type": "application/geo+json"}
    node.put(object_id, json.dumps(shape).encode(), headers)


def square(x: float, y: float) -> Json:
    """A square of size 2 around a point."""
    corners = ((-1, -1), (1, -1), (1, 1), (-1, 1), (-1, -1))
    ring = [[x + dx, y + dy] for dx, dy in corners]
    return {"type": "Polygon", "coordinates": [ring]}


def create_trigger(node: Node, name: str, rule: Json) -> None:
    path = f"/nomad/v1/triggers/{name}"
    node.send_json("PUT", path, rule)
    wait_until(f"the trigger {name}", lambda: node.call("GET", path).json()["ready"])


def drive(node: Node, subject: str, *track: tuple[float, float]) -> None:
    for x, y in track:
        node.send_json("PUT", object_path(subject) + "/position", {"x": x, "y": y})


def await_events(node: Node, trigger: str, count: int) -> list[Json]:
    """Waits until a trigger has this many events, and returns them without a lease."""
    events: list[Json] = []

    def has_all() -> bool:
        path = f"/nomad/v1/triggers/{trigger}/events?leaseMs=0"
        events[:] = node.call("GET", path).json()["events"]
        return len(events) == count

    wait_until(f"{count} events of {trigger}", has_all)
    return sorted(events, key=lambda event: (event["subject"], event["sequence"]))


def acknowledge_only_event(node: Node, trigger: str) -> None:
    ids = [event["id"] for event in await_events(node, trigger, 1)]
    node.send_json("POST", f"/nomad/v1/triggers/{trigger}/acks", {"ids": ids})


def await_home(node: Node, object_id: str) -> None:
    group = node.status()["group"]
    wait_until(
        f"the transfer of {object_id}",
        lambda: node.get(object_id).headers.get("nomad-home") == group,
    )


def read_rules(node: Node) -> Json:
    """Reads each trigger, without the members that hold a duration or a message."""
    items = node.call("GET", "/nomad/v1/triggers").json()["items"]
    return {
        f"/nomad/v1/triggers/{item['name']}": {
            member: value
            for member, value in item.items()
            if member not in ("lagMs", "invalidFences", "warnings")
        }
        for item in items
    }


def read_hits(node: Node, *queries: str) -> Json:
    """Reads the ids and sort keys that searches find."""
    pages: Json = {}
    for query in queries:
        path = "/nomad/v1/" + quote(query, safe="?&=,:")
        hits = [
            {member: item[member] for member in ("id", "sortKey") if member in item}
            for item in node.items(path)
        ]
        if not hits:
            raise SystemExit(f"{query} finds nothing")
        pages[path] = {"items": hits}
    return pages


def record_triggers(release: Release) -> None:
    """Two groups with triggers, fences of each kind, visits and waiting events."""
    with ExitStack() as stack:
        both = west, east = start_groups(stack, release, "triggers", 2)
        put_shape(west, "site:square", square(2, 2))
        for name, radius, geometry in (
            ("circle", 1, {"type": "Point", "coordinates": [8, 8]}),
            ("corridor", 0.5, {"type": "LineString", "coordinates": [[6, 6], [9, 6]]}),
        ):
            shape = {"geometry": geometry, "properties": {"radius": radius}}
            put_shape(east, f"site:{name}", {"type": "Feature", **shape})
        west.put("site:broken", b"no shape")
        prefixes = {"subjects": "van:", "fences": "site:"}
        create_trigger(west, "visits", prefixes)
        options = {"where": "load > 1", "kinds": ["enter", "dwell"], "dwellMs": 1}
        options |= {"exitBuffer": 0.25, "retention": "30d"}
        create_trigger(east, "stays", prefixes | options)
        create_trigger(west, "deleted", prefixes)
        west.call("DELETE", "/nomad/v1/triggers/deleted")

        def put_van(node: Node, name: str, load: int, position: str) -> None:
            value = json.dumps({"load": load}).encode()
            node.put(f"van:{name}", value, {"nomad-position": position})

        # This visit has no waiting event, so only its stored state gives the exit.
        put_van(west, "parked", 0, "2,2")
        acknowledge_only_event(west, "visits")
        put_van(west, "deleted", 0, "2,2")
        west.call("DELETE", object_path("van:deleted"))
        put_van(east, "loaded", 2, "8,8")
        put_van(west, "transferred", 1, "2,2")
        drive(west, "van:transferred", (4, 4), (7, 6))
        await_home(east, "van:transferred")
        events = {
            "visits": await_events(west, "visits", 6),
            "stays": await_events(west, "stays", 2),
        }
        responses = read_rules(west) | read_hits(
            west,
            "intersects?x=2&y=2",
            "intersects?bbox=7,6.25,8,7.5",
            "within?bbox=0,0,10,10&where=load > 0",
            "objects?scope=network&prefix=van:&orderBy=-load",
        )
        expected = read_and_stop(both, ["van:deleted"])
    visit = {"trigger": "visits", "subject": "van:parked", "fence": "site:square"}
    visit_exit = {**visit, "kind": "exit", "cause": "moved", "sequence": 2}
    expected |= {"events": events, "responses": responses, "nextExit": visit_exit}
    archive(release, "triggers", expected)


def record_long_fences(release: Release) -> None:
    """Two groups with a fence of the longest id, whose local copy has a longer key."""
    with ExitStack() as stack:
        both = west, _ = start_groups(stack, release, "long-fences", 2)
        prefix = "fence:".rjust(22, "x")
        put_shape(west, prefix.ljust(1_024, "x"), square(2, 2))
        create_trigger(west, "visits", {"subjects": "van:", "fences": prefix})
        # A journal that is cut at the long key loses these.
        for number in range(20):
            both[number % 2].put(f"later-{number}", b"after the long fence")
        west.put("van:1", b"", {"nomad-position": "2,2"})
        events = {"visits": await_events(west, "visits", 1)}
        expected = {"events": events, "responses": read_rules(west)}
        expected |= read_and_stop(both, [])
    archive(release, "long-fences", expected)


def create_history_rule(node: Node, name: str, rule: Json) -> None:
    path = f"/nomad/v1/history/rules/{name}"
    node.send_json("PUT", path, rule)
    wait_until(f"the rule {name}", lambda: node.call("GET", path).json()["ready"])


def report(
    node: Node, subject: str, first_ms: int, count: int = 1, **members: object
) -> None:
    """Sends a track in one request. By default it is in the west, outside any fence."""
    reports = [
        {
            "id": subject,
            "x": 0.1 + number / 16,
            "y": 4,
            "recordedAt": first_ms + number * REPORT_INTERVAL_MS,
            **members,
        }
        for number in range(count)
    ]
    node.call("POST", "/nomad/v1/positions?upsert=true", json.dumps(reports).encode())


def await_pending(node: Node, count: int) -> None:
    def has_count() -> bool:
        rules = node.call("GET", "/nomad/v1/history/rules").json()["items"]
        return bool(sum(rule["waiting"] for rule in rules) == count)

    wait_until(f"{count} pending positions", has_count)


def read_tracks(node: Node, lengths: dict[str, int]) -> Json:
    """Reads the tracks of these subjects, which must have these lengths."""
    tracks = {it: node.items(f"/nomad/v1/history?id={it}") for it in lengths}
    if {subject: len(track) for subject, track in tracks.items()} != lengths:
        raise SystemExit(f"the tracks do not have the lengths {lengths}: {tracks}")
    return tracks


def write_tracks(west: Node, east: Node, start_ms: int) -> Json:
    """Leaves positions in segments and in pending lists, and erases some."""
    # Only the stored state of this visit gives the next exit.
    west.put("van:parked", b"", {"nomad-position": "2,2"})
    acknowledge_only_event(west, "visits")
    # A list is flushed once it has 32 positions, or its subject is deleted or erased.
    report(west, "van:flushed", start_ms, 40, z=120.5, detail=encode(b"\x00north\xff"))
    report(east, "bike:thinned", start_ms, 12, x=8, y=8)
    east.call("DELETE", object_path("bike:thinned"))
    west.put("van:deleted", b"", {"nomad-position": "2,2"})
    west.call("DELETE", object_path("van:deleted"))
    report(west, "van:erased", start_ms, 5)
    erased_ms = start_ms + REPORT_INTERVAL_MS
    erased = f"from={erased_ms}&to={erased_ms + REPORT_INTERVAL_MS}"
    west.call("DELETE", f"/nomad/v1/history?id=van:erased&{erased}")
    segments = "/nomad/v1/objects?scope=network&prefix=history:"
    wait_until("the segments", lambda: len(west.items(segments)) == 4)
    await_pending(west, 1)

    # These reports are late, and belong between the positions of a segment.
    report(west, "van:flushed", start_ms + REPORT_INTERVAL_MS // 2, 3)
    # A register records the reports that have the same time.
    for y in (4, 4.5):
        report(west, "van:patched", start_ms, y=y, patch={"lane": y})
    report(west, "van:transferred", start_ms, 2)
    drive(west, "van:transferred", (8, 8))
    await_home(east, "van:transferred")
    pending = 9
    await_pending(west, pending)

    lengths = {"van:parked": 1, "van:flushed": 43, "van:deleted": 1, "van:erased": 3}
    lengths |= {"van:patched": 1, "van:transferred": 3, "bike:thinned": 2}
    tracks = read_tracks(west, lengths)
    erasure = {"subject": "van:erased", "timeMs": erased_ms}
    return {"tracks": tracks, "pending": pending, "erased": erasure}


def write_silences(node: Node, start_ms: int) -> None:
    """Leaves subjects in each state of silence. `start_ms` is over an hour ago."""
    report(node, "phone:silent", start_ms, patch={"on": True})
    report(node, "phone:resumed", start_ms, patch={"on": False})
    rule = {"subjects": "phone:", "silentMs": HOUR_MS, "where": "on = true"}
    create_trigger(node, "offline", rule)
    # Only the stored state of this silence gives the next `resumed`.
    acknowledge_only_event(node, "offline")
    node.send_json("PATCH", object_path("phone:resumed"), {"on": True})
    await_events(node, "offline", 1)
    drive(node, "phone:resumed", (1, 4))
    # Without the stored time of the report's arrival, this subject would be silent.
    report(node, "phone:delayed", start_ms, patch={"on": True})


def create_webhook(node: Node) -> None:
    """Creates a trigger with a replaced secret. It has no subjects, so it never posts."""
    rule: Json = {"subjects": "ship:", "fences": "site:"}
    rule |= {"webhookTimeout": "7s", "webhookConcurrency": 3}
    rule |= {"where": "CASEI(flag) = CASEI('nl')", "webhook": f"http://{LISTEN}/"}
    for key in (b"0" * 24, b"1" * 24):
        create_trigger(node, "posted", {**rule, "secret": "whsec_" + encode(key)})


def read_history_rules(node: Node) -> Json:
    """Reads the rules, without the members that a flush changes."""
    path = "/nomad/v1/history/rules"
    items = [
        {member: item[member] for member in item if member not in ("lagMs", "waiting")}
        for item in node.call("GET", path).json()["items"]
    ]
    return {path: {"items": items}}


def record_history(release: Release) -> None:
    """Two groups with history, silent subjects and a webhook, and their snapshot."""
    # Three minutes before a full hour, so that a long track has two segments.
    start_ms = (time.time_ns() // 1_000_000 // HOUR_MS - 2) * HOUR_MS - 180_000
    with ExitStack() as stack:
        both = west, east = start_groups(stack, release, "history", 2)
        put_shape(west, "site:square", square(2, 2))
        create_trigger(west, "visits", {"subjects": "van:", "fences": "site:"})
        create_webhook(east)
        create_history_rule(west, "vans", {"subjects": "van:", "retention": "30d"})
        options = {"retention": "7d", "minInterval": "1m", "into": "rides:"}
        create_history_rule(east, "bikes", {"subjects": "bike:", **options})
        create_history_rule(west, "deleted", {"subjects": "ship:", "retention": "1d"})
        west.call("DELETE", "/nomad/v1/history/rules/deleted")
        history = write_tracks(west, east, start_ms)
        write_silences(west, start_ms)
        events = {name: await_events(west, name, 2) for name in ("visits", "offline")}
        responses = read_rules(west) | read_history_rules(west)
        responses |= read_hits(west, "within?bbox=0,0,10,10&maxAge=1h")
        save_snapshot(release, "history", west)
        expected = read_and_stop(both, ["van:deleted", "bike:thinned"])
    expected |= {"history": history, "events": events, "responses": responses}
    visit = {"trigger": "visits", "subject": "van:parked", "fence": "site:square"}
    expected["nextExit"] = {**visit, "kind": "exit", "cause": "moved", "sequence": 2}
    silence = {"trigger": "offline", "subject": "phone:silent"}
    expected["nextResumed"] = {**silence, "kind": "resumed", "sequence": 2}
    archive(release, "history", expected)


def record_fields(release: Release) -> None:
    """Two groups with a paired fence, an alert, recorded fields and a heartbeat.

    Their snapshot has format 3. The second snapshot of their chain has new and changed
    segments, and lacks an object of the first.
    """
    start_ms = (time.time_ns() // 1_000_000 // HOUR_MS - 2) * HOUR_MS
    segments = "/nomad/v1/objects?scope=network&prefix=history:"
    with ExitStack() as stack:
        both = west, east = start_groups(stack, release, "fields", 2)
        order = {"geometry": square(2, 2), "properties": {"courier": "van:paired"}}
        put_shape(west, "order:17", {"type": "Feature", **order})
        paired = {"subjects": "van:", "fences": "order:", "pairBy": "courier"}
        create_trigger(west, "arrivals", paired)
        alert = {"subjects": "van:", "where": "speed > 25", "fields": ["speed"]}
        create_trigger(east, "speeding", alert)
        create_trigger(west, "offline", {"subjects": "phone:", "silentMs": HOUR_MS})
        rule = {"subjects": "van:", "retention": "30d", "fields": ["speed", "loaded"]}
        create_history_rule(west, "vans", rule)

        for subject in ("van:unchanged", "van:erased", "van:gone"):
            report(west, subject, start_ms, 3, patch={"speed": 13.5, "loaded": True})
            west.call("DELETE", object_path(subject))
        west.put("cancelled", b"only in the first snapshot")
        wait_until("the segments", lambda: len(west.items(segments)) == 3)
        await_pending(west, 0)
        extend_chain(release, "fields", west)

        west.call("DELETE", object_path("cancelled"))
        west.call("DELETE", "/nomad/v1/history?id=van:gone")
        erased_ms = start_ms + REPORT_INTERVAL_MS
        report(west, "van:erased", start_ms + 3 * REPORT_INTERVAL_MS)
        erased = f"id=van:erased&from={erased_ms}&to={erased_ms}"
        west.call("DELETE", f"/nomad/v1/history?{erased}")
        report(east, "van:added", start_ms, 2, x=8, y=8, patch={"speed": 0})
        east.call("DELETE", object_path("van:added"))
        report(west, "van:speeding", start_ms, x=2, y=2, patch={"speed": 27.5})
        # Only the stored state of this visit gives the next exit.
        report(west, "van:paired", start_ms, x=2, y=2)
        acknowledge_only_event(west, "arrivals")
        report(west, "phone:resting", start_ms)
        west.send_json("POST", object_path("phone:resting") + "/heartbeat", {})
        pending = 2
        await_pending(west, pending)

        lengths = {"van:unchanged": 3, "van:erased": 3, "van:gone": 0, "van:added": 2}
        tracks = read_tracks(west, lengths | {"van:speeding": 1, "van:paired": 1})
        events = {"speeding": await_events(west, "speeding", 1)}
        events["offline"] = await_events(west, "offline", 0)
        responses = read_rules(west) | read_history_rules(west)
        save_snapshot(release, "fields", west)
        extend_chain(release, "fields", west)
        absent = ["cancelled", "van:unchanged", "van:gone", "van:added"]
        expected = read_and_stop(both, absent)
    erasure = {"subject": "van:erased", "timeMs": erased_ms}
    expected["history"] = {"tracks": tracks, "pending": pending, "erased": erasure}
    visit = {"trigger": "arrivals", "subject": "van:paired", "fence": "order:17"}
    expected["nextExit"] = {**visit, "kind": "exit", "cause": "moved", "sequence": 2}
    archive(release, "fields", expected | {"events": events, "responses": responses})


def leave_waiting_moves(release: Release, xs: Sequence[float]) -> None:
    """Kills three members. Only the first one's outbox has its subjects' tracks."""
    start_ms = time.time_ns() // 1_000_000 - 600_000
    timed = ("van:timed", "van:recorded", "bike:recorded")
    with ExitStack() as stack:
        first, *others = start_members(stack, release, "waiting-moves")
        put_shape(first, "site:square", square(2, 2))
        create_trigger(first, "visits", {"subjects": "van:", "fences": "site:"})
        for name, prefix in (("vans", "van:recorded"), ("bikes", "bike:")):
            create_history_rule(first, name, {"subjects": prefix, "retention": "30d"})
        for subject in (*timed, "van:untimed", "van:updated"):
            first.put(subject, b"replicated")
        for node in others:
            node.kill()

        fast = {"nomad-mode": "fast"}
        first.put("van:updated", b"pending", fast)
        first.put("van:created", b"pending", {"nomad-position": f"{xs[0]},2", **fast})
        for number, x in enumerate(xs):
            time_ms = start_ms + number * REPORT_INTERVAL_MS
            for subject in timed:
                move_fast(first, subject, {"x": x, "y": 2, "recordedAt": time_ms})
            for subject in ("van:untimed", "van:updated", "van:created"):
                move_fast(first, subject, {"x": x, "y": 2})


def record_waiting_moves(release: Release) -> None:
    """Three killed members, with fast moves of subjects in the first one's outbox."""
    # The fence covers 1 to 3. Some moves cross nothing, and the last one is such a move.
    xs = (5, 4.5, 4, 2.5, 2, 1.5, 0.5, 2, 4, 2.5, 2.25)
    crossings = [
        ("enter", 2.5),
        ("exit", 0.5),
        ("enter", 2),
        ("exit", 4),
        ("enter", 2.5),
    ]
    vans = ("van:created", "van:recorded", "van:timed", "van:untimed", "van:updated")
    leave_waiting_moves(release, xs)
    expected = pack(release, "waiting-moves")

    # What the release itself makes of these directories is what later ones must serve.
    with ExitStack() as stack:
        nodes: list[Node] = []
        for number in range(3):
            bootstrap = nodes[0] if nodes else None
            nodes.append(Node(release, f"waiting-moves/node-{number}", bootstrap))
            stack.callback(nodes[-1].kill)
            wait_until("the node's start", nodes[-1].running)
        first, *_ = (stack.enter_context(ready(node)) for node in nodes)
        first.await_empty_outbox()
        events = await_events(first, "visits", len(vans) * len(crossings))
        recorded = ("van:recorded", "bike:recorded")
        tracks = read_tracks(first, dict.fromkeys(recorded, len(xs)))
        pending = len(recorded) * len(xs)
        await_pending(first, pending)
        expected |= {"nodes": [describe(node) for node in nodes], "absent": []}
        expected |= {"objects": read_objects(first), "lost": []}
    found = [(it["subject"], it["kind"], it["position"]["x"]) for it in events]
    if found != [(van, *crossing) for van in vans for crossing in crossings]:
        raise SystemExit(f"the events are not those of the crossings: {found}")
    # An event gets its id when the move is applied, which each test does anew.
    for event in events:
        del event["id"]
    expected["events"] = {"visits": events}
    expected["history"] = {"tracks": tracks, "pending": pending}
    write_json(release.out / "waiting-moves.json", expected)


def record_balanced(release: Release) -> None:
    """Two killed groups with labels and zones, whose objects a paused plan divides."""
    with ExitStack() as stack:
        nodes: list[Node] = []
        for label in ("first", "second"):
            for zone in "abc":
                data_dir = f"balanced/node-{len(nodes)}"
                bootstrap = nodes[0] if nodes else None
                node = Node(release, data_dir, bootstrap, profile=Profile(label, zone))
                nodes.append(stack.enter_context(ready(node)))
        first, second = nodes[0], nodes[3]

        def balance() -> Json:
            return first.call("GET", "/nomad/v1/balance").json()

        def is_settled(node: Node) -> bool:
            status = node.status()
            return bool(status["survivesZoneLoss"] and not status.get("change"))

        wait_until("three zones", lambda: all(map(is_settled, nodes)))
        wait_until("two groups", lambda: balance()["state"] == "below-floor")
        # While balancing is off, the objects without a position stay in the first group.
        first.send_json("PUT", "/nomad/v1/balance", {"mode": "off"})
        for number in range(20):
            first.put(f"crowd-{number}", b"ada", {"nomad-position": f"1,{number / 10}"})
            first.put(f"item-{number}", b"a sword")
        first.send_json("PUT", "/nomad/v1/balance", {"mode": "all"})

        def is_even() -> bool:
            status = balance()
            loads = [group["load"] for group in status["groups"] if group["load"]]
            counts = [load["objects"] for load in loads if not load["misplaced"]]
            return bool(status["state"] == "even" and sum(counts) == 40)

        wait_until("even groups", is_even)
        first.send_json("PUT", "/nomad/v1/balance", {"paused": True})
        plans = [
            {member: group[member] for member in ("name", "label", "plan")}
            for group in balance()["groups"]
        ]
        responses = {
            "/nomad/v1/balance": {"mode": "all", "paused": True, "groups": plans},
            "/nomad/v1/status": {"survivesZoneLoss": True},
        }
        await_publication(nodes)
        expected = {
            "nodes": [describe(node) for node in nodes],
            "objects": read_objects(first, second),
            "absent": [],
            "lost": [],
            "responses": responses,
        }
    archive(release, "balanced", expected)


def record_secure(release: Release) -> None:
    """Two groups in mode `enforced`, with their network key, tokens and a revocation."""
    directory = release.scratch / "secure/secrets"
    directory.parent.mkdir()
    release.run("network", "init", str(directory))

    def token(subject: str, *grants: str) -> str:
        options = [*(f"--grant={grant}" for grant in grants), "--ttl", TOKEN_LIFETIME]
        options += ["--network-key", str(directory / "network.key")]
        return release.run("token", "create", subject, *options).strip()

    tokens = {
        "admin": token("operator", "admin"),
        "reader": token("plain", "read:{sub}"),
        "revoked": token("mallory", "read:*"),
    }
    with ExitStack() as stack:
        secrets = Secrets(directory, tokens["admin"])
        both = west, east = start_groups(stack, release, "secure", 2, secrets)
        absent = write_objects(west, True)
        west.put("created-remotely", b"a dune", {"nomad-position": "9,9"})
        if release.has("history"):
            # A move under a speed limit stores the object's allowance.
            tokens["walker"] = token("moved", "move:{sub}", "speed:1")
            walker = {"authorization": f"Bearer {tokens['walker']}"}
            path, step = object_path("moved") + "/position", b'{"x":2.5,"y":1}'
            wait_until(
                "a move within the speed limit",
                lambda: west.request("PUT", path, step, walker).status == 204,
            )
        west.send_json("POST", "/nomad/v1/revocations", {"subject": "mallory"})
        wait_until("the revocation", lambda: east.items("/nomad/v1/revocations"))
        if release.has("recover"):
            save_snapshot(release, "secure", east)
        expected = read_and_stop(both, absent)
    archive(release, "secure", {**expected, "tokens": tokens})


def record_intents(release: Release) -> None:
    """Three groups, killed with the intents of a committed and a pending transaction."""
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor())
        nodes = first, second, third = start_groups(stack, release, "intents", 3)
        # The lowest id of each transaction is its primary, in the first group.
        for number, node in enumerate(nodes):
            node.put(f"committed-{number}", b"100")
            node.put(f"pending-{number}", b"100")
        await_publication(nodes)
        # The first node learns the homes now, since a paused group has directory entries.
        for number in range(3):
            read_object(first, f"committed-{number}")
            read_object(first, f"pending-{number}")
        committed, pending = (
            transaction(key, *(increment(f"{name}-{number}", 1) for number in range(3)))
            for key, name in enumerate(("committed", "pending"), 1)
        )

        # The commit waits for the second group until the third has locked its object
        # and is paused, so that the third never applies its intent.
        second.process.send_signal(signal.SIGSTOP)
        response = pool.submit(first.transact, committed)
        third.await_intents(1)
        # This round follows the lock's on the same link, so the lock has been answered.
        first.call("GET", object_path("pending-2"))
        third.process.send_signal(signal.SIGSTOP)
        second.process.send_signal(signal.SIGCONT)
        results = response.result().json()["results"]
        second.await_intents(0)

        pool.submit(first.transact, pending)
        second.await_intents(1)
        first.await_intents(2)
        for node in nodes:
            node.kill()
    expected = pack(release, "intents")

    # What the release itself makes of these directories is what later ones must serve.
    with ExitStack() as stack:
        nodes = start_groups(stack, release, "intents", 3)
        for node in nodes:
            node.await_intents(0)
        expected |= read_and_stop(nodes, [])
    for object_id, recorded in expected["objects"].items():
        value = b"101" if object_id.startswith("committed") else b"100"
        if recorded["value"] != encode(value):
            raise SystemExit(f"{object_id} is not {value!r}: {recorded}")
    expected["committed"] = [{**committed, "results": results}]
    write_json(release.out / "intents.json", expected)


def help_texts(release: Release, *command: str) -> Iterator[str]:
    yield " ".join(["$ nomad", *command, "-h\n"]) + release.run(*command, "-h")
    for name in release.subcommands(*command):
        yield from help_texts(release, *command, name)


def metric_lines(exposition: str) -> list[str]:
    """Reduces metrics to their types, and their samples' names and label names."""
    lines = set()
    for line in exposition.splitlines():
        if line.startswith("# TYPE "):
            lines.add(line)
        elif not line.startswith("#"):
            name = re.split(r"[{ ]", line)[0]
            labels = sorted(re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', line))
            lines.add(" ".join([name, *labels]))
    return sorted(lines)


def record_interfaces(release: Release, commit: str) -> None:
    out = release.out
    (out / "cli.txt").write_text("\n".join(help_texts(release)), encoding="utf-8")
    (out / "config.yaml").write_text(release.run("config", "check"), encoding="utf-8")
    extract(commit, out, "proto")
    with ready(Node(release, "interfaces")) as node:
        write_json(out / "openapi.json", node.call("GET", "/nomad/openapi.json").json())
        node.put("item", b"so that the request metrics have samples")
        if release.has("trigger"):
            create_trigger(node, "visits", {"subjects": "van:", "fences": "site:"})
            wait_until(
                "the trigger's metrics",
                lambda: b"\nnomad_trigger_ready{" in node.call("GET", "/metrics").body,
            )
        if release.has("history"):
            create_history_rule(node, "vans", {"subjects": "van:", "retention": "1d"})
            wait_until(
                "the rule's metrics",
                lambda: b"nomad_history_waiting{" in node.call("GET", "/metrics").body,
            )
        metrics = metric_lines(node.call("GET", "/metrics").body.decode())
        (out / "metrics.txt").write_text("\n".join(metrics) + "\n", encoding="utf-8")


def extract(commit: str, target: Path, *paths: str) -> None:
    tree = subprocess.check_output(["git", "archive", commit, *paths], cwd=REPOSITORY)
    subprocess.run(["tar", "-xmC", target], input=tree, check=True)


def build(commit: str, scratch: Path) -> Path:
    source = scratch / "source"
    source.mkdir()
    extract(commit, source)
    env = {**os.environ, "CARGO_TARGET_DIR": str(source / "target")}
    command = ["cargo", "build", "--locked", "--bin", "nomad"]
    subprocess.run(command, cwd=source, env=env, check=True)
    return source / "target/debug/nomad"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="the released commit")
    parser.add_argument("--binary", type=Path, help="its binary (default: build it)")
    args = parser.parse_args()
    resolve = ["git", "rev-parse", "--verify", f"{args.commit}^{{commit}}"]
    commit = subprocess.check_output(resolve, cwd=REPOSITORY, text=True).strip()
    name = args.commit if commit.startswith(args.commit) else commit[:7]
    target = HERE / "releases" / name

    with tempfile.TemporaryDirectory(prefix="nomad-compat-") as directory:
        scratch = Path(directory)
        binary = args.binary.resolve() if args.binary else build(commit, scratch)
        release = Release(binary, scratch, scratch / "out")
        release.out.mkdir()
        record_interfaces(release, commit)
        record_standalone(release)
        record_group(release)
        if release.has("move-home"):
            record_two_groups(release)
        if release.has("txn"):
            record_intents(release)
            record_long_ids(release)
            record_secure(release)
        if release.has("trigger"):
            record_triggers(release)
            record_long_fences(release)
            record_balanced(release)
        if release.has("history"):
            record_history(release)
        if release.has("recover"):
            record_fields(release)
            if release.has_fast_moves():
                record_waiting_moves(release)
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(release.out, target)
    print(f"recorded {target.relative_to(REPOSITORY)}")


if __name__ == "__main__":
    main()
