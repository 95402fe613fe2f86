"""Chooses the node for a call's first attempt. clients/README.md has the rules."""

import math
import random
import sys
import time
from collections import OrderedDict
from collections.abc import Callable
from typing import NamedTuple

from . import _wire

UNROUTED_CALLS = 100
"""The calls before a client routes any, so that a short program opens one connection."""
HOMES_MAX = 100_000
PROBE_INTERVAL_S = 10.0
"""The least time from a node's failure or probe to its next probe."""

Subject = str | tuple[float, float] | None
"""What a call is about: an object's id or a point."""


class Group(NamedTuple):
    name: str
    site: tuple[float, float]
    members: list[str]


class Router:
    def __init__(self, route_fast: bool) -> None:
        self._route_fast = route_fast
        self._groups: dict[str, Group] = {}
        """That of the node which listed them comes first."""
        self._homes: OrderedDict[str, str] = OrderedDict()
        self._unrouted: float = UNROUTED_CALLS
        self.reachable: set[str] = set()
        """The nodes that have responded to a probe, and have not failed since."""
        self._probe_at: dict[str, float] = {}

    def set_groups(self, table: _wire.Groups, find: Callable[[str], str | None]) -> None:
        """`find` returns the known node at an address."""
        self._groups = {}
        for it in table["groups"]:
            site = (it.get("plan") or it)["site"]
            members = [node for member in it["nodes"] if (node := find(member["rest"]))]
            group = Group(it["name"], (site["x"], site["y"]), members if it["reachable"] else [])
            self._groups[group.name] = group
        listed = {node for group in self._groups.values() for node in group.members}
        self.reachable &= listed
        self._probe_at = {node: at for node, at in self._probe_at.items() if node in listed}

    def choose(
        self, subject: Subject, mode: str | None, probe: Callable[[str, str], None]
    ) -> str | None:
        """Returns the node for a call, if that need not be the one in use.

        `probe` begins to check that a node knows a group.
        """
        if mode == "fast" and not self._route_fast and not isinstance(subject, tuple):
            self._unrouted = math.inf
        if self._unrouted > 0:
            self._unrouted -= 1
            return None
        group = self._group_of(subject)
        if group is None or not group.members:
            return None
        number = hash(subject) if isinstance(subject, str) else random.getrandbits(32)
        node, now = group.members[number % len(group.members)], time.monotonic()
        if node in self.reachable:
            return node
        if self._probe_at.get(node, now) <= now:
            self._probe_at[node] = now + PROBE_INTERVAL_S
            probe(node, group.name)
        return None

    def _group_of(self, subject: Subject) -> Group | None:
        groups = self._groups.values()
        if isinstance(subject, str):
            return self._groups.get(self._homes.get(subject, "")) or next(iter(groups), None)
        # The node reports a point that is not made of numbers.
        if subject is None or not all(isinstance(it, int | float) for it in subject):
            return None
        served = (group for group in groups if group.members)
        return min(served, key=lambda group: math.dist(group.site, subject), default=None)

    def learn(self, subject: Subject, home: str | None) -> None:
        """Records the home that a response names."""
        if isinstance(subject, str) and home and self._groups and self._unrouted < math.inf:
            self._homes[subject] = sys.intern(home)
            self._homes.move_to_end(subject)
            if len(self._homes) > HOMES_MAX:
                self._homes.popitem(last=False)

    def record_failure(self, node: str) -> None:
        if node in self.reachable:
            self.reachable.remove(node)
            self._probe_at[node] = time.monotonic() + PROBE_INTERVAL_S
