"""A map of the objects that a watch selects, updated in the background."""

import asyncio
import time
from abc import abstractmethod
from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from dataclasses import replace

from ._errors import NomadError, Unavailable
from ._model import Entry, Event
from ._stream import Stream, cancel
from ._transport import Transport
from ._watch import AsyncWatch


class Entries:
    """The result of applying a watch's events."""

    def __init__(self) -> None:
        self.by_id: dict[str, Entry] = {}
        self._unconfirmed: set[str] = set()
        self._has_caught_up = False
        self._is_degraded = False

    @property
    def is_current(self) -> bool:
        return self._has_caught_up and not self._is_degraded

    def apply(self, event: Event) -> None:
        id, position, distance = event.id, event.position, event.distance
        match event.kind:
            case "put" | "enter" | "inside":
                self.by_id[id] = Entry(id, event.version or "", position, distance, event.value)
                self._unconfirmed.discard(id)
            case "move" if id in self.by_id:
                self.by_id[id] = replace(self.by_id[id], position=position, distance=distance)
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
        self, transport: Transport, registry: dict[int, Stream], watch: AsyncWatch
    ) -> None:
        super().__init__(transport, registry)
        self._watch = watch
        self._state = Entries()
        self._task: asyncio.Task[None] | None = None

    def _entries(self) -> Entries:
        self._check_running()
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
        self._task = asyncio.create_task(self._follow())

    async def _follow(self) -> None:
        try:
            async for event in self._watch:
                self._state.apply(event)
        except NomadError as error:
            self._error = error

    async def _stop(self) -> None:
        await cancel(self._task)
        await self._watch.close()
