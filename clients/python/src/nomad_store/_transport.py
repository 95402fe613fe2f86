"""Sends requests: discovery, failover, deadlines and the retry rules of clients/README.md."""

import asyncio
import base64
import enum
import json
import math
import os
import secrets
import ssl
import time
from collections import OrderedDict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import quote

import httpx

from . import _wire
from ._credentials import Authority, Tokens, TokenSource, authorization, tls_context
from ._errors import (
    LOGGER,
    Invalid,
    NomadError,
    NotDone,
    OutcomeUnknown,
    Unauthenticated,
    Unavailable,
    kind_of_status,
    recast,
    unknown,
)
from ._model import decode_point
from ._network import Network
from ._nodes import Nodes, backoff
from ._operations import BatchOperation
from ._pipeline import OPERATION_BYTES_MAX, OTHER_CALLS_MIN, Pipelined, Pipelines
from ._router import Router, Subject

CALLS_MAX = 64
"""Calls in flight. Further ones wait for their turn, until their deadline."""
DISCOVERY_INTERVAL_S = 60.0
DISCOVERY_RETRY_S = 1.0
LAST_KEYS_MAX = 1024
REQUEST_ID = "nomad-request-id"


class Resend(enum.Enum):
    """What may follow an attempt that a node may have executed."""

    READ = enum.auto()
    UNTIL_DEADLINE = enum.auto()
    WITHIN_WINDOW = enum.auto()
    NEVER = enum.auto()


@dataclass(frozen=True)
class Request:
    method: str
    target: str
    """The path and query after /nomad/v1."""
    resend: Resend
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None
    id: str = ""
    """The object that a write is about, or its first one."""
    is_operation: bool = False
    """Whether it is a batch of one operation, whose result stands for the response."""
    subject: Subject = None

    def as_retry_of(self, operation: Pipelined) -> "Request":
        headers = {"content-type": "application/x-ndjson", "nomad-mode": operation.mode}
        return Request("POST", "/batch", self.resend, headers, operation.text, self.id, True)


@dataclass(frozen=True)
class Response:
    headers: Mapping[str, str]
    body: bytes
    was_resent: bool = False
    """Whether an earlier attempt may have been executed too."""

    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def version(self) -> str:
        return self.headers["etag"].removeprefix("W/").strip('"')


class Failure(Exception):
    """A failed attempt. Its error is `OutcomeUnknown` if the node may have executed it."""

    def __init__(self, error: NomadError, retry_after: float = 0) -> None:
        super().__init__(str(error))
        self.error = error
        self.retry_after = retry_after

    @classmethod
    def of_response(cls, node: str, status: int, retry_after: str, body: bytes) -> "Failure":
        try:
            problem: _wire.Problem = json.loads(body)
            operation = problem.get("operation")
            error = kind_of_status(status)(
                problem["detail"],
                code=problem["code"],
                status=status,
                field=problem.get("field"),
                operation=operation["index"] if operation else None,
                request_id=problem.get("requestId"),
                position=decode_point(problem.get("position")),
            )
        except (ValueError, LookupError, AttributeError, TypeError):
            message = f"the response of {node}, with status {status}, is not from a nomad node"
            return cls(OutcomeUnknown(message, status=status))
        return cls(error, int(retry_after) if status == 429 and retry_after.isdecimal() else 0)


def response_of(node: str, result: _wire.ShownResult) -> Response:
    """Returns the response that an operation would have had as a request, or raises its failure."""
    headers, found = {"etag": result.get("version") or ""}, result.get("object")
    headers["nomad-home"] = result.get("home") or ""
    headers["nomad-warning"] = "; ".join(result.get("warnings", ()))
    headers["nomad-ignored"] = "true" if result.get("ignored") else ""
    if result["status"] >= 300:
        raise Failure.of_response(node, result["status"], "1", json.dumps(result).encode())
    if found is None:
        return Response(headers, json.dumps(result).encode())
    headers["content-type"] = found.get("contentType") or "application/octet-stream"
    headers["nomad-expires"] = str(found["ttl"])
    if position := found.get("position"):
        headers["nomad-position"] = ",".join(
            str(position.get(it)) for it in "xyz" if it in position
        )
    headers["nomad-position-detail"] = found.get("positionDetail") or ""
    headers["nomad-position-time"] = str(found.get("positionTime") or "")
    headers["nomad-position-live"] = "true" if found.get("positionLive") else ""
    return Response(headers, base64.b64decode(found["value"]))


