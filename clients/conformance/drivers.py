"""Starts a client's driver, and speaks the protocol of README.md with it."""

import json
import os
import select
import subprocess
import sys
import uuid

from nodes import PATIENCE_S, ROOT

_PYTHON = [sys.executable, ROOT / "clients/conformance/driver.py"]
COMMANDS = {
    "python_sync": [*_PYTHON, "sync"],
    "python_asyncio": [*_PYTHON, "asyncio"],
    "typescript": ["node", ROOT / "clients/typescript/test/driver.mjs"],
    "rust": [os.getenv("NOMAD_RUST_DRIVER", ROOT / "target/debug/examples/conformance_driver")],
}

# No result may depend on the speed of the machine.
PATIENT = {"timeoutMs": 40_000, "attemptTimeoutMs": 15_000, "resendWindowMs": 40_000}


class Driver:
    """`driver.get(id="a")` returns a call's result; `driver.fails("get", id="")` its error."""

    def __init__(self, name):
        self.name = name
        self.prefix = ""
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(COMMANDS[name], stdin=pipe, stdout=pipe, encoding="utf-8")

    def is_running(self):
        return self._process.poll() is None

    def stop(self):
        self._process.kill()
        self._process.communicate()

    def connect(self, *addresses, **settings):
        self.call("connect", addresses=addresses, **{**PATIENT, **settings})

    def begin_scenario(self):
        self.prefix = f"{uuid.uuid4().hex[:12]}:"

    def id(self, name):
        """Returns an id that no other scenario or client uses."""
        return self.prefix + name

    def request(self, op, **members):
        request = json.dumps({"op": op, **members})
        print(request, file=self._process.stdin, flush=True)
        is_ready = select.select([self._process.stdout], [], [], PATIENCE_S)[0]
        line = self._process.stdout.readline() if is_ready else ""
        if not line:
            self._process.kill()
            self._process.wait()
        assert line, f"the {self.name} driver has not responded to {request:.300}"
        return json.loads(line, object_hook=_without_nulls)

    def call(self, op, **members):
        response = self.request(op, **members)
        assert "error" not in response, f"{op} {members}: {response}"
        return response.get("ok")

    def fails(self, op, **members):
        response = self.request(op, **members)
        assert "error" in response, f"{op} {members} has succeeded: {response}"
        return response["error"]

    def __getattr__(self, op):
        return lambda **members: self.call(op, **members)

    def next_event(self, *kinds):
        """Skips the watch's events until one of these kinds."""
        while (event := self.call("next"))["kind"] not in kinds:
            pass
        return event

    def shown(self, member):
        """Returns one member of each of the view's entries, by name; None unless it is current."""
        view = self.call("entries")
        entries = {it["id"].removeprefix(self.prefix): it.get(member) for it in view["entries"]}
        return entries if view["isCurrent"] else None

    def names(self, items):
        return [item["id"].removeprefix(self.prefix) for item in items]


def _without_nulls(members):
    return {name: value for name, value in members.items() if value is not None}
