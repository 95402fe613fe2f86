"""The Python client's position stream, against a server that follows a script."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from datetime import datetime
from typing import Any

import pytest
from websockets.asyncio.server import ServerConnection, serve
from websockets.exceptions import ConnectionClosed

import nomad_store as nomad

Json = dict[str, Any]


@asynccontextmanager
async def open_stream(
    messages: list[list[Json]], refuse: Callable[[], list[Json]] = list
) -> AsyncIterator[nomad.AsyncPositionStream]:
    """The server records each message's moves, and acknowledges them with `refuse()`."""

    async def acknowledge(socket: ServerConnection) -> None:
        with suppress(ConnectionClosed):
            async for text in socket:
                batch = json.loads(text)["positions"]
                messages.append(batch["moves"])
                ack = {"seq": batch["seq"], "refused": refuse()}
                await socket.send(json.dumps({"acks": [ack]}))

    async with serve(acknowledge, "127.0.0.1", 0) as server:
        port = next(iter(server.sockets)).getsockname()[1]
        async with nomad.AsyncClient(f"127.0.0.1:{port}", discover=False) as store:
            yield await store.positions()


def test_stream_retains_timed_reports_in_order_up_to_its_limit() -> None:
    messages: list[list[Json]] = []
    times_ms = range(1, 10_001)

    async def run() -> None:
        async with open_stream(messages) as stream:
            # Nothing is sent before the next await.
            for time_ms in times_ms:
                stream.send("a", (1, 1), recorded_at=time_ms / 1000)
            for recorded_at in [11, None]:
                with pytest.raises(nomad.Unavailable):
                    stream.send("a", (1, 1), recorded_at=recorded_at)
            assert await stream.flush() == []

    asyncio.run(run())
    assert len(messages) == 25
    assert [move["recordedAt"] for moves in messages for move in moves] == [*times_ms]


def test_stream_resends_only_the_refused_reports_and_before_newer_ones() -> None:
    messages: list[list[Json]] = []

    async def run() -> None:
        def refuse() -> list[Json]:
            if len(messages) > 1:
                return []
            stream.send("a", (5, 0), recorded_at=5)
            stream.send("a", (6, 0))
            stream.send("a", (7, 0))
            codes = {0: "FAILED_PRECONDITION", 2: "UNAVAILABLE", 3: "UNAVAILABLE"}
            return [{"index": index, "id": "a", "code": code} for index, code in codes.items()]

        async with open_stream(messages, refuse) as stream:
            for x in [1, 2, 3, 4]:
                stream.send("a", (x, 0), recorded_at=x)
            assert [it.code for it in await stream.flush()] == ["FAILED_PRECONDITION"]

    asyncio.run(run())
    sent = [[move["position"]["x"] for move in moves] for moves in messages]
    assert sent == [[1, 2, 3, 4], [3, 4, 5, 7]]


def test_time_may_be_a_datetime_with_a_zone() -> None:
    messages: list[list[Json]] = []

    async def run() -> None:
        async with open_stream(messages) as stream:
            at = datetime.fromisoformat("2026-05-17T11:30:00.120+02:00")
            with pytest.raises(nomad.Invalid, match="time zone"):
                stream.send("a", (1, 1), recorded_at=at.replace(tzinfo=None))
            stream.send("a", (1, 1), recorded_at=at)
            await stream.flush()

    asyncio.run(run())
    assert [move["recordedAt"] for move in messages[0]] == [1_779_010_200_120]
