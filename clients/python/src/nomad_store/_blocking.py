"""The blocking client: the asyncio one, on an event loop in a background thread."""

import asyncio
import concurrent.futures
import functools
import os
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar

from ._areas import Area, Around
from ._arguments import checked
from ._client import AsyncClient
from ._credentials import Authority
from ._errors import Invalid, NomadError
from ._hold import AsyncHold
from ._model import Event, Mode, Object, Point, RefusedMove, Time, Value
from ._positions import AsyncPositionStream
from ._stream import Stream, when_collected
from ._triggers import AsyncEvents, TriggerEvent
from ._view import AsyncView, Entries, EntryMap
from ._watch import AsyncWatch

P = ParamSpec("P")
T = TypeVar("T")
S = TypeVar("S", bound=Stream)
A = TypeVar("A")


def _serve(loop: asyncio.AbstractEventLoop) -> None:
    try:
        loop.run_forever()
        loop.run_until_complete(loop.shutdown_asyncgens())
    finally:
        loop.close()


class _Loop:
    """An event loop in a daemon thread. It runs until it is stopped, or nothing refers to it."""

    def __init__(self, close: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._pid = os.getpid()
        self._lock = threading.RLock()
        """Reentrant, since the garbage collector may close an iterator at any point."""
        self._loop = loop = asyncio.new_event_loop()
        self._close = close
        self._calls: set[concurrent.futures.Future[Any]] = set()
        self.is_stopped = False
        self._thread = threading.Thread(target=_serve, args=[loop], name="nomad-store", daemon=True)
        self._thread.start()
        when_collected(
            self, loop, lambda: loop.create_task(close()).add_done_callback(lambda _: loop.stop())
        )

    def check_process(self) -> None:
        if os.getpid() != self._pid:
            raise Invalid("the client is from before a fork; create one in each process")

    def _check_thread(self) -> None:
        if threading.current_thread() is self._thread:
            raise Invalid("on_change cannot wait for the client; pass the event to another thread")

    def run(self, start: Callable[[], Awaitable[T]]) -> T:
        async def call() -> T:
            return await start()

        self.check_process()
        self._check_thread()
        with self._lock:
            if self.is_stopped:
                raise Invalid("the client is closed; create a new one")
            future = asyncio.run_coroutine_threadsafe(call(), self._loop)
            self._calls.add(future)
        try:
            return future.result()
        finally:
            # Ends the call if the wait was interrupted, as by Ctrl-C.
            future.cancel()
            with self._lock:
                self._calls.discard(future)

    def call(self, function: Callable[[], None]) -> None:
        """Runs a function that does not wait, also from within `on_change`."""

        async def call() -> None:
            function()

        self.check_process()
        return function() if threading.current_thread() is self._thread else self.run(call)

    def stop(self) -> None:
        if os.getpid() != self._pid:
            return
        self._check_thread()
        with self._lock:
            if self.is_stopped:
                return
            self.is_stopped = True
            calls = [*self._calls, asyncio.run_coroutine_threadsafe(self._close(), self._loop)]
        # Each call has a deadline, or is a watch that `close` ends.
        concurrent.futures.wait(calls)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()


class _BlockingStream(Generic[S]):
    def __init__(self, loop: _Loop, stream: S) -> None:
        self._loop = loop
        self._stream = stream
        loop.run(stream.__aenter__)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        if not self._loop.is_stopped:
            self._loop.run(self._stream.close)


class Watch(_BlockingStream[AsyncWatch]):
    """An iterator over events. It ends when it is closed, which any thread may do."""

    @property
    def bookmark(self) -> str | None:
        """The token from which another watch can `resume` after the events so far."""
        return self._stream.bookmark

    def set_area(self, area: Area | Around) -> None:
        """Replaces the area. Only the differences are reported. A refusal ends the watch."""
        self._loop.call(lambda: self._stream.set_area(area))

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        if self._loop.is_stopped:
            raise StopIteration
        try:
            event = self._loop.run(lambda: anext(self._stream, None))
        except Invalid:
            # Another thread may have closed the client since the check above.
            if not self._loop.is_stopped:
                raise
            event = None
        if event is None:
            raise StopIteration
        return event


class View(_BlockingStream[AsyncView], EntryMap):
    """A map from id to entry that follows a watch, also through reconnects."""

    def set_area(self, area: Area | Around) -> None:
        """Replaces the area. If the node refuses that, the view fails."""
        self._loop.call(lambda: self._stream.set_area(area))

    def _entries(self) -> Entries:
        self._loop.check_process()
        return self._stream._entries()


class PositionStream(_BlockingStream[AsyncPositionStream]):
    """Sends live moves in the background, through another node if its own fails."""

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
        self._loop.check_process()
        self._stream.send(id, position, detail=detail, recorded_at=recorded_at)

    def flush(self, *, timeout: float | None = None) -> list[RefusedMove]:
        """Waits until all moves are acknowledged. Returns those refused since the last flush."""
        return self._loop.run(lambda: self._stream.flush(timeout=timeout))


class Hold(_BlockingStream[AsyncHold]):
    """Holds an object in the background, through another node if its own fails.

    `close` starts the grace.
    """

    @property
    def error(self) -> NomadError | None:
        """Why the hold was lost, if it was: the object is gone, or another client holds it."""
        return self._stream.error

    def release(self, *, timeout: float | None = None) -> None:
        """Ends the hold, and lets the object expire at once."""
        self._loop.run(lambda: self._stream.release(timeout=timeout))


class Events:
    """An iterator over a trigger's events. An event is handled once the next one is requested."""

    def __init__(self, loop: _Loop, events: AsyncEvents) -> None:
        self._loop, self._events = loop, events

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> TriggerEvent:
        event = self._loop.run(lambda: anext(self._events, None))
        if event is None:
            raise StopIteration
        return event

    def acknowledge(self) -> None:
        """Acknowledges all events so far, including the last."""
        self._loop.run(self._events.acknowledge)

    def close(self) -> None:
        """Acknowledges the handled events, and leaves the others to the next consumer."""
        if not self._loop.is_stopped:
            self._loop.run(self._events.aclose)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        """Without an exception, the last event counts as handled too."""
        try:
            if error is None:
                self.acknowledge()
        finally:
            self.close()

    def __del__(self) -> None:
        # At the exit, the loop's thread no longer runs.
        if not sys.is_finalizing():
            with suppress(Invalid):
                self.close()


def _call(
    method: Callable[Concatenate[AsyncClient, P], Awaitable[T]],
) -> Callable[Concatenate["Client", P], T]:
    @functools.wraps(method)
    def call(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._loop.run(lambda: method(self._client, *args, **kwargs))

    return call


def _iterator(
    method: Callable[Concatenate[AsyncClient, P], AsyncIterator[T]],
) -> Callable[Concatenate["Client", P], Iterator[T]]:
    @functools.wraps(method)
    def iterate(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        items = method(self._client, *args, **kwargs)
        return iter(lambda: self._loop.run(lambda: anext(items, None)), None)

    return iterate


def _stream(
    method: Callable[Concatenate[AsyncClient, P], A], wrap: Callable[[_Loop, A], T]
) -> Callable[Concatenate["Client", P], T]:
    @functools.wraps(method)
    def start(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return wrap(self._loop, method(self._client, *args, **kwargs))

    return start


class Client:
    """A blocking client of a nomad network, which threads may share. Creating it sends nothing.

    Durations are seconds. `ca` is a PEM file, its text, or an `ssl.SSLContext`. `token` is a
    bearer token, or a function that returns one, and is called again when a node refuses it.
    """

    def __init__(
        self,
        address: str | Sequence[str],
        *,
        mode: Mode = "safe",
        timeout: float = 15.0,
        attempt_timeout: float = 5.0,
        resend_window: float = 5.0,
        discover: bool = True,
        pipeline: bool = True,
        route_fast: bool = False,
        token: str | Callable[[], str] | None = None,
        ca: Authority | None = None,
    ) -> None:
        self._client = AsyncClient(
            address,
            mode=mode,
            timeout=timeout,
            attempt_timeout=attempt_timeout,
            resend_window=resend_window,
            discover=discover,
            pipeline=pipeline,
            route_fast=route_fast,
            token=functools.partial(asyncio.to_thread, token) if callable(token) else token,
            ca=ca,
        )
        self._loop = _Loop(self._client.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the client's streams, connections and thread."""
        self._loop.stop()

    @checked
    def update(
        self, id: str, fn: Callable[[Object | None], Value], *, timeout: float | None = None
    ) -> str:
        """Replaces the value with `fn(object or None)`, and returns the new version.

        `fn` runs in a worker thread, and again whenever another writer was faster. An exception
        from it ends the call.
        """

        def in_thread(old: Object | None) -> Awaitable[Value]:
            return asyncio.to_thread(fn, old)

        return self._loop.run(lambda: self._client.update(id, in_thread, timeout=timeout))

    get = _call(AsyncClient.get)
    put = _call(AsyncClient.put)
    delete = _call(AsyncClient.delete)
    increment = _call(AsyncClient.increment)
    patch = _call(AsyncClient.patch)
    touch = _call(AsyncClient.touch)
    batch = _call(AsyncClient.batch)
    transaction = _call(AsyncClient.transaction)
    move = _call(AsyncClient.move)
    report = _call(AsyncClient.report)
    heartbeat = _call(AsyncClient.heartbeat)
    count = _call(AsyncClient.count)
    put_trigger = _call(AsyncClient.put_trigger)
    delete_trigger = _call(AsyncClient.delete_trigger)
    put_history_rule = _call(AsyncClient.put_history_rule)
    delete_history_rule = _call(AsyncClient.delete_history_rule)
    position_at = _call(AsyncClient.position_at)
    partial_history = _call(AsyncClient.partial_history)
    partial_position_at = _call(AsyncClient.partial_position_at)
    erase_history = _call(AsyncClient.erase_history)
    forget = _call(AsyncClient.forget)
    history = _iterator(AsyncClient.history)
    trips = _iterator(AsyncClient.trips)
    visits = _iterator(AsyncClient.visits)
    trip_totals = _iterator(AsyncClient.trip_totals)
    visit_totals = _iterator(AsyncClient.visit_totals)
    events = _stream(AsyncClient.events, Events)
    list = _iterator(AsyncClient.list)
    nearby = _iterator(AsyncClient.nearby)
    within = _iterator(AsyncClient.within)
    intersects = _iterator(AsyncClient.intersects)
    watch = _stream(AsyncClient.watch, Watch)
    view = _stream(AsyncClient.view, View)
    positions = _stream(AsyncClient.positions, PositionStream)
    hold = _stream(AsyncClient.hold, Hold)
