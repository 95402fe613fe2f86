"""Runs the documented programs of past releases with the current clients."""

import subprocess
import sys

import pytest

from nodes import PATIENCE_S, ROOT, single_node

RELEASED = ROOT / "tests/compat/clients"
COMMANDS = {".py": [sys.executable, "-"], ".mjs": ["node", "--input-type=module", "-"]}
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


@pytest.mark.parametrize("program", PROGRAMS)
def test_released_program_prints_what_it_did(program, node):
    path = RELEASED / program
    printed = subprocess.check_output(
        [*COMMANDS[path.suffix], node.address],
        input=path.read_text().replace("localhost:8080", node.address),
        # There, Node.js resolves the package's name to its build.
        cwd=ROOT / "clients/typescript",
        text=True,
        timeout=PATIENCE_S,
    )
    assert printed == path.with_suffix(".txt").read_text()
