"""A stream of live moves that retains only each object's newest position."""

import asyncio
import itertools
import math
import time

from . import _wire
from ._errors import Invalid, NomadError, OutcomeUnknown, Unavailable, stream_error
from ._model import Point, RefusedMove, encode_point, to_json, to_utf8
from ._stream import Refusal, Socket, Stream, cancel
from ._transport import Failure, Transport

WAITING_MAX = 10_000
MESSAGE_MOVES_MAX = 400
"""This many moves fit into a message of 1 MiB, whatever their ids."""
REFUSALS_MAX = 100
ID_BYTES_MAX = 1024


class AsyncPositionStream(Stream):
    """Sends live moves in the background, through another node if its own fails."""

    def __init__(self, transport: Transport, registry: dict[int, Stream]) -> None:
        super().__init__(transport, registry)
        self._socket = Socket(transport)
        self._waiting: dict[str, _wire.Point] = {}
        self._refused: list[RefusedMove] = []
        self._seq = 0
        self._has_work = asyncio.Event()
        self._is_idle = asyncio.Event()
        self._is_idle.set()
        self._task: asyncio.Task[None] | None = None

    def send(self, id: str, position: Point) -> None:
        """Queues a move, in place of any unsent one of this object."""
        self._check_running()
        if not 0 < len(to_utf8(id)) <= ID_BYTES_MAX:
            raise Invalid(f"the id {id!r:.80} does not have 1 to {ID_BYTES_MAX} bytes")
        if len(self._waiting) >= WAITING_MAX and id not in self._waiting:
            raise Unavailable(f"{WAITING_MAX} moves are waiting to be sent; flush first")
        self._waiting[id] = encode_point(position)
        self._is_idle.clear()
        self._has_work.set()

    async def flush(self, *, timeout: float | None = None) -> list[RefusedMove]:
        """Waits until all moves are acknowledged. Returns those refused since the last flush."""
        self._check_running()
        try:
            async with asyncio.timeout(self._transport.deadline(timeout) - time.monotonic()):
                await self._is_idle.wait()
        except TimeoutError:
            raise OutcomeUnknown("some moves are not acknowledged, and are still resent") from None
        if self._is_closed:
            raise OutcomeUnknown("the stream was closed before all moves were acknowledged")
        self._check_usable()
        refused, self._refused = self._refused, []
        return refused

    async def _start(self, deadline: float) -> None:
        while not self._socket.is_open:
            try:
                await self._socket.open(deadline)
            except Failure as failure:
                self._socket.recover(failure, deadline)
        self._socket.succeed()
        self._task = asyncio.create_task(self._run())

    async def _stop(self) -> None:
        await cancel(self._task)
        self._socket.abort()
        self._is_idle.set()

    async def _run(self) -> None:
        try:
            while await self._has_work.wait():
                while self._waiting:
                    await self._send_some()
                self._has_work.clear()
                self._is_idle.set()
        except NomadError as error:
            self._error = error
            self._is_idle.set()

    async def _send_some(self) -> None:
        moves: dict[str, _wire.Point] = {}
        try:
            if not self._socket.is_open:
                await self._socket.open(self._transport.deadline())
            ids = list(itertools.islice(self._waiting, MESSAGE_MOVES_MAX))
            moves = {id: self._waiting.pop(id) for id in ids}
            refusals = await self._exchange(moves)
            moves = self._record(moves, refusals)
            if moves:
                raise Failure(Unavailable("the node cannot take some moves now"))
            self._socket.succeed()
        except Failure as failure:
            for id, position in moves.items():
                self._waiting.setdefault(id, position)
            self._socket.recover(failure, math.inf)

    async def _exchange(self, moves: dict[str, _wire.Point]) -> list[Refusal]:
        self._seq += 1
        listed = [{"id": id, "position": position} for id, position in moves.items()]
        request: bytes | None = to_json({"positions": {"seq": self._seq, "moves": listed}})
        deadline = self._transport.deadline(self._transport.attempt_timeout)
        while True:
            message = await self._socket.exchange(request, deadline - time.monotonic())
            request = None
            for ack in message.get("acks", ()):
                if ack.get("seq") == self._seq:
                    return ack.get("refused", [])
            for event in message.get("events", ()):
                if event["kind"] == "error":
                    raise Failure(stream_error(event.get("code", ""), event.get("message", "")))

    def _record(
        self, moves: dict[str, _wire.Point], refusals: list[Refusal]
    ) -> dict[str, _wire.Point]:
        """Records the final refusals, and returns the moves that another attempt may get in."""
        again = {}
        for refusal in refusals:
            id, code = refusal.get("id", ""), refusal["code"]
            if code in ("UNAVAILABLE", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED") and id in moves:
                again[id] = moves[id]
            elif len(self._refused) < REFUSALS_MAX:
                self._refused.append(RefusedMove(id, code, refusal.get("message", "")))
        return again
