"""Processes under callgrind, and their instructions by function."""

import re
import shlex
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path

# Instructions by function, without those of its callees.
Profile = Counter[str]

# The ledger counts a changing group's objects at intervals. That cost follows the time, not the requests.
UNCOUNTED = ["nomad_actors::ledger::members::inventory", "<nomad_core::ledger::page::LedgerPage>::merge"]
OPTIONS = [
    *("--tool=callgrind", "--quiet", "--fair-sched=yes", "--dump-line=no"),
    *(f"--toggle-collect={function}" for function in UNCOUNTED),
    "--collect-atstart=yes",
]
IDLE_SAMPLE_S = 4


def function_name(symbol: str) -> str:
    """Drops what differs between two builds of a function: hashes, type arguments and the depth of a recursion."""
    name = re.sub(r"'\d+$|\.llvm\.\d+|\[[0-9a-f]{8,16}\]|::h[0-9a-f]{16}", "", symbol)
    name = re.sub(r"^__(mem[a-z]+)_(avx|sse|evex).*", r"\1", name)
    depth, kept, previous = 0, [], ""
    for character in name:
        opens = character == "<" and (depth > 0 or previous.isalnum() or previous == ":")
        depth += opens
        if depth == 0:
            kept.append(character)
        elif character == ">" and previous != "-":
            depth -= 1
        previous = character
    return "".join(kept).replace("::::", "::").rstrip(":")


def read_profile(path: Path) -> Profile:
    names: dict[str, str] = {}
    profile, current, is_call = Profile(), "", False
    for line in path.read_text().splitlines():
        if named := re.match(r"(c?)fn=\((\d+)\)(?: (.*))?", line):
            is_callee, number, symbol = named.groups()
            if symbol:
                names[number] = function_name(symbol)
            if not is_callee:
                current = names[number]
        elif line.startswith("calls="):
            is_call = True
        elif cost := re.match(r"[-+*\d]\S* (\d+)", line):
            # The line after `calls=` has the callee's instructions.
            profile[current] += 0 if is_call else int(cost[1])
            is_call = False
    return profile


def write_launcher(binary: Path, directory: Path, *, counts_at_start: bool) -> Path:
    """Returns a program that runs `binary` under callgrind, which writes its dumps into `directory`."""
    launcher = directory / f"launcher-{counts_at_start}"
    options = [f"--instr-atstart={'yes' if counts_at_start else 'no'}", f"--callgrind-out-file={directory}/%p.out"]
    launcher.write_text(f'#!/bin/sh\nexec {shlex.join(["valgrind", *OPTIONS, *options, str(binary)])} "$@"\n')
    launcher.chmod(0o755)
    return launcher


class Meter:
    """Counts the instructions of running processes, less those that they execute when idle."""

    def __init__(self, pids: Iterable[int], directory: Path) -> None:
        self.pids, self.directory = list(pids), directory
        self.idle_rates: list[dict[str, float]] = [{} for _ in self.pids]
        self.command("instrumentation", "on")

    def command(self, *words: str) -> None:
        runs = [
            subprocess.Popen(["vgdb", f"--pid={pid}", *words], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            for pid in self.pids
        ]
        if any(run.wait(60) for run in runs):
            raise SystemExit(f"FAILED: vgdb could not send `{' '.join(words)}` to the processes {self.pids}")

    def measure_idle(self) -> None:
        self.idle_rates = [{} for _ in self.pids]
        started = time.monotonic()
        profiles = self.count(lambda: time.sleep(IDLE_SAMPLE_S), "idle")
        seconds = time.monotonic() - started
        self.idle_rates = [{name: count / seconds for name, count in it.items()} for it in profiles]

    def count(self, work: Callable[[], None], label: str) -> list[Profile]:
        """Returns a profile for each process. The dumps remain as LABEL.INDEX, for `callgrind_annotate`."""
        self.command("zero")
        started = time.monotonic()
        work()
        self.command("dump")
        seconds = time.monotonic() - started
        profiles = []
        for index, (pid, idle_rate) in enumerate(zip(self.pids, self.idle_rates, strict=True)):
            (dump,) = self.directory.glob(f"{pid}.out.*")
            profile = read_profile(dump.replace(self.directory / f"{label}.{index}"))
            profile.subtract({name: round(rate * seconds) for name, rate in idle_rate.items()})
            profiles.append(profile)
        return profiles
