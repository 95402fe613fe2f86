"""First starts of the chart that need a second step: a corrected image, and manifests that are applied twice."""

import json
from dataclasses import replace

from actions import expect, lose_volume
from cluster import run, say, wait
from deployments import ENV, READY_S, get, kubectl


def network_of(deployment):
    """Waits until all pods are in one network, and returns its id."""
    deployment.settle()

    def common_network():
        pages = [deployment.client.request(address, "/nomad/v1/groups").json() for address in deployment.pods().values()]
        networks = {page.get("network") for page in pages}
        return networks.pop() if len(networks) == 1 else None

    return wait("all pods are in one network", READY_S, common_network)


def await_jobs():
    kubectl("wait", "jobs", "--selector=app.kubernetes.io/name=nomad-init", "--for=condition=complete", f"--timeout={READY_S}s")


def helm(deployment, command, release, *flags):
    values = {"image": release.image, "kubectlImage": "kubectl:1", "env": ENV, "backup": {"enabled": False}, "groupCount": len(deployment.names)}
    return run("helm", command, "nomad", release.tree / "deploy/helm/nomad-store", "--namespace=default", "--values=-", *flags, stdin=json.dumps(values))


def correct_wrong_image(deployment, release):
    helm(deployment, "install", replace(release, image="nomad:missing"))
    helm(deployment, "upgrade", release)
    network_of(deployment)
    await_jobs()
    say("an upgrade has corrected the image of the installation")
    deployment.uninstall()


def apply_twice(deployment, release, next_release):
    """As Argo CD does. The second job finds a pod that has lost its volume."""
    kubectl("apply", "--filename=-", stdin=helm(deployment, "template", release))
    network = network_of(deployment)
    await_jobs()
    lose_volume(deployment, deployment.first_pod())
    kubectl("apply", "--filename=-", stdin=helm(deployment, "template", next_release))
    await_jobs()
    jobs = get("jobs", "--selector=app.kubernetes.io/name=nomad-init")["items"]
    logs = [kubectl("logs", f"job/{job['metadata']['name']}", "--container=init") for job in jobs]
    expect("the jobs that have asked for a network", sorted("nothing was done" not in log for log in logs), [False, True])
    expect("the network", network_of(deployment), network)
    say("rendered manifests have taken another image")
