import asyncio

from nomad_store import AsyncClient, Circle


async def main() -> None:
    async with AsyncClient("localhost:8080") as store:
        print([hit.id async for hit in store.nearby((2, 2), radius=5)])
        async with store.watch(Circle((2, 2), 5)) as events:
            async for event in events:
                print(event.kind, event.id, event.position)
                if event.kind == "snapshotEnd":
                    break


asyncio.run(main())
