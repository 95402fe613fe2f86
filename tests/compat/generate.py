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
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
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
# The last second of the year 9999.
DISTANT_EXPIRY = "253402300799"
# The headers that describe an object. data.rs compares the ones that are recorded.
OBJECT_HEADERS = (
    "etag",
    "content-type",
    "last-modified",
    "nomad-expires",
    "nomad-position",
    "nomad-position-detail",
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


class Node:
    """A process of the released binary."""

    def __init__(
        self,
        release: Release,
        data_dir: str,
        bootstrap: "Node | None" = None,
        position: tuple[float, float] | None = None,
    ) -> None:
        """Starts a peer, or a dedicated super-peer if it has a position."""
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

    def request(
        self, method: str, path: str, body: bytes = b"", headers: Headers | None = None
    ) -> Response:
        address = self.running()["REST"]
        connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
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
    expected |= {"network": NETWORK, "stoppedAtMs": time.time_ns() // 1_000_000}
    write_json(release.out / f"{name}.json", expected)
    # Journals are preallocated: as sparse files they cost nothing.
    options = ["--sparse", "--hole-detection=raw", "--sort=name", "--mtime=@0"]
    options += ["--owner=0", "--group=0", "--numeric-owner", "--format=gnu"]
    options += ["--exclude=addresses.json", "--use-compress-program=gzip -9n"]
    target = release.out / f"{name}.tar.gz"
    source = release.scratch / name
    subprocess.run(["tar", *options, "-cf", target, "-C", source, "."], check=True)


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
        expected = {"nodes": [describe(node)], "absent": absent, "lost": []}
        objects = read_objects(node)
        overlay_tier = write_overlay_tier(release, node)
        if release.has("snapshot"):
            url = "http://" + node.running()["REST"]
            snapshot = release.run("snapshot", "--url", url)
            (release.out / "standalone.snapshot").write_text(snapshot, encoding="utf-8")
        node.stop()
    archive(release, "standalone", {**expected, **overlay_tier, "objects": objects})


def record_group(release: Release) -> None:
    """Three members. The first is killed with writes that only its outbox has."""
    with ExitStack() as stack:
        first = stack.enter_context(ready(Node(release, "group/node-0")))
        others = [
            stack.enter_context(ready(Node(release, f"group/node-{number}", first)))
            for number in (1, 2)
        ]

        def is_stable(node: Node) -> bool:
            status = node.status()
            voters = [member for member in status["members"] if member["voter"]]
            return len(voters) == 3 and not status.get("change")

        wait_until("three voters", lambda: all(map(is_stable, [first, *others])))
        has_positions = release.has("move")
        absent = write_objects(first, has_positions)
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
        if has_positions:
            path = object_path("outbox-moved") + "/position"
            headers = {"content-type": "application/json", **fast}
            first.call("PUT", path, b'{"x":4.5,"y":6}', headers)
        for object_id in ("outbox-created", "outbox-updated", "outbox-moved"):
            objects[object_id] = read_object(first, object_id, "fast")
        del objects["outbox-deleted"]
        absent.append("outbox-deleted")
        if first.status()["outbox"]["entries"] != 3 + has_positions:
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

        def is_published(node: Node) -> bool:
            metrics = node.call("GET", "/metrics").body.decode()
            return bool(re.search(r"_overlay_waiting_objects 0(\.0)?\n", metrics))

        wait_until("publication", lambda: all(map(is_published, both)))
        expected = {
            "nodes": [describe(node) for node in both],
            "objects": read_objects(*both),
            "absent": absent,
            "lost": read_lost(*both),
        }
        for node in both:
            node.stop()
    archive(release, "two-groups", expected)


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
    target = HERE / "releases" / commit[:7]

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
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(release.out, target)
    print(f"recorded {target.relative_to(REPOSITORY)}")


if __name__ == "__main__":
    main()
