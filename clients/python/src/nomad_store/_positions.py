"""A stream of live moves that retains each object's newest position, and all timed reports."""

import asyncio
import math
import threading
import time

from ._arguments import check_types, checked
from ._errors import Invalid, NomadError, OutcomeUnknown, Unavailable, stream_error
from ._model import (
    Point,
    RefusedMove,
    Time,
    decode_point,
    encode_detail,
    encode_point,
    to_json,
    to_unix_ms,
    to_utf8,
)
from ._move_queue import MoveQueue, QueuedMove
from ._stream import Dialer, Refusal, Registry, Socket, Stream, cancel, when_collected
from ._transport import Failure, Transport

WAITING_MAX = 10_000
MESSAGE_MOVES_MAX = 400
"""This many moves fit into a message of 1 MiB, whatever their ids."""
REFUSALS_MAX = 100
ID_BYTES_MAX = 1024
RECORDED_AT_MS_MAX = 2**53 - 1

Moves = list[QueuedMove]


def _recorded_at_ms(recorded_at: Time) -> int:
    check_types("send", {"recorded_at": recorded_at}, ())
    time_ms = to_unix_ms(recorded_at)
    # A node would take 0 for no time, and refuse the whole message for a negative one.
    if time_ms is None or not 0 < time_ms <= RECORDED_AT_MS_MAX:
        raise Invalid(f"recorded_at is {recorded_at}, but must be a time in Unix seconds above 0")
    return time_ms


class AsyncPositionStream(Stream):
    """Sends live moves in the background, through another node if its own fails."""

    def __init__(self, transport: Transport, registry: Registry, *, upsert: bool) -> None:
        super().__init__(transport, registry)
        self._upsert = bool(upsert)
        self._dialer, self._socket = Dialer(transport), Socket(transport)
        self._lock = threading.Lock()
        """Guards the next two, since any thread may send."""
        self._waiting = MoveQueue()
        self._is_sending = False
        self._refused: list[RefusedMove] = []
        self._seq = 0
        self._task: asyncio.Task[None] | None = None
        """Runs while there are unacknowledged moves."""

    def send(
        self,
        id: str,
        position: Point,
        *,
        detail: bytes | None = None,
        recorded_at: Time | None = None,
    ) -> None:
        """Queues a move, in place of any unsent one of this object. `detail` has up to 64 bytes.

        A move with `recorded_at` replaces none and is never replaced.
        """
        loop = self._running_loop()
        if not 0 < len(to_utf8(id)) <= ID_BYTES_MAX:
            raise Invalid(f"the id {id!r:.80} does not have 1 to {ID_BYTES_MAX} bytes")
        members: dict[str, object] = {"id": id, "position": encode_point(position)}
        if detail is not None:
            members["detail"] = encode_detail(detail)
        if recorded_at is not None:
            members["recordedAt"] = _recorded_at_ms(recorded_at)
        move = QueuedMove(id, members)
        with self._lock:
            if len(self._waiting) >= WAITING_MAX and not self._waiting.replaces(move):
                raise Unavailable(f"{WAITING_MAX} moves are waiting to be sent; flush first")
            self._waiting.add(move)
            was_sending, self._is_sending = self._is_sending, True
        if not was_sending:
            loop.call_soon_threadsafe(self._ensure_task)

    @checked
    async def flush(self, *, timeout: float | None = None) -> list[RefusedMove]:
        """Waits until all moves are acknowledged. Returns those refused since the last flush."""
        self._running_loop()
        self._ensure_task()
        if self._task is not None:
            left = self._transport.deadline(timeout) - time.monotonic()
            _, pending = await asyncio.wait([self._task], timeout=max(left, 0))
            if pending:
                raise OutcomeUnknown("some moves are not acknowledged, and are still resent")
        if self._is_closed:
            raise OutcomeUnknown("the stream was closed before all moves were acknowledged")
        self._check_usable()
        refused, self._refused = self._refused, []
        return refused

    async def _start(self, deadline: float) -> None:
        when_collected(self, self._running_loop(), self._socket.abort)
        while not self._socket.is_open:
            try:
                await self._connect(deadline)
            except Failure as failure:
                self._dialer.recover(failure, deadline)
        self._dialer.succeed()

    async def _connect(self, deadline: float) -> None:
        node, token = await self._dialer.next_attempt(deadline)
        timeout = min(self._transport.attempt_timeout, deadline - time.monotonic())
        await self._socket.connect(node, token, timeout)

    async def _stop(self) -> None:
        await cancel(self._task)
        self._socket.abort()

    def _ensure_task(self) -> None:
        is_usable = not self._is_closed and self._error is None
        if self._task is None and self._is_sending and is_usable:
            self._task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        try:
            while self._continues():
                await self._send_some()
        except NomadError as error:
            self._error = error
        finally:
            self._task = None

    def _continues(self) -> bool:
        with self._lock:
            self._is_sending = bool(self._waiting)
            return self._is_sending

    async def _send_some(self) -> None:
        moves: Moves = []
        try:
            if not self._socket.is_open:
                await self._connect(self._transport.deadline())
            with self._lock:
                moves = self._waiting.take(MESSAGE_MOVES_MAX)
            refusals = await self._exchange(moves)
            moves = self._record(moves, refusals)
            if moves:
                raise Failure(Unavailable("the node cannot take some moves now"))
            self._dialer.succeed()
        except Failure as failure:
            with self._lock:
                self._waiting.put_back(moves)
            self._socket.abort()
            self._dialer.recover(failure, math.inf)

    async def _exchange(self, moves: Moves) -> list[Refusal]:
        self._seq += 1
        batch = {"seq": self._seq, "moves": [it.members for it in moves], "upsert": self._upsert}
        deadline = self._transport.deadline(self._transport.attempt_timeout)
        await self._socket.send(to_json({"positions": batch}), deadline - time.monotonic())
        while True:
            message, _ = await self._socket.receive(deadline - time.monotonic())
            for ack in message.get("acks", ()):
                if ack.get("seq") == self._seq:
                    return ack.get("refused", [])
            for event in message.get("events", ()):
                if event["kind"] == "error":
                    raise Failure(stream_error(event.get("code", ""), event.get("message", "")))

    def _record(self, moves: Moves, refusals: list[Refusal]) -> Moves:
        """Records the final refusals, and returns the moves that another attempt may get in."""
        again = set()
        for refusal in refusals:
            id, code = refusal.get("id", ""), refusal["code"]
            if code in ("UNAVAILABLE", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED"):
                again.add(refusal.get("index", 0))
            elif len(self._refused) < REFUSALS_MAX:
                position = decode_point(refusal.get("position"))
                self._refused.append(RefusedMove(id, code, refusal.get("message", ""), position))
        return [move for index, move in enumerate(moves) if index in again]
