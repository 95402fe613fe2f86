"""The ways to deploy nomad on the cluster, and requests to its pods and its service."""

import http.client
import json
import os
import socket
import ssl
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from cluster import run, wait

SELECTOR = "--selector=app.kubernetes.io/name=nomad"
# Longitude and latitude.
SITES = {"west": [-74, 41], "east": [9, 50], "south": [18, -34]}
ENV = {"NODE_WORLD_KIND": "earth", "TRACKERS_OSMAND": "true"}
READY_S = 300


def kubectl(*arguments, **options):
    return run("kubectl", *arguments, **options)


def get(*arguments):
    return json.loads(kubectl("get", *arguments, "--output=json"))


@dataclass
class Release:
    """A version of nomad: its image, and the folder with its `deploy`."""

    image: str
    tree: Path


@dataclass
class Response:
    """Without a response, the status is 0."""

    status: int
    body: bytes

    def json(self):
        return json.loads(self.body) if self.status == 200 else {}


@dataclass
class Client:
    # None for open nodes, which have no TLS.
    authority: Path | None
    token: str
    # The local address. The service sends each one to one pod.
    source: str = ""
    name: str = "nomad-client"
    context: ssl.SSLContext = field(init=False)

    def __post_init__(self):
        self.context = ssl.create_default_context(cafile=self.authority)

    def request(self, address, path, method="GET", body=None, headers=None, timeout=5, is_plain=False):
        connection = http.client.HTTPConnection(self.name, 8080)
        token = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        try:
            connection.sock = socket.create_connection((address, 8080), timeout, (self.source, 0))
            if self.authority and not is_plain:
                connection.sock = self.context.wrap_socket(connection.sock, server_hostname=self.name)
            connection.request(method, path, body, {**token, **(headers or {})})
            response = connection.getresponse()
            return Response(response.status, response.read())
        except (OSError, http.client.HTTPException) as error:
            return Response(0, str(error).encode())
        finally:
            connection.close()


class Deployment:
    """`sets` has the number of pods of each StatefulSet."""

    def __init__(self, client, sets):
        self.client = client
        self.sets = sets
        self.service = None

    def pods(self):
        """Returns the address of each pod that has one and is not terminating."""
        pods = [pod for pod in get("pods", SELECTOR)["items"] if "deletionTimestamp" not in pod["metadata"]]
        return {pod["metadata"]["name"]: pod["status"]["podIP"] for pod in pods if "podIP" in pod["status"]}

    def statuses(self):
        return {name: self.client.request(address, "/nomad/v1/status").json() for name, address in self.pods().items()}

    def pod_names(self, name):
        return [f"{name}-{ordinal}" for ordinal in range(self.sets[name])]

    def groups(self):
        """Returns the group of each set, if the pods of each are ready and are all the members of one."""
        statuses, groups = self.statuses(), {}
        for name in self.sets:
            own = [statuses.get(pod, {}) for pod in self.pod_names(name)]
            nodes = {status.get("nodeId") for status in own}
            if not all(status.get("ready") and not status["change"] and {member["nodeId"] for member in status["members"]} == nodes for status in own):
                return None
            groups[name] = own[0]["group"]
        return groups

    def settle(self):
        """Waits for the rollouts, and returns the groups."""
        for name in self.sets:
            kubectl("rollout", "status", f"statefulset/{name}", f"--timeout={READY_S}s")
        self.service = get("service/nomad-client")["spec"]["clusterIP"]
        return wait("the pods of each set are one group", READY_S, self.groups)

    def nomad(self, pod, *arguments, **options):
        return kubectl("exec", pod, "--container=nomad", "--", "nomad", *arguments, **options)

    def first_pod(self):
        return f"{next(iter(self.sets))}-0"

    def delete_volumes(self):
        wait("the pods have ended", READY_S, lambda: not get("pods", SELECTOR)["items"])
        kubectl("delete", "persistentvolumeclaims", SELECTOR)


class Chart(Deployment):
    def __init__(self, client, has_positions, values=None):
        super().__init__(client, {})
        self.has_positions = has_positions
        # Only for the current release.
        self.values = values or {}
        self.set_group_count(2)

    def set_group_count(self, count):
        self.names = list(SITES)[:count] if self.has_positions else [f"g{number}" for number in range(count)]
        self.sets = {f"nomad-{name}": 3 for name in self.names}

    def helm(self, command, release, has_own_values=True):
        values = {"image": release.image, "kubectlImage": "kubectl:1", "env": ENV, "backup": {"shellImage": "busybox:1", "schedule": "0 0 1 1 *"}}
        if self.has_positions:
            values["groups"] = [{"name": name, "replicas": 3, "position": SITES[name]} for name in self.names]
        else:
            values["groupCount"] = len(self.names)
        values.update(self.values if has_own_values else {})
        chart = release.tree / "deploy/helm/nomad-store"
        run("helm", command, "nomad", chart, "--wait", f"--timeout={READY_S}s", "--values=-", stdin=json.dumps(values))

    def install_previous(self, release):
        self.helm("install", release, has_own_values=False)

    def install(self, release):
        self.helm("install", release)

    def upgrade(self, release):
        self.helm("upgrade", release)

    def uninstall(self):
        run("helm", "uninstall", "nomad", "--wait")
        self.delete_volumes()


class Manifests(Deployment):
    """The folder `secure`, and after a new installation `production`."""

    def __init__(self, client):
        super().__init__(client, {"nomad": 4})
        self.overlay = Path(tempfile.mkdtemp(dir=Path.home()))

    def apply(self, release, folder):
        container = {"name": "nomad", "image": release.image, "env": [{"name": name, "value": value} for name, value in ENV.items()]}
        pod = {"initContainers": [{"name": "kubernetes", "image": "kubectl:1"}], "containers": [container]}
        patch = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "nomad"}, "spec": {"template": {"spec": pod}}}
        resources = [os.path.relpath(release.tree / "deploy/kubernetes" / folder, self.overlay)]
        (self.overlay / "kustomization.yaml").write_text(json.dumps({"resources": resources, "patches": [{"patch": json.dumps(patch)}]}))
        kubectl("apply", "--kustomize", self.overlay)

    def install_previous(self, release):
        self.apply(release, "secure")

    def install(self, release):
        self.apply(release, "production")
        wait("nomad init has succeeded", READY_S, lambda: self.nomad("nomad-0", "init", check=False))

    def upgrade(self, release):
        self.apply(release, "secure")

    def uninstall(self):
        kubectl("delete", "--kustomize", self.overlay)
        self.delete_volumes()
