"""Plays the Helm chart with its default values: each StatefulSet becomes one group with its own cell, even if a pod 0 starts
late, and the CronJob saves the objects of all groups."""

import gzip
import json
import os
import shutil
import ssl
import tempfile
from pathlib import Path

import statefulset
import yaml
from kit import CLIENT, ask, podman, say, wait
from manifests import by_kind, chart
from secure import expect, nomad

SITES = {"nomad-west": 2.5, "nomad-east": 7.5}


def has_own_cells(sets):
    """Returns whether each set is one group, led by its pod 0, with a cell at its position."""
    code, body = ask(sets[0].pods[0].host, "/nomad/v1/world")
    cells = [cell for cell in json.loads(body)["cells"] if cell["corners"]] if code == 200 else []
    sites = {cell["group"]: cell["site"]["x"] for cell in cells}
    if sites != {of.group(): SITES[of.name] for of in sets}:
        return False
    leaders = [statefulset.status(of.pods[0].host) for of in sets]
    return [(node.get("name"), node.get("role")) for node in leaders] == [(f"{of.name}-0", "super-peer") for of in sets]


def start_with_late_super_peer(west, east):
    """The eastern pods first join the only group that there is, and migrate once their pod 0 has founded its own."""
    west.scale(3)
    east.replicas = 3
    east.pods = {ordinal: statefulset.Pod(east, ordinal) for ordinal in (1, 2)}
    statefulset.together(statefulset.Pod.start, east.pods.values())
    wait("five pods are one group", 60, lambda: len(statefulset.status(west.pods[0].host).get("members", [])) == 5)
    east.scale(3)
    wait("each set is a group with a cell", 120, lambda: has_own_cells([west, east]))
    say("two groups with their own cells, although a pod 0 was late")


def objects_of(of):
    """Returns the ids of the objects whose home is the set's group."""
    return [item["id"] for item in json.loads(ask(of.pods[0].host, "/nomad/v1/objects")[1])["items"]]


def check_homes(sets):
    """An object's home is the group of the cell in which it is created."""
    for of in sets:
        path, host = f"/nomad/v1/objects/{of.name}", sets[0].pods[1].host
        headers = {"Nomad-Mode": "safe", "Nomad-Position": f"{SITES[of.name]},1"}
        expect("a write", ask(host, path, "PUT", b"a sword", headers)[0], 201)
        expect(f"the objects of {of.name}", objects_of(of), [of.name])


def check_backup(job, folders, address):
    """Runs the job's pod: once without a node, which changes no snapshot, and once with one."""
    pod = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    user, group = pod["securityContext"]["runAsUser"], pod["securityContext"]["fsGroup"]
    for name in "tools", "backup":
        folders[name].mkdir()
        os.chown(folders[name], 0, group)
        folders[name].chmod(0o770)

    def run_container(container, *options, check=True):
        mounts = [f"--volume={folders[mount['name']]}:{mount['mountPath']}" for mount in container["volumeMounts"]]
        env = [f"--env={variable['name']}={variable['value']}" for variable in container.get("env", [])]
        program, *arguments = container["command"]
        options = ["--rm", "--read-only", "--cap-drop=all", f"--network={statefulset.NETWORK}", f"--user={user}:{group}", *options]
        podman("run", *options, *mounts, *env, f"--entrypoint={program}", "nomad", *arguments, check=check)

    def snapshots():
        return sorted([*folders["backup"].glob("*.snapshot.gz"), *folders["backup"].glob("*.chain/0*/objects.snapshot.gz")])

    # This machine's BusyBox stands in for the image of the first container.
    run_container(pod["initContainers"][0], f"--volume={shutil.which('busybox')}:/bin/busybox:ro")
    older = [folders["backup"] / f"2020010{day}T030000Z.snapshot.gz" for day in range(1, 8)]
    for path in older:
        path.touch()
    run_container(pod["containers"][0], "--add-host=nomad-client:127.0.0.1", check=False)
    expect("the snapshots after a failure", snapshots(), older)
    run_container(pod["containers"][0], f"--add-host=nomad-client:{address}")
    *retained, newest = snapshots()
    expect("the retained snapshots", retained, older[1:])
    lines = [json.loads(line) for line in gzip.decompress(newest.read_bytes()).splitlines()]
    expect("the saved objects", sorted(line["object"]["id"] for line in lines[1:-1]), sorted(SITES))
    expect("the trailer", lines[-1], {"end": {"objects": 2}})
    say("the backup has the objects of both groups")


def remove_group(removed, other):
    """Follows the manual: the other group then has all objects."""
    removed.scale(1)
    wait("the removed pods have left their group", 30, lambda: has_own_cells([other, removed]))
    podman("exec", f"{statefulset.NETWORK}-{removed.name}-0", "nomad", "leave")
    wait("pod 0 has left", 60, lambda: statefulset.status(removed.pods[0].host).get("group", "") is None)
    removed.scale(0)
    expect(f"the objects of {other.name}", objects_of(other), sorted(SITES))
    say("a removed group has transferred its objects")


def main():
    """Makes a key, and plays the sets with it."""
    documents = [document for document in yaml.safe_load_all(chart()) if document]
    sets = [statefulset.StatefulSet(documents, name) for name in SITES]
    with tempfile.TemporaryDirectory() as folder:
        nomad(folder, "network", "init", "secrets")
        CLIENT["context"] = ssl.create_default_context(cafile=Path(folder) / "secrets/ca.crt")
        CLIENT["token"] = nomad(folder, "token", "create", "test", "--grant", "admin")
        folders = {name: Path(folder) / name for name in ("network-key", "tools", "backup")}
        # The kubelet gives the file to root and to the pod's fsGroup.
        folders["network-key"].mkdir(mode=0o755)
        key = Path(shutil.copy(Path(folder) / "secrets/network.key", folders["network-key"]))
        os.chown(key, 0, sets[0].pod["securityContext"]["fsGroup"])
        key.chmod(sets[0].pod["volumes"][0]["secret"]["defaultMode"])
        for of in sets:
            of.secrets["nomad-network"] = folders["network-key"]

        def scenario(west, east):
            start_with_late_super_peer(west, east)
            check_homes(sets)
            check_backup(by_kind(documents, "CronJob")["nomad-backup"], folders, east.pods[1].host.split(":")[0])
            remove_group(east, west)

        statefulset.play(scenario, *sets)


if __name__ == "__main__":
    main()
