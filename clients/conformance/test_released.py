"""Runs the documented programs of past releases with the current clients."""

import subprocess
import sys

import pytest

from nodes import PATIENCE_S, ROOT, single_node

RELEASED = ROOT / "tests/compat/clients"
COMMANDS = {".py": [sys.executable, "-"], ".mjs": ["node", "--input-type=module", "-"]}
NATS_ADDRESS = "localhost:4222"
PROGRAMS = sorted(
    str(path.relative_to(RELEASED))
    for path in RELEASED.glob("*/*/*")
    if path.suffix in COMMANDS and path.stem != "exports"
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
