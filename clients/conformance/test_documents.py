"""Runs the Python in the documents, and the fleet example."""

import re
import subprocess
import sys
import threading

import pytest

from nodes import PATIENCE_S, ROOT
from nomad_store import Client


def blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.M | re.S)


def test_tutorial_game_goes_on_when_its_node_is_killed(group, monkeypatch):
    [game], [expected] = (blocks("docs/use/tutorial.md", it) for it in ["python", "text"])
    assert len(game.splitlines()) <= 60
    printed = []

    def print_and_kill(*words):
        printed.append(" ".join(map(str, words)))
        if len(printed) == 2:
            group.nodes[0].kill()

    monkeypatch.setattr(sys, "argv", ["game.py", group.address])
    player = threading.Thread(target=exec, args=(game, {"print": print_and_kill}), daemon=True)
    player.start()
    player.join(PATIENCE_S)
    assert printed == expected.splitlines() and not group.nodes[0].is_running()
    with Client(group.nodes[1].address) as store:
        ada, bob = store.get("player:ada"), store.get("player:bob")
        assert [ada.json, bob.json] == [{"gold": 80}, {"gold": 20}]
        assert store.get("item:sword") is store.get("item:torch") is None
        assert [store.get(id).text for id in ["owner:sword", "trades"]] == ["player:bob", "1"]


@pytest.mark.parametrize("page", ["clients/README.md", "clients/python/README.md"])
def test_python_examples_run(page, earth, capsys):
    examples = blocks(page, "python")
    for example in examples:
        exec(example.replace("localhost:8080", earth.address), {})
    assert len(capsys.readouterr().out.splitlines()) >= len(examples) > 0


def test_fleet_enters_and_exits_its_geofence(earth):
    command = [sys.executable, ROOT / "examples/fleet/fleet.py", earth.address, "--lap", "2"]
    kinds = {f"vehicle:{number}": [] for number in range(3)}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as fleet:
        watchdog = threading.Timer(PATIENCE_S, fleet.kill)
        watchdog.start()
        try:
            while min(map(len, kinds.values())) < 2:
                id, kind, *_ = fleet.stdout.readline().split()
                kinds[id].append(kind)
        finally:
            watchdog.cancel()
            fleet.kill()
    assert all(seen[:2] == ["enters", "exits"] for seen in kinds.values()), kinds
