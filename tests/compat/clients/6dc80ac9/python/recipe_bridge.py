import asyncio
import json

import nats

from nomad_store import AsyncClient


async def bridge(store, trigger, jetstream):
    async with store.events(trigger) as events:
        async for event in events:
            members = ["id", "kind", "subject", "fence", "time"]
            body = json.dumps({name: getattr(event, name) for name in members}).encode()
            await jetstream.publish(f"nomad.{trigger}", body, headers={"Nats-Msg-Id": event.id})


async def main():
    async with AsyncClient("localhost:8080") as store, await nats.connect("localhost:4222") as broker:
        jetstream = broker.jetstream()
        await jetstream.add_stream(name="nomad", subjects=["nomad.*"])
        centre = {"type": "Point", "coordinates": [3, 3]}
        await store.put("port:1", {"type": "Feature", "geometry": centre, "properties": {"radius": 1}})
        await store.put_trigger("ports", subjects="ship:", fences="port:")
        running = asyncio.create_task(bridge(store, "ports", jetstream))
        messages = await jetstream.subscribe("nomad.ports")
        for x in [3, 8]:
            await store.move("ship:1", (x, 3), upsert=True)
            event = json.loads((await messages.next_msg(timeout=60)).data)
            print(event["kind"], event["subject"], event["fence"])
        running.cancel()
        await asyncio.wait([running])


asyncio.run(main())
