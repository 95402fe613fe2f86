"""deploy/kubernetes/nomad.yaml, applied without kustomize and without a change."""

import json
from dataclasses import replace

from actions import expect, scale
from cluster import GATEWAY, run, say, wait
from deployments import READY_S, kubectl

# As in the manifest.
IMAGE = "nomad:latest"
SIDECAR_IMAGE = "registry.k8s.io/kubectl:v1.33.0"
SERVICE = "nomad-headless"


def check_service(deployment):
    """The service resolves to every pod, and each returns the object to a request with the service's name."""
    addresses = set(deployment.pods().values())
    full_name = f"{SERVICE}.default.svc.cluster.local"

    def resolved():
        return set(run("busybox", "nslookup", "-type=a", full_name, GATEWAY, check=False).split())

    wait(f"{SERVICE} resolves to {addresses}", READY_S, lambda: addresses <= resolved())
    for name in SERVICE, f"{SERVICE}.default", f"{SERVICE}.default.svc", full_name:
        for address in addresses:
            response = replace(deployment.client, name=name).request(address, "/nomad/storage/get/item:1")
            expect(f"the value from {name} at {address}", response.json().get("value"), "aGVsbG8=")
    say(f"{SERVICE} leads to {len(addresses)} pods of one group")


def apply_and_scale(cluster, deployment, release):
    cluster.load_kubectl_image(SIDECAR_IMAGE)
    kubectl("apply", "-f", "deploy/kubernetes/nomad.yaml", cwd=release.tree)
    groups = deployment.settle()
    item = json.dumps({"id": "item:1", "value": "aGVsbG8="})
    expect("a put", deployment.client.request(deployment.service, "/nomad/storage/put", "POST", item).status, 200)
    check_service(deployment)
    scale(deployment, 8)
    expect("the groups after a scale-up", deployment.settle(), groups)
    check_service(deployment)
