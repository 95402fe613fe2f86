"""A map of the objects that a watch selects, updated in the background."""

import asyncio
import time
from abc import abstractmethod
from collections.abc import Callable, ItemsView, Iterator, KeysView, Mapping, ValuesView
from dataclasses import replace

from ._areas import Area, Around
from ._errors import LOGGER, NomadError, Unavailable
from ._model import Entry, Event
from ._stream import Registry, Stream, cancel, when_collected
from ._transport import Transport
from ._watch import AsyncWatch


class Entries:
    """The result of applying a watch's events."""

    def __init__(self, on_change: Callable[[Event], object] | None = None) -> None:
        self.by_id: dict[str, Entry] = {}
        self.error: NomadError | None = None
        self._on_change = on_change
        self._unconfirmed: set[str] = set()
        self._has_caught_up = False
        self._is_degraded = False

    @property
    def is_current(self) -> bool:
        return self._has_caught_up and not self._is_degraded

    def apply(self, event: Event) -> None:
        self._change(event)
        try:
            if self._on_change is not None:
                self._on_change(event)
        except Exception:
            LOGGER.exception("on_change has raised")

    async def follow(self, watch: AsyncWatch, owner: object) -> None:
        """`owner` stays referenced meanwhile."""
        try:
            async for event in watch:
                self.apply(event)
        except NomadError as error:
            self.error = error
        finally:
            await watch.close()

    def _change(self, event: Event) -> None:
        id, position, distance, detail = event.id, event.position, event.distance, event.detail
        match event.kind:
            case "put" | "enter" | "inside":
                version = event.version or ""
                self.by_id[id] = Entry(
                    id, version, position, distance, event.value, detail, None, event.position_time
                )
                self._unconfirmed.discard(id)
            case "move" if id in self.by_id:
                self.by_id[id] = replace(
                    self.by_id[id],
                    position=position,
                    distance=distance,
                    detail=detail,
                    position_time=event.position_time,
                )
            case "delete" | "expire" | "exit":
                self.by_id.pop(id, None)
            case "gap":
                self._unconfirmed, self._has_caught_up = set(self.by_id), False
            case "snapshotEnd":
                for gone in self._unconfirmed:
                    self.by_id.pop(gone, None)
                self._unconfirmed, self._has_caught_up = set(), True
            case "disconnected":
                self._has_caught_up = self._is_degraded = False
            case "degraded" | "recovered":
                self._is_degraded = event.kind == "degraded"


class EntryMap(Mapping[str, Entry]):
    """Reads a map that changes in the background. Iteration is over a copy."""

    @abstractmethod
    def _entries(self) -> Entries: ...

    @property
    def is_current(self) -> bool:
        """False while the view reconnects or catches up, and while its watch is degraded."""
        return self._entries().is_current

    def __getitem__(self, id: str) -> Entry:
        return self._entries().by_id[id]

    def __len__(self) -> int:
        return len(self._entries().by_id)

    def __iter__(self) -> Iterator[str]:
        return iter(self.keys())

    def keys(self) -> KeysView[str]:
        return self._entries().by_id.copy().keys()

    def values(self) -> ValuesView[Entry]:
        return self._entries().by_id.copy().values()

    def items(self) -> ItemsView[str, Entry]:
        return self._entries().by_id.copy().items()


class AsyncView(Stream, EntryMap):
    """A map from id to entry that follows a watch, also through reconnects."""

    def __init__(
        self,
        transport: Transport,
        registry: Registry,
        watch: AsyncWatch,
        on_change: Callable[[Event], object] | None,
    ) -> None:
        super().__init__(transport, registry)
        self._watch = watch
        self._state = Entries(on_change)
        self._has_callback = on_change is not None
        self._task: asyncio.Task[None] | None = None

    def set_area(self, area: Area | Around) -> None:
        """Replaces the area. If the node refuses that, the view fails."""
        self._watch.set_area(area)

    def _entries(self) -> Entries:
        self._error = self._state.error
        self._running_loop()
        return self._state

    async def _start(self, deadline: float) -> None:
        await self._watch
        try:
            async with asyncio.timeout(deadline - time.monotonic()):
                async for event in self._watch:
                    self._state.apply(event)
                    if event.kind == "snapshotEnd":
                        break
        except TimeoutError:
            raise Unavailable("the view's snapshot has not ended before the deadline") from None
        # A view with a callback is of use without a reference to it.
        owner = self if self._has_callback else None
        self._task = task = asyncio.create_task(self._state.follow(self._watch, owner))
        forget = when_collected(self, self._running_loop(), task.cancel)
        # An ended task can refer to this view, through its traceback.
        task.add_done_callback(lambda _: forget())

    async def _stop(self) -> None:
        await cancel(self._task)
        await self._watch.close()
