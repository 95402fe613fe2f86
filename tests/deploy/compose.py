"""The compose files: the nodes find each other each time, what one takes all have, and nothing is left behind."""

import json
import os
import signal
import sys
import time

from kit import ask, one_group, podman, run, say, status, wait

BASE = ["-f", "deploy/docker-compose.yml"]
NODES = [f"127.0.0.1:{port}" for port in (8080, 8081, 8082, 8083)]
# How long a group may take from the start of the first container.
TOGETHER = 15


def compose(files, *command):
    """Runs podman-compose with these files."""
    return run("podman-compose", *files, *command)


def left():
    """Names what there is of the project."""
    kinds = [("ps", "-a"), ("volume", "ls"), ("network", "ls")]
    names = [podman(*kind, "--format", "{{.Names}}" if kind[0] == "ps" else "{{.Name}}") for kind in kinds]
    return [name for name in "\n".join(names).split() if name.startswith("nomad_")]


def start(files, hosts_of_groups):
    """Starts the nodes, and waits until they are in the groups that they should be in."""
    compose(files, "up", "-d", "--no-build")
    begun = time.monotonic()
    for hosts in hosts_of_groups:
        wait(f"{hosts} are one group", TOGETHER, lambda: one_group(hosts))
    return time.monotonic() - begun


def share():
    """Puts an object at one node, and reads it at each."""
    safe = {"Nomad-Mode": "safe"}
    code, body = ask(NODES[1], "/nomad/v1/objects/item:1", "PUT", b"a sword", safe)
    if code != 201:
        sys.exit(f"the object is refused: {code} {body}")
    for node in NODES:
        if ask(node, "/nomad/v1/objects/item:1", headers=safe)[1] != b"a sword":
            sys.exit(f"{node} does not have the object")


def kill_one():
    """Kills a node as a fault would: the engine starts it again."""
    [container] = podman("ps", "-q", "--filter", "name=peer-2").split()
    os.kill(int(podman("inspect", "-f", "{{.State.Pid}}", container)), signal.SIGKILL)
    wait("the killed node is back", 30, lambda: status(NODES[2]).get("uptimeSeconds", 99) < 10 and one_group(NODES))
    say("a killed node came back")


def down(files):
    """Ends the nodes; nothing may be left."""
    compose(files, "down", "-v")
    if left():
        sys.exit(f"down -v has left {left()}")


def two_groups():
    """Returns whether six nodes are in two groups of three."""
    seen = [status(node) for node in [*NODES, "127.0.0.1:8084", "127.0.0.1:8085"]]
    groups = [node.get("group") for node in seen if node.get("ready")]
    return len(groups) == 6 and len(set(groups)) == 2 and all(groups.count(group) == 3 for group in groups)


def two_cells():
    """Returns whether the world has a western and an eastern cell, each with its own three nodes."""
    code, body = ask(NODES[0], "/nomad/v1/world")
    cells = [cell for cell in json.loads(body)["cells"] if cell["corners"]] if code == 200 else []
    found = sorted((cell["site"]["x"], [node["position"]["x"] for node in cell["nodes"] or []]) for cell in cells)
    return found == [(2.5, [2.5] * 3), (7.5, [7.5] * 3)]


def main():
    """Tries each file."""
    for number in range(int(os.environ.get("NOMAD_STARTS", "3"))):
        took = start(BASE, [NODES])
        share()
        if number == 0:
            kill_one()
        down(BASE)
        say(f"start {number + 1}: one group of four after {took:.1f} s")
    files = [*BASE, "-f", "deploy/docker-compose.static.yml"]
    say(f"static addresses: one group of four after {start(files, [NODES]):.1f} s")
    share()
    down(files)
    files = [*BASE, "-f", "deploy/docker-compose.two-groups.yml"]
    start(files, [])
    wait("six nodes are two groups", 60, two_groups)
    wait("each group has a cell", 30, two_cells)
    say("two groups of three, with two cells")
    down(files)


if __name__ == "__main__":
    try:
        main()
    finally:
        for extra in [], ["-f", "deploy/docker-compose.two-groups.yml"]:
            run("podman-compose", *BASE, *extra, "down", "-v", check=False)
