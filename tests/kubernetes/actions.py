"""What an operator does to a deployment, each with its checks."""

import json
import re
import sys
import time
from dataclasses import replace

from cluster import GATEWAY, run, say, wait
from deployments import READY_S, SELECTOR, SITES, Manifests, get, kubectl
from phones import ROUTES

RETAINED_SNAPSHOTS = 7


def expect(what, found, expected):
    if found != expected:
        sys.exit(f"{what}: {found}, not {expected}")


def uid_of(resource):
    return kubectl("get", resource, "--ignore-not-found", "--output=jsonpath={.metadata.uid}")


def check_access(deployment, metrics_token):
    """Only probes get through without a token, and the certificate has the names of the service and the pod."""
    pod, client = deployment.first_pod(), deployment.client
    address = deployment.pods()[pod]
    anonymous, prometheus = replace(client, token=""), replace(client, token=metrics_token)
    expect("a plain probe", anonymous.request(address, "/readyz", is_plain=True).status, 200)
    expect("a plain listing", anonymous.request(address, "/nomad/v1/objects", is_plain=True).status, 403)
    expect("a listing without a token", anonymous.request(address, "/nomad/v1/objects").status, 401)
    expect("a scrape", prometheus.request(address, "/metrics").status, 200)
    expect("a listing by Prometheus", prometheus.request(address, "/nomad/v1/objects").status, 403)
    headless = ["nomad-headless"] if isinstance(deployment, Manifests) else []
    for name in "nomad-client.default.svc", "nomad-client.default.svc.cluster.local", f"{pod}.nomad.default.svc", *headless:
        expect(f"a request to {name}", replace(client, name=name).request(address, "/nomad/v1/status").status, 200)


def check_cells(deployment):
    """Each group is at its position, and is the home of the phone that stays there."""
    groups, pods = deployment.settle(), deployment.pods()
    expected = {groups[f"nomad-{name}"]: SITES[name] for name in deployment.names}

    def sites():
        cells = deployment.client.request(deployment.service, "/nomad/v1/world").json().get("cells", [])
        return {cell["group"]: [cell["site"]["x"], cell["site"]["y"]] for cell in cells if cell["corners"]}

    wait(f"the cells are {expected}", 60, lambda: sites() == expected)
    for name in deployment.names:
        [phone] = [phone for phone, route in ROUTES.items() if route == [name]]
        path, address = f"/nomad/v1/objects?scope=group&prefix=device:{phone}", pods[f"nomad-{name}-0"]
        wait(f"{name} is the home of {phone}", 120, lambda address=address, path=path: deployment.client.request(address, path).json().get("items"))


def restart_in_turn(deployment):
    kubectl("rollout", "restart", *(f"statefulset/{name}" for name in deployment.sets))


def delete_pods(selection):
    """Waits by uid: kubectl's own wait can go on for ever if a set creates a pod of the same name at once."""

    def uids():
        return set(kubectl("get", "pods", selection, "--output=jsonpath={.items[*].metadata.uid}").split())

    old = uids()
    kubectl("delete", "pods", selection, "--wait=false")
    wait("the deleted pods have ended", READY_S, lambda: old.isdisjoint(uids()))


def restart_at_once(deployment):
    """Says how long the pods are not ready after they run and DNS leads to one of them."""
    delete_pods(SELECTOR)
    started, times = time.monotonic(), {}

    def responds(address, path):
        return deployment.client.request(address, path, timeout=1, is_plain=True).status == 200

    def is_over():
        addresses = set(deployment.pods().values())
        resolved = run("busybox", "nslookup", "-type=a", "nomad.default.svc.cluster.local", GATEWAY, check=False).split()
        is_complete = len(addresses) == sum(deployment.sets.values())
        stages = {
            "running": is_complete and all(responds(address, "/healthz") for address in addresses),
            "resolved": bool(addresses.intersection(resolved)),
            "ready": is_complete and all(responds(address, "/readyz") for address in addresses),
        }
        for stage in filter(stages.get, stages):
            times.setdefault(stage, time.monotonic() - started)
        return len(times) == len(stages)

    wait("all pods are ready again", READY_S, is_over)
    own_share = times["ready"] - max(times["running"], times["resolved"])
    say(f"{', '.join(f'{stage} after {seconds:.1f} s' for stage, seconds in times.items())}; the nodes' own share is {max(own_share, 0):.1f} s")


