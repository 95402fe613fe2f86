"""The back end of a delivery company. It has no state outside nomad, so several copies may run."""

from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from urllib.parse import urlencode

from nomad_store import (
    AsyncClient,
    Delete,
    Patch,
    Position,
    PreconditionFailed,
    TriggerEvent,
    bind,
)

DAY_S = 86_400
EVENT_RETENTION_S = 7 * DAY_S  # The default of a trigger.
DEPOT_RADIUS_M = 100
NEAR_RADIUS_M = 300
# Speeds are in m/s, and batteries in percent.
ALERTS = {"speeding": "speed > 22", "battery": "battery < 15", "sos": "sos = true"}
TRIGGERS = ["orders", *ALERTS]


@dataclass
class VanDay:
    distance_m: float = 0
    stops: int = 0
    seconds_by_depot: dict[str, float] = field(default_factory=lambda: defaultdict(float))


def circle(centre: Position, radius_m: float, **properties: str) -> dict[str, object]:
    point = {"type": "Point", "coordinates": [centre.lon, centre.lat]}
    return {"type": "Feature", "geometry": point, "properties": {"radius": radius_m, **properties}}


async def put_rules(store: AsyncClient) -> bool:
    """Runs at each start. Returns whether all nodes have the rules."""
    is_ready = await store.put_history_rule("vans", subjects="van:", retention=90 * DAY_S)
    # One trigger serves all orders: each counts only for the van that its property `van` names.
    orders = await store.put_trigger(
        "orders",
        subjects="van:",
        fences="order:",
        pair_by="van",
        kinds=["enter"],
        fields=["courier"],
    )
    is_ready &= orders.ready
    for name, where in ALERTS.items():
        fields = ["courier", "speed", "battery"]
        alert = await store.put_trigger(
            name, subjects="van:", where=where, kinds=["enter"], fields=fields
        )
        is_ready &= alert.ready
    return is_ready


async def add_depot(store: AsyncClient, depot: str, site: Position) -> None:
    await store.put(depot, circle(site, DEPOT_RADIUS_M), content_type="application/geo+json")


async def add_van(store: AsyncClient, van: str, courier: str) -> None:
    await store.put(van, {"courier": courier, "state": "free"}, must_not_exist=True)


async def place_order(store: AsyncClient, order: str, door: Position) -> None:
    fence = circle(door, NEAR_RADIUS_M, state="open")
    await store.put(order, fence, content_type="application/geo+json", must_not_exist=True)


async def dispatch(store: AsyncClient, order: str, door: Position) -> str | None:
    """Assigns an open order to the nearest free van. Returns that van, or None if none is free."""
    async for van in store.nearby(door, prefix="van:", where="state = 'free'", limit=5):
        # Each report changes a van's version, so the condition is on its value.
        claim = Patch(van.id, {"state": "busy"}, if_="state = 'free'")
        assigned = {"properties": {"state": "assigned", "van": van.id}}
        try:
            await store.transaction([claim, Patch(order, assigned, if_="state = 'open'")])
            return van.id
        except PreconditionFailed as error:
            if error.operation != 0:
                raise  # The order is not open. Otherwise another dispatcher has claimed the van.
    return None


async def complete_order(store: AsyncClient, order: str, van: str) -> None:
    """Removes the order and frees its van. Another van's courier gets `PreconditionFailed`."""
    await store.transaction(
        [Delete(order, if_=bind("van = ?", van)), Patch(van, {"state": "free"})]
    )


def customer_link(url: str, van: str, door: Position) -> str:
    """In a secure network, add a `token`: see "A link for a customer" in docs/use/recipes.md."""
    fragment = urlencode({"id": van, "to": f"{door.lon},{door.lat}"}, safe=":,")
    return f"{url}/nomad/follow#{fragment}"


def message(trigger: str, event: TriggerEvent) -> str:
    if event.kind != "enter":
        return f"to the office: {trigger} may have lost events of {event.subject} ({event.cause})"
    courier = event.fields.get("courier", event.subject)
    match trigger:
        case "orders":
            return f"to the customer of {event.fence}: {courier} is near"
        case "speeding":
            return f"to the office: {courier} drives at {event.fields['speed'] * 3.6:.0f} km/h"
        case "battery":
            return f"to the office: {courier}'s battery is at {event.fields['battery']} %"
        case _:
            place = f"{at.lon:.3f},{at.lat:.3f}" if (at := event.position) else "an unknown place"
            return f"to the office: SOS from {courier} at {place}"


async def notify(store: AsyncClient, trigger: str, send: Callable[[str], Awaitable[None]]) -> None:
    """Sends a message for each event, until it is cancelled. Events wait while nobody runs this."""
    async with store.events(trigger) as events:
        async for event in events:
            # An event may come again. The record follows the message, so a crash loses no SOS.
            record = f"sent:{event.id}"
            if await store.get(record) is None:
                text = message(trigger, event)
                await send(text)
                await store.put(record, text, ttl=EVENT_RETENTION_S)


async def van_days(store: AsyncClient, start: float, end: float) -> dict[str, VanDay]:
    days: dict[str, VanDay] = defaultdict(VanDay)
    async for part in store.trips(prefix="van:", start=start, end=end):
        days[part.id].distance_m += part.distance
        # A stop that began before the range counts in the range that has its start.
        days[part.id].stops += part.kind == "stop" and not part.cut_at_start
    async for visit in store.visits(prefix="van:", fences="depot:", start=start, end=end):
        days[visit.id].seconds_by_depot[str(visit.fence)] += visit.end - visit.start
    return days