def describe(node: str, error: BaseException) -> str:
    if isinstance(error, TimeoutError):
        return f"{node} has not responded in time"
    return f"the connection to {node} has failed: {str(error) or type(error).__name__}"


def announce_resend(age_s: float, previous_key: str | None) -> dict[str, str]:
    """Returns the header with which a node refuses a write whose key it may have forgotten."""
    age_ms = str(math.ceil(age_s * 1000))
    return {"nomad-resend": f"{age_ms},{previous_key}" if previous_key else age_ms}


class Transport:
    def __init__(
        self,
        addresses: Nodes,
        *,
        timeout: float,
        attempt_timeout: float,
        resend_window: float,
        discover: bool,
        pipeline: bool,
        route_fast: bool,
        token: TokenSource | None,
        ca: Authority | None,
    ) -> None:
        if not (timeout > 0 and attempt_timeout > 0 and resend_window >= 0):
            raise Invalid(
                f"timeout ({timeout}) and attempt_timeout ({attempt_timeout}) must be above 0, "
                f"and resend_window ({resend_window}) at least 0"
            )
        self.nodes = addresses
        self._router = Router(route_fast)
        self.tokens = Tokens(token)
        self.attempt_timeout = attempt_timeout
        self._timeout = timeout
        self._resend_window = resend_window
        self._next_discovery = -math.inf if discover else math.inf
        uses_tls = any(node.startswith("https:") for node in addresses.all)
        # Loading the system's authorities takes tens of milliseconds.
        tls = tls_context(ca) if uses_tls else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.network = Network(addresses.given, tls)
        self.last_keys: OrderedDict[str, str] = OrderedDict()
        """The key of the last successful write of each recently written id."""
        self._uses_pipeline = pipeline
        self._is_closed = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._pid = os.getpid()
        self._forget_loop()

    def _forget_loop(self) -> None:
        """Starts afresh with all that belongs to an event loop."""
        self.tokens.forget_loop()
        self._calls = asyncio.Semaphore(CALLS_MAX)
        self._in_flight = 0
        self._probes: set[asyncio.Task[None]] = set()
        self._pipelines = Pipelines(self.network, self.attempt_timeout / 2)
        # A pool serves one request at a time: httpx's cost grows with the square of a pool's size.
        self._pools: list[httpx.AsyncClient] = []
        self._idle_pools: list[httpx.AsyncClient] = []

    def enter_loop(self) -> asyncio.AbstractEventLoop:
        """Returns the running loop. A client moves to another only once its last one is closed."""
        loop = asyncio.get_running_loop()
        if self._loop is not None and (self._loop, self._pid) != (loop, os.getpid()):
            if not self._loop.is_closed():
                raise Invalid(
                    "the client is in use in another event loop or process; create one for each"
                )
            self._forget_loop()
        self._loop, self._pid = loop, os.getpid()
        return loop

    def _take_pool(self) -> httpx.AsyncClient:
        if self._idle_pools:
            return self._idle_pools.pop()
        limits = httpx.Limits(keepalive_expiry=30)
        pool = httpx.AsyncClient(
            verify=self.network.tls, timeout=None, limits=limits, trust_env=False
        )
        self._pools.append(pool)
        return pool

    def deadline(self, timeout: float | None = None) -> float:
        return time.monotonic() + (self._timeout if timeout is None else timeout)

    def check_open(self) -> None:
        if self._is_closed:
            raise Invalid("the client is closed; create a new one")

    async def close(self) -> None:
        self.enter_loop()
        self._is_closed = True
        for probe in self._probes:
            probe.cancel()
        if self._probes:
            await asyncio.wait(self._probes)
        for pool in self._pools:
            await pool.aclose()
        await self._pipelines.close()

    async def send(
        self, request: Request, deadline: float, operation: BatchOperation | None = None
    ) -> Response:
        """`operation` is the same call in the form that a pipeline takes."""
        self.enter_loop()
        for name, value in request.headers.items():
            if not (value.isascii() and value.isprintable() and value == value.strip()):
                raise Invalid(f"the {name} {value!r:.80} is not printable, trimmed ASCII")
        if time.monotonic() >= deadline:
            raise Unavailable("the deadline has passed before the request was sent")
        pipelined, is_small = None, len(request.body or b"") <= OPERATION_BYTES_MAX
        if operation and is_small and self._uses_pipeline and self._in_flight >= OTHER_CALLS_MIN:
            pipelined = Pipelined.of(operation, request.headers["nomad-mode"])
        try:
            async with asyncio.timeout(deadline - time.monotonic()):
                await self._calls.acquire()
        except TimeoutError:
            raise Unavailable(f"{CALLS_MAX} other calls were in flight throughout") from None
        self._in_flight += 1
        try:
            return await self._send_with_retries(request, pipelined, deadline)
        finally:
            self._in_flight -= 1
            self._calls.release()

    async def _send_with_retries(
        self, request: Request, pipelined: Pipelined | None, deadline: float
    ) -> Response:
        key = None if request.resend is Resend.READ else secrets.token_hex(16)
        window = {Resend.WITHIN_WINDOW: self._resend_window, Resend.NEVER: 0}
        is_uncertain, has_new_token, attempts, last_start = False, False, 0, deadline
        previous_key, first_start = self.last_keys.get(request.id), time.monotonic()
        last_refusal: NomadError | None = None
        subject, mode = request.subject, request.headers.get("nomad-mode")
        while True:
            if not is_uncertain:
                await self.discover(deadline)
            node, token, started = self.nodes.current, None, time.monotonic()
            attempts += 1
            if attempts == 1:
                node = self._router.choose(subject, mode, self._start_probe) or node
            try:
                token = await self.token(deadline)
                headers = authorization(token) | ({REQUEST_ID: key} if key else {})
                if is_uncertain and request.resend is Resend.WITHIN_WINDOW:
                    headers |= announce_resend(time.monotonic() - first_start, previous_key)
                response = None
                if pipelined and attempts == 1:
                    try:
                        response = await self._attempt_on_pipeline(
                            node, token, pipelined, key, deadline
                        )
                    except Failure:
                        request = request.as_retry_of(pipelined)
                        raise
                response = response or await self._attempt(node, request, headers, deadline)
                self._router.learn(subject, response.headers.get("nomad-home"))
                if warning := response.headers.get("nomad-warning"):
                    LOGGER.warning("%s", warning)
                if key is not None and request.resend is not Resend.NEVER:
                    self._remember(request.id, key)
                return replace(response, was_resent=True) if is_uncertain else response
            except Failure as failure:
                error, delay = failure.error, max(failure.retry_after, backoff(attempts))
            error.request_id = error.request_id or key
            may_retry = self.react(node, error, token, has_new_token)
            has_new_token |= isinstance(error, Unauthenticated)
            if isinstance(error, OutcomeUnknown) and key is not None:
                is_uncertain = True
                last_start = min(last_start, started + window.get(request.resend, math.inf))
            if error.code is not None and isinstance(error, Unavailable | OutcomeUnknown):
                last_refusal = error
            if key is None and error.code == "INTERNAL":
                raise recast(error, Unavailable, "the node has failed")
            if may_retry and time.monotonic() + delay < last_start:
                await asyncio.sleep(delay)
                if time.monotonic() < last_start:
                    continue
            # An attempt that the deadline has cut short says nothing about its node.
            if error.code is None and time.monotonic() >= deadline:
                error = last_refusal or error
            if is_uncertain:
                raise unknown(error)
            if may_retry and not isinstance(error, Unauthenticated):
                summary = f"gave up at the deadline, after {attempts} attempts. The last"
                raise recast(error, Unavailable, summary)
            raise error

    def _start_probe(self, node: str, group: str) -> None:
        task = asyncio.create_task(self._probe(node, group))
        self._probes.add(task)
        task.add_done_callback(self._probes.discard)

    async def _probe(self, node: str, group: str) -> None:
        # Only a node of the same network knows the group.
        request = Request("GET", f"/groups/{quote(group, safe='')}", Resend.READ)
        deadline = self.deadline(self.attempt_timeout)
        with suppress(Failure):
            await self._attempt(node, request, authorization(await self.token(deadline)), deadline)
            self._router.reachable.add(node)

    def _remember(self, id: str, key: str) -> None:
        self.last_keys[id] = key
        self.last_keys.move_to_end(id)
        if len(self.last_keys) > LAST_KEYS_MAX:
            self.last_keys.popitem(last=False)

    def react(self, node: str, error: NomadError, token: str | None, has_new_token: bool) -> bool:
        """Changes the node or the token after an error. Returns whether a retry may succeed."""
        if isinstance(error, Unauthenticated):
            return error.code is not None and self.tokens.forget(token) and not has_new_token
        if isinstance(error, NotDone) and not isinstance(error, Unavailable):
            return False
        if error.status != 429:
            self.nodes.leave(node)
            self._router.record_failure(node)
        return True

    async def token(self, deadline: float) -> str | None:
        try:
            self.check_open()
            async with asyncio.timeout(deadline - time.monotonic()):
                return await self.tokens.get()
        except TimeoutError:
            raise Failure(Unavailable("the token callback has not returned in time")) from None
        except NomadError as error:
            raise Failure(error) from None

    async def _attempt_on_pipeline(
        self, node: str, token: str | None, operation: Pipelined, key: str | None, deadline: float
    ) -> Response | None:
        """Returns None if the call has to be a request."""
        pipeline = self._pipelines.choose(node, token, operation.id)
        timeout = min(self.attempt_timeout, deadline - time.monotonic())
        if pipeline is None or (not pipeline.is_open and timeout < self.attempt_timeout):
            return None
        try:
            result = await pipeline.execute(operation, key, timeout)
        except NomadError as error:
            raise Failure(error) from None
        return None if result is None else response_of(node, result)

    async def _attempt(
        self, node: str, request: Request, headers: Mapping[str, str], deadline: float
    ) -> Response:
        if self._is_closed:
            raise Failure(Invalid("the client is closed; create a new one"))
        is_sent, pool = False, self._take_pool()
        is_new_connection = False

        async def trace(step: str, _: object) -> None:
            nonlocal is_sent, is_new_connection
            is_new_connection |= step == "connection.connect_tcp.complete"
            if step.endswith("send_request_headers.started"):
                # If the address changes hands after the check, the connection ends.
                if is_new_connection:
                    await self.network.check(node)
                is_sent = True

        timeout = min(self.attempt_timeout, deadline - time.monotonic())
        # The node then says what it has waited for, before the attempt ends.
        headers = {**headers, "nomad-timeout": str(max(round(min(timeout, 86_400) * 900), 1))}
        try:
            async with asyncio.timeout(timeout):
                response = await pool.request(
                    request.method,
                    f"{node}/nomad/v1{request.target}",
                    headers={**request.headers, **headers},
                    content=request.body,
                    extensions={"trace": trace},
                )
        except httpx.InvalidURL as error:
            raise Failure(Invalid(f"the request does not fit into a URL: {error}")) from None
        except (httpx.HTTPError, OSError) as error:
            kind = OutcomeUnknown if is_sent else Unavailable
            raise Failure(kind(describe(node, error))) from None
        finally:
            self._idle_pools.append(pool)
        if response.is_success and REQUEST_ID in response.headers:
            if not request.is_operation:
                return Response(response.headers, response.content)
            with suppress(ValueError, LookupError):
                return response_of(node, response.json())
        retry_after = response.headers.get("retry-after", "")
        raise Failure.of_response(node, response.status_code, retry_after, response.content)

    async def discover(self, deadline: float) -> None:
        """Reads the nodes' addresses if they are due, in at most half of the time left."""
        now, node = time.monotonic(), self.nodes.current
        if now < self._next_discovery:
            return
        self._next_discovery = now + DISCOVERY_RETRY_S
        deadline = (now + deadline) / 2
        try:
            request, token = Request("GET", "/groups", Resend.READ), await self.token(deadline)
            response = await self._attempt(node, request, authorization(token), deadline)
        except Failure as failure:
            if isinstance(failure.error, Unavailable | OutcomeUnknown):
                self.nodes.leave(node)
            return
        with suppress(ValueError, LookupError):
            table: _wire.Groups = response.json()
            if self.network.accept(table):
                self.nodes.learn(it["rest"] for group in table["groups"] for it in group["nodes"])
                self._router.set_groups(table, self.nodes.find)
            self._next_discovery = now + DISCOVERY_INTERVAL_S
