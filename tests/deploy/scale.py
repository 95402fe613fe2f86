"""docker-compose.scale.yml loses nothing to `up` and `down`.

It uses Docker's Compose, through podman's Docker API, because podman-compose does not scale down as that does.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from kit import ask, podman, run, say, status, wait

PROJECT = "nomad-scale-test"
FILES = ["-f", "deploy/docker-compose.scale.yml"]
NINE = ["--scale", "node=8"]
SAFE = {"Nomad-Mode": "safe"}


class Contents(NamedTuple):
    """What must outlast each command."""

    node_ids: set[str]
    object_ids: list[str]


def compose(*command: str, check: bool = True) -> None:
    """Runs Compose on this test's own project."""
    program = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]
    run(*program, "--project-name", PROJECT, *FILES, *command, check=check)


def hosts() -> list[str]:
    """Returns the REST addresses of the running containers."""
    containers = podman("ps", "-q", "--filter", f"label=com.docker.compose.project={PROJECT}").split()
    addresses = podman("inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", *containers)
    return [f"{address}:8080" for address in addresses.split()]


def wait_for_groups(count: int) -> set[str]:
    """Waits until the containers form this many active groups of three, and returns their nodes' ids."""
    running = hosts()
    if len(running) != 3 * count:
        sys.exit(f"{len(running)} nodes are running instead of {3 * count}")

    def is_settled(host: str) -> bool:
        node = status(host)
        groups = [(group["state"], group["memberCount"], group["reachable"]) for group in node.get("groups", [])]
        return bool(node.get("ready")) and not node.get("change") and groups == [("active", 3, True)] * count

    wait(f"{count} groups of three", 90, lambda: all(map(is_settled, running)))
    return {status(host)["nodeId"] for host in running}


def put(host: str, object_id: str) -> None:
    """Writes an object safely, with retries."""
    path = f"/nomad/v1/objects/{object_id}"
    wait(f"{object_id} is written", 30, lambda: 200 <= ask(host, path, "PUT", b"a sword", SAFE)[0] < 300)


def fill() -> Contents:
    """Scales to nine nodes as the file's header does, and creates objects at each."""
    compose("up", "-d")
    wait_for_groups(1)
    compose("up", "-d", *NINE)
    node_ids, object_ids = wait_for_groups(3), []
    for number, host in enumerate(hosts() * 5):
        object_ids.append(f"item:{number}")
        put(host, object_ids[-1])
    say(f"nine nodes have {len(object_ids)} objects")
    return Contents(node_ids, object_ids)


def expect(contents: Contents, after: str) -> None:
    """Ends the test unless all nodes are back, with all objects."""
    running = hosts()
    wait("all nodes respond", 60, lambda: all(map(status, running)))
    if missing := contents.node_ids - {status(host).get("nodeId") for host in running}:
        sys.exit(f"after {after}, {len(missing)} of the nine nodes have not come back")
    wait_for_groups(3)

    def listed() -> list[str]:
        code, body = ask(running[0], "/nomad/v1/objects?scope=network", headers=SAFE)
        return [item["id"] for item in json.loads(body)["items"]] if code == 200 else []

    wait(f"all objects are listed after {after}", 30, lambda: listed() == sorted(contents.object_ids))
    say(f"nothing is lost after {after}")


def down_and_up(contents: Contents) -> None:
    """The containers are replaced, and get other addresses."""
    compose("down")
    compose("up", "-d", *NINE)
    expect(contents, "down and up")


def up_without_the_flag(contents: Contents) -> None:
    """Compose forgets `--scale`, and removes six containers."""
    compose("up", "-d")
    compose("up", "-d", *NINE)
    expect(contents, "up without --scale, and up with it")


def up_with_the_variable(contents: Contents) -> None:
    """A number in the environment file holds for every command."""
    with tempfile.NamedTemporaryFile("w") as variables:
        print("NOMAD_NODES=8", file=variables, flush=True)
        compose("--env-file", variables.name, "up", "-d")
    expect(contents, "up with NOMAD_NODES")


@contextmanager
def engine() -> Iterator[None]:
    """Serves the Docker API, and removes the project afterwards."""
    with tempfile.TemporaryDirectory() as folder:
        socket = Path(folder) / "podman.sock"
        # A developer's deploy/.env must not set the number of nodes.
        os.environ |= {"DOCKER_HOST": f"unix://{socket}", "COMPOSE_DISABLE_ENV_FILE": "true"}
        service = subprocess.Popen(["podman", "system", "service", "--time=0", f"unix://{socket}"])
        try:
            wait("podman serves the Docker API", 10, socket.exists)
            yield
        finally:
            compose("down", "--volumes", "--timeout", "0", check=False)
            service.terminate()
            service.wait()


def main() -> None:
    """Runs the commands one after another on one network."""
    with engine():
        contents = fill()
        for scenario in down_and_up, up_without_the_flag, up_with_the_variable:
            scenario(contents)


if __name__ == "__main__":
    main()
