"""Follows the guides as a reader does: in one shell, from the top of the page to its end."""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from nodes import BINARY, PATIENCE_S, ROOT, free_port

BLOCK = re.compile(r"(?:Save this as `(\S+)`:\n\n)?^```(\w*)\n(.*?)^```", re.M | re.S)
PORT = re.compile(r"\b(?:4001|808[012])\b")
END_OF_STEP = "-- end of step --\n"

# These commands need a compiler and a package index. The suite has the binary and the client.
INSTALLATION = """\
cargo build
export PATH="$PWD/target/debug:$PATH"
python3 -m venv /tmp/{name} && . /tmp/{name}/bin/activate
pip install ./clients/python
cd /tmp/{name}
"""


@dataclass
class Step:
    commands: str
    output: str = ""


def read_steps(page):
    """Returns a step for each file to save and each `sh` block. A `text` block is the output."""
    steps = []
    for file, language, text in BLOCK.findall(page):
        if file:
            steps.append(Step(f"cat > {file} <<'END_OF_FILE'\n{text}END_OF_FILE\n"))
        elif language == "sh":
            steps.append(Step(text))
        else:
            assert language == "text" and not steps[-1].output, f"no step runs this block:\n{text}"
            steps[-1].output = text
    return steps


def with_free_ports(page):
    ports = {port: str(free_port()) for port in set(PORT.findall(page))}
    return PORT.sub(lambda match: ports[match[0]], page)


def run_steps(steps, directory, timeout_s=2 * PATIENCE_S):
    """Returns the shell's exit code, or None if it has not ended, and the output of each step."""
    programs = directory / "bin"
    programs.mkdir()
    (programs / "nomad").symlink_to(BINARY)
    env = {
        "PATH": f"{programs}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT / "clients/python/src"),
        "PYTHONDONTWRITEBYTECODE": "1",
    }
    script = "".join(f"{step.commands}printf %s '{END_OF_STEP}'\n" for step in steps)
    # `wait` returns only if the page has stopped all its nodes.
    command = ["sh", "-ec", script + "wait"]
    with open(directory / "stdout", "w") as stdout:
        shell = subprocess.Popen(
            command, cwd=directory, env=env, stdout=stdout, start_new_session=True
        )
    exit_code = None
    try:
        with suppress(subprocess.TimeoutExpired):
            exit_code = shell.wait(timeout_s)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
    return exit_code, (directory / "stdout").read_text().split(END_OF_STEP)


@pytest.mark.parametrize("name", ["fleet", "game"])
def test_guide_prints_what_its_page_shows(name, tmp_path):
    installation, *steps = read_steps(with_free_ports((ROOT / f"docs/use/{name}.md").read_text()))
    assert installation == Step(INSTALLATION.format(name=name))
    assert any(step.output for step in steps)

    exit_code, outputs = run_steps(steps, tmp_path)

    for step, output in zip(steps, outputs, strict=False):
        assert output == step.output, step.commands
    assert (exit_code, outputs[len(steps) :]) == (0, [""])
