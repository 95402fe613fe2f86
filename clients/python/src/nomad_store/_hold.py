"""A hold: keeps an object from expiring for as long as this client lives."""

import asyncio
import math
import random
import time

from ._arguments import checked
from ._errors import NomadError, OutcomeUnknown, stream_error
from ._model import present, to_json, to_ms
from ._stream import Dialer, Registry, Socket, Stream, cancel
from ._transport import Failure, Transport

SILENCE_MAX_S = 15.0
"""A node reports each renewal, every 10 s."""
NUMBER_MAX = 2**32 - 1


class AsyncHold(Stream):
    """Holds an object in the background, through another node if its own fails.

    `close` starts the grace. Unlike other streams, a hold also lasts if nothing refers to it.
    """

    def __init__(
        self, transport: Transport, registry: Registry, id: str, grace: float | None
    ) -> None:
        super().__init__(transport, registry)
        self._id, self._grace_ms = id, None if grace is None else to_ms(grace)
        self._dialer, self._socket = Dialer(transport), Socket(transport)
        self._number = random.SystemRandom().randrange(NUMBER_MAX)
        """Orders the attempts, so that a node which reads one late cannot replace a later one."""
        self._is_releasing = self._is_released = self._is_taken = False
        self._task: asyncio.Task[None] | None = None

    @property
    def error(self) -> NomadError | None:
        """Why the hold was lost, if it was: the object is gone, or another client holds it."""
        return self._error

    @checked
    async def release(self, *, timeout: float | None = None) -> None:
        """Ends the hold, and lets the object expire at once."""
        self._running_loop()
        deadline, self._is_releasing = self._transport.deadline(timeout), True
        try:
            await self._send_release()
        except Failure:
            self._socket.abort()
        if self._task is not None:
            await asyncio.wait([self._task], timeout=max(deadline - time.monotonic(), 0))
        await self.close()
        if not self._is_released:
            unknown = OutcomeUnknown("the release was not confirmed; the object expires by itself")
            raise self._error or unknown

    async def _start(self, deadline: float) -> None:
        while not self._is_taken:
            await self._attempt(deadline)
        self._task = asyncio.create_task(self._run())

    async def _stop(self) -> None:
        await cancel(self._task)
        self._socket.abort()

    async def _run(self) -> None:
        try:
            while not self._is_released:
                await self._attempt(math.inf)
        except NomadError as error:
            self._error = error
        self._socket.abort()

    async def _attempt(self, deadline: float) -> None:
        """Waits for the next status, or takes the hold if the last attempt has failed."""
        try:
            await (self._await_status(SILENCE_MAX_S) if self._is_taken else self._take(deadline))
        except Failure as failure:
            self._is_taken = False
            self._dialer.recover(failure, deadline)

    async def _take(self, deadline: float) -> None:
        node, token = await self._dialer.next_attempt(min(deadline, self._transport.deadline()))
        timeout = min(self._transport.attempt_timeout, deadline - time.monotonic())
        await self._socket.connect(node, token, timeout)
        self._number = self._number % NUMBER_MAX + 1
        hold = present({"id": self._id, "graceMs": self._grace_ms, "number": self._number})
        await self._socket.send(to_json({"hold": hold}), timeout)
        await self._await_status(timeout)
        self._is_taken = True
        await self._send_release()

    async def _send_release(self) -> None:
        if self._is_releasing and self._is_taken:
            await self._socket.send(to_json({"release": self._id}), self._transport.attempt_timeout)

    async def _await_status(self, timeout: float) -> None:
        deadline = time.monotonic() + timeout
        while True:
            message, _ = await self._socket.receive(deadline - time.monotonic())
            statuses = message.get("holds", [])
            for it in (*message.get("events", ()), *statuses):
                if it.get("code"):
                    raise Failure(stream_error(it.get("code", ""), it.get("message", "")))
            if statuses:
                self._is_released = statuses[-1].get("released", False)
                self._dialer.succeed()
                return
