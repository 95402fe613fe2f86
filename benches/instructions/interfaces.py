"""Clients that send requests in lockstep: all of a step at once, and the next step after the last response."""

import json
import queue
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Protocol

import grpc  # type: ignore[import-untyped,import-not-found,unused-ignore]
from fleet import Node, check

Json = dict[str, Any]

TIMEOUT_S = 60
sys.path.append(str(Path(__file__).resolve().parents[2] / "proto"))


@dataclass(frozen=True)
class Request:
    """One operation, in the form of each interface that has it."""

    # REST; the path is below /nomad/v1.
    method: str
    path: str
    body: bytes | None = None
    headers: dict[str, str] = field(default_factory=dict)
    # gRPC: a method of the storage or the spatial service, and its request.
    call: str = ""
    message: Json = field(default_factory=dict)
    # The fields of a `PipelineOperation`.
    pipelined: Json = field(default_factory=dict)
    mode: str = ""
    # The number of objects that a query must find.
    items: int | None = None

    def check_items(self, found: Sequence[object]) -> None:
        check(self.items in (None, len(found)), f"{self.path} has found {len(found)} objects instead of {self.items}")


@contextmanager
def arriving_together(node: Node, requests: Sequence[Request]) -> Iterator[None]:
    """Stops the node while several requests are sent, so that its batches have the same size in each run."""
    if len(requests) > 1:
        node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


class Client(Protocol):
    def step(self, requests: Sequence[Request]) -> None: ...


class Rest:
    """HTTP/1.1, with a connection for each request of a step."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.connections: list[HTTPConnection] = []

    def step(self, requests: Sequence[Request]) -> None:
        while len(self.connections) < len(requests):
            self.connections.append(HTTPConnection("127.0.0.1", self.node.rest, timeout=TIMEOUT_S))
        sent = list(zip(self.connections, requests, strict=False))
        with arriving_together(self.node, requests):
            for connection, request in sent:
                mode = {"nomad-mode": request.mode} if request.mode else {}
                connection.request(request.method, f"/nomad/v1/{request.path}", request.body, request.headers | mode)
        for connection, request in sent:
            response = connection.getresponse()
            body = response.read()
            check(response.status < 300 and b'"code":"' not in body, f"{request.path}: {response.status} {body[:300]!r}")
            if request.items is not None:
                request.check_items(json.loads(body)["items"])


class Grpc:
    """Unary calls on one connection."""

    def __init__(self, node: Node) -> None:
        channel = grpc.insecure_channel(f"127.0.0.1:{node.ports['STORAGE']}", [("grpc.enable_http_proxy", 0)])
        self.node = node
        self.methods: Json = {}
        for service in ("SpatialService", "GroupStorageService"):
            messages, services = grpc.protos_and_services(f"{service}.proto")
            stub = getattr(services, f"{service}Stub")(channel)
            for method in messages.DESCRIPTOR.services_by_name[service].methods:
                self.methods[method.name] = getattr(stub, method.name), getattr(messages, method.input_type.name, None)

    def step(self, requests: Sequence[Request]) -> None:
        calls = [(self.methods[it.call], it) for it in requests]
        messages = [(method, message_type(**it.message), it.mode) for (method, message_type), it in calls]
        with arriving_together(self.node, requests):
            futures = [
                method.future(message, timeout=TIMEOUT_S, metadata=[("nomad-mode", mode)] if mode else [])
                for method, message, mode in messages
            ]
            # Another thread writes the calls.
            time.sleep(0.003 if len(requests) > 1 else 0)
        for future, request in zip(futures, requests, strict=True):
            response = future.result()
            check(getattr(response, "result", True), f"{request.call} has failed: {response}")
            request.check_items(getattr(response, "items", []))


class Stream:
    """The gRPC pipeline, or `StreamPositions` for live moves, with one message for each step."""

    def __init__(self, node: Node) -> None:
        self.methods = Grpc(node).methods
        self.outgoing: queue.SimpleQueue[object] = queue.SimpleQueue()
        self.incoming: Any = None

    def step(self, requests: Sequence[Request]) -> None:
        is_live = requests[0].mode == "live"
        method, message_type = self.methods["StreamPositions" if is_live else "pipeline"]
        if self.incoming is None:
            self.incoming = method(iter(self.outgoing.get, None), metadata=[("nomad-mode", "live")] if is_live else [])
        if is_live:
            self.outgoing.put(message_type(moves=[it.message for it in requests]))
            refused = next(self.incoming).refused
            return check(not refused, f"the stream has refused {refused}")
        pending = dict(enumerate(requests, 1))
        operations = [{"tag": tag, "mode": it.mode, **it.pipelined} for tag, it in pending.items()]
        self.outgoing.put(message_type(operations=operations))
        while pending:
            for it in next(self.incoming).results:
                check(it.result.status < 300, f"the pipeline has returned {it.result}")
                pending.pop(it.tag).check_items(it.page.items)
