#!/usr/bin/env python3
"""Takes the Helm chart and the manifests through an operator's actions on a real Kubernetes, while phones report.

Needs root, micromamba, apt-get, iproute2, iptables, binutils and the git history. It downloads Kubernetes into target/kubernetes.
"""

import argparse
import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import actions
import first_starts
import plain
from cluster import Cluster, enter_namespaces, install_tools, run, say
from deployments import Chart, Client, Deployment, Manifests, Release, kubectl
from phones import Fleet

ROOT = Path(__file__).resolve().parents[2]
VARIANTS = {
    "positions": lambda client: Chart(client, has_positions=True),
    "count": lambda client: Chart(client, has_positions=False),
    "production": lambda client: Chart(client, has_positions=True, values={"production": True}),
    "manifests": Manifests,
    "first-starts": lambda client: Chart(client, has_positions=False),
}


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path, help="the current nomad")
    parser.add_argument("previous", help="the commit of the release to upgrade from")
    parser.add_argument("--variant", choices=[*VARIANTS, "plain"], default="positions", help="how to deploy (default: positions)")
    parser.add_argument("--restarts", type=int, default=20, help="the number of rolling restarts (default: 20)")
    parser.add_argument("--tools", type=Path, default=ROOT / "target/kubernetes", help="the folder for the downloads")
    return parser.parse_args()


def load_release(cluster, image, binary, tree):
    """Builds the image as the Dockerfile's last stage does."""
    bundle = cluster.folder / image.replace(":", "-")
    run(tree / "deploy/bundle.sh", binary, bundle)
    env = re.search(r"^ENV ((?:.*\\\n)*.*)", (tree / "deploy/Dockerfile").read_text(), re.MULTILINE)[1].replace("\\", "").split()
    config = {"Entrypoint": ["/usr/bin/nomad"], "Cmd": ["start"], "Env": ["PATH=/usr/bin", *env], "User": "65532:65532"}
    cluster.load_image(image, {name: bundle / name for name in ("etc", "lib", "lib64", "usr")}, config)
    return Release(image, tree)


def operate(cluster, deployment, previous, current, arguments, metrics_token):
    deployment.install_previous(previous)
    groups = deployment.settle()
    fleet = Fleet(deployment)
    say(f"{arguments.previous} is installed: {groups}")

    def step(what, action, *parameters):
        action(*parameters)
        found = deployment.settle()
        actions.expect(f"the groups after {what}", {name: found[name] for name in groups}, groups)
        say(f"{what}: a report has waited for at most {fleet.take_longest_wait_s():.1f} s")

    step("the upgrade", deployment.upgrade, current)
    actions.check_access(deployment, metrics_token)
    for number in range(1, arguments.restarts + 1):
        step(f"rolling restart {number}", actions.restart_in_turn, deployment)
    step("a restart of all pods", actions.restart_at_once, deployment)
    step("an eviction", actions.evict, deployment)
    for pod in deployment.first_pod(), deployment.pod_names(list(deployment.sets)[-1])[1]:
        step(f"the loss of the volume of {pod}", actions.lose_volume, deployment, pod)
    replicas = next(iter(deployment.sets.values()))
    step("a scale-up", actions.scale, deployment, replicas + 2)
    step("a scale-down", actions.scale, deployment, replicas)
    if isinstance(deployment, Chart):
        step("adding a group", actions.add_group, deployment, current)
        if deployment.has_positions:
            actions.check_cells(deployment)
        step("removing that group", actions.remove_group, deployment, current)
    fleet.pause()
    fleet.check()

    if isinstance(deployment, Chart):
        chain = actions.run_backup_job(cluster)
    else:
        chain = cluster.folder / "chain"
        actions.run_outside(deployment, arguments.binary, "snapshot", "--chain", chain)
    actions.reinstall(deployment, current, arguments.binary, chain)
    groups = deployment.settle()
    say(f"installed anew, and restored: {groups}")
    fleet.resume()
    step(f"the loss of the volume of {deployment.first_pod()}", actions.lose_volume, deployment, deployment.first_pod())
    fleet.pause()
    fleet.check()


def describe(deployment):
    print(kubectl("get", "pods", "--output=wide", check=False))
    for pod, status in deployment.statuses().items():
        members = [(member["name"], member["state"]) for member in status.get("members", [])]
        print(f"== {pod}", *(status.get(field) for field in ("group", "reason", "change", "warnings")), members)
        print(kubectl("logs", pod, "--container=nomad", "--tail=30", check=False))


@contextmanager
def described_on_failure(deployment):
    try:
        yield
    except (SystemExit, Exception):
        describe(deployment)
        raise


def run_plain(arguments, tools):
    cluster = Cluster(enter_namespaces(), tools)
    release = load_release(cluster, plain.IMAGE, arguments.binary, ROOT)
    deployment = Deployment(Client(None, ""), {"nomad": 4})
    with described_on_failure(deployment):
        plain.apply_and_scale(cluster, deployment, release)


def run_secure(arguments, tools):
    previous_binary = run(ROOT / "tests/compat/build-release", arguments.previous)
    folder = enter_namespaces()
    previous_tree = folder / "previous"
    previous_tree.mkdir()
    archive = subprocess.run(["git", "archive", arguments.previous, "deploy"], cwd=ROOT, capture_output=True, check=True).stdout
    subprocess.run(["tar", "--extract"], cwd=previous_tree, input=archive, check=True)

    cluster = Cluster(folder, tools)
    previous = load_release(cluster, "nomad:previous", previous_binary, previous_tree)
    current = load_release(cluster, "nomad:current", arguments.binary, ROOT)
    secrets = folder / "secrets"
    run(previous_binary, "network", "init", secrets)
    kubectl("create", "secret", "generic", "nomad-network", f"--from-file={secrets}/network.key")

    def token(grant):
        return run("env", f"SECURITY_NETWORKKEY={secrets}/network.key", previous_binary, "token", "create", "test", "--grant", grant)

    deployment = VARIANTS[arguments.variant](Client(secrets / "ca.crt", token("admin")))
    with described_on_failure(deployment):
        if arguments.variant == "first-starts":
            first_starts.correct_wrong_image(deployment, current)
            first_starts.apply_twice(deployment, current, load_release(cluster, "nomad:next", arguments.binary, ROOT))
        else:
            operate(cluster, deployment, previous, current, arguments, token("metrics"))


def main():
    arguments = parse_arguments()
    arguments.binary, tools = arguments.binary.resolve(), arguments.tools.resolve()
    tools.mkdir(parents=True, exist_ok=True)
    install_tools(tools)
    (run_plain if arguments.variant == "plain" else run_secure)(arguments, tools)
    say(f"{arguments.variant}: all checks have passed")


if __name__ == "__main__":
    sys.exit(main())