def evict(deployment):
    """The disruption budget lets one pod of a group go, and no second one."""
    first, second = deployment.pod_names(next(iter(deployment.sets)))[:2]

    def is_evicted(pod):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        return bool(kubectl("create", f"--raw=/api/v1/namespaces/default/pods/{pod}/eviction", "--filename=-", stdin=json.dumps(eviction), check=False))

    uid = uid_of(f"pod/{first}")
    wait(f"{first} is evicted", 30, lambda: is_evicted(first))
    expect("whether a second eviction is accepted", is_evicted(second), False)
    wait(f"{first} is replaced", READY_S, lambda: uid_of(f"pod/{first}") not in ("", uid))


def lose_volume(deployment, pod):
    """Follows the runbook: the status names the command that removes the predecessor."""
    before = deployment.statuses()[pod]
    claim = f"persistentvolumeclaim/data-{pod}"
    uid = uid_of(claim)
    kubectl("delete", claim, "--wait=false")
    delete_pods(f"--field-selector=metadata.name={pod}")

    def has_new_claim():
        found = uid_of(claim)
        # A pod that was created while the old claim was terminating gets no new one.
        if not found:
            delete_pods(f"--field-selector=metadata.name={pod}")
        return found not in ("", uid)

    wait(f"{pod} has a new claim", READY_S, has_new_claim)

    def advice():
        status = deployment.statuses().get(pod, {})
        if status.get("group"):
            expect(f"the group of {pod}", status["group"], before["group"])
        return re.search(r"`nomad (remove \w+)`", " ".join(status.get("warnings", [])))

    command = wait(f"{pod} names the command that removes its predecessor", READY_S, advice)[1].split()
    expect("the member to remove", command[1], before["nodeId"])
    deployment.nomad(pod, *command)


def scale(deployment, replicas):
    name = next(iter(deployment.sets))
    kubectl("scale", f"statefulset/{name}", f"--replicas={replicas}")
    removed = deployment.pod_names(name)[replicas:]
    deployment.sets[name] = replicas
    for pod in removed:
        kubectl("delete", f"persistentvolumeclaim/data-{pod}")


def add_group(chart, release):
    chart.set_group_count(3)
    chart.upgrade(release)


def remove_group(chart, release):
    """Follows the manual."""
    name = list(chart.sets)[-1]
    kubectl("scale", f"statefulset/{name}", "--replicas=1")
    chart.sets[name] = 1
    chart.settle()
    chart.nomad(f"{name}-0", "leave")
    wait(f"{name}-0 has left", READY_S, lambda: chart.statuses()[f"{name}-0"].get("group", "") is None)
    chart.set_group_count(2)
    chart.upgrade(release)


def run_backup_job(cluster):
    """Returns the job's chain. The job deletes an old snapshot only after a success."""
    folder = cluster.volume_folder(get("persistentvolumeclaim/nomad-backup")["spec"]["volumeName"])
    older = [folder / f"202001{day:02}T030000Z.snapshot.gz" for day in range(1, RETAINED_SNAPSHOTS + 1)]
    for path in older:
        path.touch()
    job = json.loads(kubectl("create", "job", "backup", "--from=cronjob/nomad-backup", "--dry-run=client", "--output=json"))
    failing = json.loads(json.dumps(job).replace("nomad-client:8080", "127.0.0.1:8080"))
    failing["metadata"]["name"], failing["spec"]["backoffLimit"] = "failing-backup", 0
    for manifest, condition, retained in (failing, "Failed", older), (job, "Complete", older[1:]):
        kubectl("create", "--filename=-", stdin=json.dumps(manifest))
        kubectl("wait", f"job/{manifest['metadata']['name']}", f"--for=condition={condition}", f"--timeout={READY_S}s")
        expect(f"the older snapshots after a job that is {condition}", sorted(folder.glob("*.snapshot.gz")), retained)
    [snapshot] = folder.glob("*.chain/001")
    return snapshot.parent


def run_outside(deployment, binary, *arguments):
    """Runs a command of nomad on this machine, against the first pod."""
    url = f"https://{deployment.pods()[deployment.first_pod()]}:8080"
    key = deployment.client.authority.with_name("network.key")
    return run("env", f"NOMAD_URL={url}", f"SECURITY_NETWORKKEY={key}", binary, *arguments)


def reinstall(deployment, release, binary, chain):
    """Installs anew while DNS has the old addresses, and restores at once."""
    deployment.uninstall()
    deployment.install(release)
    run_outside(deployment, binary, "restore", "--chain", chain)
    for pod, address in deployment.pods().items():
        for site in SITES:
            path = f"/nomad/v1/objects/fence:{site}"

            def read(address=address, path=path):
                status = deployment.client.request(address, path, headers={"Nomad-Mode": "safe"}).status
                return status not in (0, 503) and status

            expect(f"a safe read of fence:{site} at {pod}", wait(f"{pod} responds", 60, read), 200)
