"""Vehicles drive laps through London, and a trigger posts their visits of a zone to a webhook."""

import argparse
import contextlib
import math
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from standardwebhooks import Webhook, WebhookVerificationError

from nomad_store import Client, NomadError, OutcomeUnknown, Position

TRIGGER = "fleet"
REPORTS_PER_LAP = 20


def on_route(laps: float) -> Position:
    """Returns a point of a ring whose eastern half runs through the zone."""
    angle = 2 * math.pi * laps
    return Position.earth(lon=-0.17 + 0.04 * math.cos(angle), lat=51.51 + 0.01 * math.sin(angle))


class Receiver(BaseHTTPRequestHandler):
    webhook: Webhook
    seen: set[str]
    """An event may be delivered twice. A real receiver stores these ids with its records."""

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        try:
            event = self.webhook.verify(body, dict(self.headers))
        except WebhookVerificationError:
            return self.send_error(401)
        if event["id"] not in self.seen:
            self.seen.add(event["id"])
            verb = {"enter": "enters", "exit": "exits"}.get(event["kind"], event["kind"])
            print(event["subject"], verb, event.get("fence", event["cause"]), flush=True)
        self.send_response(204)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Prints no line per request."""


def drive(store: Client, vehicles: int, lap_s: float) -> None:
    started = time.monotonic()
    while True:
        for number in range(vehicles):
            position = on_route(number / vehicles + (time.monotonic() - started) / lap_s)
            # The first report creates the vehicle. The next one makes up for a report that is lost.
            with contextlib.suppress(OutcomeUnknown):
                store.move(f"vehicle:{number}", position, upsert=True, recorded_at=time.time())
        time.sleep(lap_s / REPORTS_PER_LAP)


def main(address: str, vehicles: int, lap_s: float, zone: bytes) -> None:
    with Client(address) as store, HTTPServer(("127.0.0.1", 0), Receiver) as server:
        store.put("zone:centre", zone, content_type="application/geo+json")
        url = f"http://127.0.0.1:{server.server_port}/visits"
        trigger = store.put_trigger(TRIGGER, subjects="vehicle:", fences="zone:", webhook=url)
        Receiver.webhook, Receiver.seen = Webhook(trigger.secret or ""), set()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        drive(store, vehicles, lap_s)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", nargs="?", default="localhost:8080", help="a node on Earth")
    parser.add_argument("--vehicles", type=int, default=3, help="how many (default: 3)")
    parser.add_argument("--lap", type=float, default=10, help="seconds per lap (default: 10)")
    options = parser.parse_args()
    if not (options.vehicles > 0 and options.lap > 0):
        parser.error("--vehicles and --lap must be above 0")
    shape = Path(__file__).with_name("zone.geojson").read_bytes()
    try:
        main(options.address, options.vehicles, options.lap, shape)
    except NomadError as error:
        sys.exit(f"{error}\nThe fleet needs `TRIGGERS_WEBHOOKHOSTS=127.0.0.1 nomad dev --earth`.")
    except KeyboardInterrupt:
        pass
