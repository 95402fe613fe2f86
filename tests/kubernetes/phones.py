"""Phones that report through the service, and the comparison of the stored tracks and events with their reports."""

import json
import sys
import threading
import time
from dataclasses import dataclass, replace
from itertools import pairwise

from cluster import run, say, wait
from deployments import SITES

# The sites that each phone visits in turn. One changes its cell, and one is in the cell of the group that comes and goes.
ROUTES = {"ada": ["west"], "bob": ["east"], "cy": ["west", "east"], "di": ["south"]}
REPORTS_PER_VISIT = 5
REPORTS_PER_SITE = 60
FENCE_RADIUS_M = 200


@dataclass(frozen=True)
class Report:
    time_ms: int
    x: float
    y: float
    fence: str | None


class Phone(threading.Thread):
    """Records a position each second, and sends its oldest one until that gets a success."""

    def __init__(self, name, client, deployment):
        super().__init__(daemon=True)
        self.device, self.client, self.deployment = name, client, deployment
        self.reports = []
        self.is_paused = True
        self.next_s = None
        self.longest_wait_s = 0.0

    def record(self):
        number = len(self.reports)
        route = ROUTES[self.device]
        site = route[number // REPORTS_PER_SITE % len(route)]
        is_inside = number // REPORTS_PER_VISIT % 2 == 1
        x, y = SITES[site]
        north = number % 100 / 100_000 + (0 if is_inside else 0.05)
        return Report(self.next_s * 1000, float(x), round(y + north, 5), f"fence:{site}" if is_inside else None)

    def send(self, report):
        path = f"/nomad/v1/trackers/osmand?id={self.device}&lon={report.x}&lat={report.y}&timestamp={report.time_ms // 1000}"
        started = time.monotonic()
        while self.client.request(self.deployment.service, path, timeout=3).status != 200:
            time.sleep(0.2)
        self.longest_wait_s = max(self.longest_wait_s, time.monotonic() - started)

    def run(self):
        while True:
            is_outside = not self.reports or not self.reports[-1].fence
            # A pause begins only once the backlog is sent.
            if self.is_paused and is_outside and (self.next_s is None or self.next_s > time.time()):
                self.next_s = None
            elif self.next_s is None:
                self.next_s = int(time.time()) + 1
            elif self.next_s <= time.time():
                report = self.record()
                self.send(report)
                self.reports.append(report)
                self.next_s += 1
                continue
            time.sleep(0.05)

    def expected_events(self):
        events = []
        for before, after in pairwise(self.reports):
            if before.fence != after.fence:
                changes = [("exit", before.fence), ("enter", after.fence)]
                events += [(after.time_ms, kind, fence) for kind, fence in changes if fence]
        return sorted(events)


class Fleet:
    def __init__(self, deployment):
        self.deployment = deployment
        self.events = {}
        self.is_over = False
        pod = deployment.first_pod()
        for site, (x, y) in SITES.items():
            fence = {"type": "Feature", "geometry": {"type": "Point", "coordinates": [x, y]}, "properties": {"radius": FENCE_RADIUS_M}}
            deployment.nomad(pod, "put", f"fence:{site}", json.dumps(fence), "--content-type=application/geo+json", "--mode=safe")
        deployment.nomad(pod, "trigger", "create", "visits", "--subjects=device:", "--fences=fence:")
        deployment.nomad(pod, "history", "record", "phones", "--subjects=device:", "--retention=30d")
        self.phones = []
        for number, name in enumerate(ROUTES, start=1):
            source = f"10.244.255.{number}"
            run("ip", "address", "replace", f"{source}/16", "dev", "pods")
            self.phones.append(Phone(name, replace(deployment.client, source=source), deployment))
            self.phones[-1].start()
        threading.Thread(target=self.consume, daemon=True).start()
        self.resume()

    def request(self, *arguments, **options):
        return self.deployment.client.request(self.deployment.service, *arguments, **options)

    def consume(self):
        while not self.is_over:
            events = self.request("/nomad/v1/triggers/visits/events?waitMs=2000").json().get("events", [])
            self.events.update((event["id"], event) for event in events)
            if events:
                self.request("/nomad/v1/triggers/visits/acks", "POST", json.dumps({"ids": [event["id"] for event in events]}))
            time.sleep(0.5)

    def resume(self):
        for phone in self.phones:
            phone.is_paused = False

    def pause(self):
        for phone in self.phones:
            phone.is_paused = True
        wait("the phones have sent all reports", 180, lambda: all(phone.next_s is None for phone in self.phones))

    def take_longest_wait_s(self):
        longest = max(phone.longest_wait_s for phone in self.phones)
        for phone in self.phones:
            phone.longest_wait_s = 0.0
        return longest

    def track(self, phone):
        positions, start = [], phone.reports[0].time_ms - 1000
        while start:
            path = f"/nomad/v1/history?id=device:{phone.device}&from={start}"
            page = wait(f"the history of {phone.device} is readable", 60, lambda path=path: self.request(path).json())
            positions += [(item["time"], round(item["x"], 5), round(item["y"], 5)) for item in page["items"]]
            start = page["next"]
        return positions

    def events_of(self, phone):
        own = [event for event in list(self.events.values()) if event["subject"] == f"device:{phone.device}"]
        return sorted((event["time"], event["kind"], event.get("fence") or "") for event in own)

    def check(self):
        """The phones must be paused."""
        deadline = time.monotonic() + 90
        for phone in self.phones:
            compare(f"the track of {phone.device}", self.track(phone), [(report.time_ms, report.x, report.y) for report in phone.reports])
            while len(self.events_of(phone)) < len(phone.expected_events()) and time.monotonic() < deadline:
                time.sleep(0.5)
            compare(f"the events of {phone.device}", self.events_of(phone), phone.expected_events())
        say(f"{sum(len(phone.reports) for phone in self.phones)} reports equal their tracks and their {len(self.events)} events")


def compare(what, found, expected):
    if found != expected or not expected:
        missing, extra = sorted(set(expected) - set(found)), sorted(set(found) - set(expected))
        sys.exit(f"{what}: {len(found)} instead of {len(expected)}; missing: {missing[:5]}; unexpected: {extra[:5]}")
