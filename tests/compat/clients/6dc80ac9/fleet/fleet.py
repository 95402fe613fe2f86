"""Plays a morning of the delivery company in a few seconds: its couriers and its customers."""

import argparse
import asyncio
import math
import random
import sys
import time
from dataclasses import dataclass

import company

from nomad_store import AsyncClient, NomadError, Position, PreconditionFailed

WEST = Position.earth(lon=-0.2, lat=51.5)
EAST = Position.earth(lon=-0.1, lat=51.5)
DOORS = {
    "order:1": Position.earth(lon=-0.16, lat=51.5),
    "order:2": Position.earth(lon=-0.18, lat=51.5),
    "order:3": Position.earth(lon=-0.16, lat=51.52),
}
REPORT_INTERVAL_S = 60
JITTER_DEGREES = 0.00005
METRES_PER_DEGREE = 111_195
MORNING_S = 4 * 3_600
MESSAGE_TIMEOUT_S = 30
HINT = "The example needs a new `nomad dev --earth` for each run."


@dataclass
class Phone:
    """A courier's phone. Its clock is in the past, and advances with each report."""

    store: AsyncClient
    van: str
    position: Position
    clock: float
    battery: int = 80

    async def report(self, speed: float) -> None:
        lon = self.position.lon + random.uniform(-JITTER_DEGREES, JITTER_DEGREES)
        lat = self.position.lat + random.uniform(-JITTER_DEGREES, JITTER_DEGREES)
        fix = Position.earth(lon=round(lon, 6), lat=round(lat, 6))
        patch = {"speed": speed, "battery": self.battery}
        await self.store.move(self.van, fix, patch=patch, recorded_at=self.clock)

    async def park(self, minutes: int) -> None:
        for _ in range(minutes * 60 // REPORT_INTERVAL_S):
            self.clock += REPORT_INTERVAL_S
            await self.report(speed=0)

    async def drive(self, to: Position, speed: float = 10) -> None:
        start = self.position
        east, north = to.lon - start.lon, to.lat - start.lat
        metres = METRES_PER_DEGREE * math.hypot(east * math.cos(math.radians(to.lat)), north)
        steps = math.ceil(metres / speed / REPORT_INTERVAL_S)
        for step in range(1, steps + 1):
            self.position = Position.earth(
                lon=start.lon + east * step / steps, lat=start.lat + north * step / steps
            )
            self.clock += metres / speed / steps
            await self.report(speed)

    async def press_sos(self) -> None:
        """A heartbeat needs no fix."""
        await self.store.heartbeat(self.van, patch={"sos": True}, recorded_at=self.clock)


async def play(store: AsyncClient, url: str, messages: asyncio.Queue[str], start: float) -> None:
    async def print_message() -> None:
        print(await asyncio.wait_for(messages.get(), MESSAGE_TIMEOUT_S))

    async def dispatch(order: str) -> None:
        van = await company.dispatch(store, order, DOORS[order])
        link = van and company.customer_link(url, van, DOORS[order])
        print(f"{order} goes to {van}: {link}" if van else f"{order} waits for a free van")

    async def deliver(phone: Phone, order: str) -> None:
        await phone.drive(DOORS[order])
        await print_message()
        await phone.park(minutes=6)
        await company.complete_order(store, order, phone.van)
        print(f"{order} is delivered")

    await company.add_depot(store, "depot:west", WEST)
    await company.add_depot(store, "depot:east", EAST)
    ada, bob = Phone(store, "van:1", WEST, start), Phone(store, "van:2", EAST, start)
    for courier, phone in {"Ada": ada, "Bob": bob}.items():
        await company.add_van(store, phone.van, courier)
        await phone.report(speed=0)
        await phone.park(minutes=15)
    for order, door in DOORS.items():
        await company.place_order(store, order, door)
        await dispatch(order)

    # Each van passes the door of the other's order, whose customer hears nothing of that.
    await bob.drive(DOORS["order:1"], speed=25)
    await print_message()
    await ada.drive(DOORS["order:2"])
    await deliver(ada, "order:1")
    await dispatch("order:3")
    await deliver(bob, "order:2")
    await deliver(ada, "order:3")

    ada.battery = 12
    await ada.drive(EAST)
    await print_message()
    await ada.park(minutes=20)
    await bob.press_sos()
    await print_message()
    await bob.drive(WEST)
    await bob.park(minutes=10)


async def main(address: str) -> None:
    url = address.rstrip("/") if "://" in address else f"http://{address}"
    start = time.time() - MORNING_S
    # The queue stands for a service that sends text messages.
    messages: asyncio.Queue[str] = asyncio.Queue(maxsize=100)
    async with AsyncClient(address) as store, asyncio.TaskGroup() as tasks:
        if not await company.put_rules(store):
            raise TimeoutError
        notifiers = [
            tasks.create_task(company.notify(store, trigger, messages.put))
            for trigger in company.TRIGGERS
        ]
        await play(store, url, messages, start)
        for van, day in (await company.van_days(store, start, time.time())).items():
            print(f"{van} has driven {day.distance_m / 1_000:.1f} km, with {day.stops} stops")
            for depot, seconds in day.seconds_by_depot.items():
                print(f"  {seconds / 60:.0f} minutes at {depot}")
        for notifier in notifiers:
            notifier.cancel()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", nargs="?", default="localhost:8080", help="a node on Earth")
    try:
        asyncio.run(main(parser.parse_args().address))
    except* PreconditionFailed:
        sys.exit(f"The node has the vans or orders of an earlier run.\n{HINT}")
    except* NomadError as errors:
        sys.exit(f"{errors.exceptions[0]}\n{HINT}")
    except* TimeoutError:
        sys.exit("A rule is not ready, or an event has not come. See `nomad trigger list`.")
