"""Runs the programs of the last release's manual with the current clients and node."""

import os
import subprocess
import sys

import pytest
from test_guides import read_steps, run_steps, with_free_ports

from nodes import PATIENCE_S, ROOT, run_nomad, single_node

[RELEASED] = (path for path in (ROOT / "tests/compat/clients").iterdir() if path.is_dir())
COMMANDS = {".py": [sys.executable, "-"], ".mjs": ["node", "--input-type=module", "-"]}
NATS_ADDRESS = "localhost:4222"
PROGRAMS = sorted(
    str(path.relative_to(RELEASED))
    for path in [*RELEASED.glob("python/*.py"), *RELEASED.glob("typescript/*.mjs")]
)
assert PROGRAMS, f"there is no program in {RELEASED}"


@pytest.fixture
def node(program, tmp_path):
    """An empty node. A program whose name begins with `earth_` gets one on Earth, with webhooks."""
    on_earth = {"NODE_WORLD_KIND": "earth", "TRIGGERS_WEBHOOKHOSTS": "127.0.0.1"}
    yield from single_node(tmp_path, on_earth if "/earth_" in program else {})


@pytest.fixture
def source(program, node, tmp_path_factory):
    """The program's text, with the addresses of its node and, if it needs one, of a NATS server."""
    text = (RELEASED / program).read_text().replace("localhost:8080", node.address)
    if NATS_ADDRESS not in text:
        yield text
        return
    store = tmp_path_factory.mktemp("nats")
    command = ["nats-server", "--jetstream", "--addr", "127.0.0.1", "--port", "-1", "-sd", store]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as server:
        try:
            listening = next(line for line in server.stderr if "client connections on" in line)
            yield text.replace(NATS_ADDRESS, listening.split()[-1])
        finally:
            server.kill()


@pytest.mark.parametrize("program", PROGRAMS)
def test_released_program_prints_what_it_did(program, source, node):
    path = RELEASED / program
    printed = subprocess.check_output(
        [*COMMANDS[path.suffix], node.address],
        input=source,
        # There, Node.js resolves the package's name to its build.
        cwd=ROOT / "clients/typescript",
        text=True,
        timeout=PATIENCE_S,
    )
    assert printed == path.with_suffix(".txt").read_text()


@pytest.mark.parametrize("name", ["fleet", "game"])
def test_released_guide_prints_what_it_did(name, tmp_path):
    steps = read_steps(with_free_ports((RELEASED / f"guides/{name}.md").read_text()))
    assert any(step.output for step in steps)

    exit_code, outputs = run_steps(steps, tmp_path)

    assert outputs == [*(step.output for step in steps), ""]
    assert exit_code == 0


@pytest.fixture
def tracking_node(tmp_path):
    trackers = {"TRACKERS_OSMAND": "true", "TRACKERS_ATTRIBUTES": "attributes"}
    yield from single_node(tmp_path, {"NODE_WORLD_KIND": "earth", **trackers})


def test_released_fleet_example_prints_what_it_did(tracking_node):
    command = [sys.executable, "-B", RELEASED / "fleet/fleet.py", tracking_node.address]
    printed = subprocess.check_output(command, text=True, timeout=PATIENCE_S)
    expected = (RELEASED / "fleet/fleet.txt").read_text()
    assert printed == expected.replace("localhost:8080", tracking_node.address)


@pytest.fixture
def link_node(tmp_path, monkeypatch):
    """A node with the keys and settings of the recipe's commands, in the current directory."""
    monkeypatch.chdir(tmp_path)
    run_nomad("network", "init", "secrets")
    command = ["sh", "-ec", "nomad() { env; }\n" + (RELEASED / "link/start.sh").read_text()]
    exported = subprocess.check_output(command, env={"PATH": os.environ["PATH"]}, text=True)
    yield from single_node(tmp_path, dict(it.split("=", 1) for it in exported.splitlines()))


def test_released_link_recipe_prints_what_it_did(link_node):
    source = (RELEASED / "link/link.py").read_text().replace("localhost:8080", link_node.address)
    printed = subprocess.check_output(COMMANDS[".py"], input=source, text=True, timeout=PATIENCE_S)
    assert printed == (RELEASED / "link/link.txt").read_text()
