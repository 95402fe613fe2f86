"""Plays the StatefulSet of deploy/kubernetes/base with containers, as Kubernetes cannot run everywhere.

Played are: ordinals, volumes that stay, an address that changes with each start, the headless name, environment and probes as the
manifest has them, the hook before a stop, the grace period, the order of a rolling update, and the service for clients. Clients
write all the while: an operation counts from its first try to its success.
"""

import itertools
import json
import random
import re
import subprocess
import sys
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import yaml

from kit import ROOT, ask, podman, say, status, wait
from manifests import by_kind, rendered

NETWORK = "nomad-deploy"
SUBNET = "10.213.7"
PROXY_PORT = 8001
CLIENTS = 4
# The longest that a safe operation may fail.
FAILING = 2.0


class StatefulSet:
    """The set, its pods, and what is told of it at the address where its pods ask."""

    addresses = itertools.count(10)

    def __init__(self, documents, name="nomad"):
        self.name = name
        self.manifest = by_kind(documents, "StatefulSet")[name]
        spec = self.manifest["spec"]
        self.pod = spec["template"]["spec"]
        [self.container] = self.pod["containers"]
        self.headless = f"{spec['serviceName']}.default.svc"
        self.replicas = 0
        self.pods = {}
        # The folder that stands for each Secret, by name.
        self.secrets = {}
        self.is_over = False

    def scale(self, replicas):
        """Starts what is missing, and ends what is too much: all at once, as podManagementPolicy says."""
        self.replicas = replicas
        too_many = [pod for ordinal, pod in self.pods.items() if ordinal >= replicas]
        together(Pod.end, too_many)
        for pod in too_many:
            del self.pods[pod.ordinal]
        missing = [Pod(self, ordinal) for ordinal in range(replicas) if ordinal not in self.pods]
        for pod in missing:
            self.pods[pod.ordinal] = pod
        together(Pod.start, missing)

    def wait_ready(self, seconds):
        """Waits until all pods are ready."""
        wait("all pods are ready", seconds, lambda: all(pod.is_ready for pod in self.pods.values()))

    def group(self):
        """Returns the group's name if the pods, and nobody else, are its members, at each of them."""
        seen = [status(pod.host) for pod in self.pods.values()]
        own = {node.get("nodeId") for node in seen}
        groups = {node.get("group") for node in seen}
        right = all({member["nodeId"] for member in node.get("members", [])} == own for node in seen)
        return groups.pop() if right and len(groups) == 1 else None

    def roll(self):
        """Replaces one pod after the other, the last one first, each when the one before is ready."""
        for ordinal in sorted(self.pods, reverse=True):
            pod = self.pods[ordinal]
            pod.end()
            pod.start()
            wait(f"{pod.name} is ready again", 60, lambda: pod.is_ready)


class Proxy(BaseHTTPRequestHandler):
    """Tells pods of their set, as the container beside them does."""

    sets = ()

    def do_GET(self):
        """Answers."""
        found = [of for of in self.sets if self.path == f"/apis/apps/v1/namespaces/default/statefulsets/{of.name}"]
        self.send_response(200 if found else 404)
        self.end_headers()
        for of in found:
            self.wfile.write(json.dumps({**of.manifest, "spec": {**of.manifest["spec"], "replicas": of.replicas}}).encode())

    def log_message(self, *_):
        """Says nothing."""


class Pod:
    """One pod: a container that is made anew at each start, and a volume that stays."""

    def __init__(self, of, ordinal):
        self.set, self.ordinal = of, ordinal
        self.name = f"{of.manifest['metadata']['name']}-{ordinal}"
        self.is_ready = self.is_running = False
        self.host = None

    def start(self):
        """Makes the container, with a new address."""
        address = f"{SUBNET}.{next(self.set.addresses)}"
        fields = {"status.podIP": address, "metadata.namespace": "default", "metadata.name": self.name}
        fields["metadata.labels['topology.kubernetes.io/zone']"] = ""
        known = {}
        settings = []
        for variable in self.set.container["env"]:
            name = variable["name"]
            value = variable["value"] if "value" in variable else fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            # In a pod the proxy is at the pod's own address, here at that of the bridge.
            value = value.replace("127.0.0.1:8001", f"{SUBNET}.1:{PROXY_PORT}")
            known[name] = re.sub(r"\$\((\w+)\)", lambda found: known[found[1]], value)
            settings += ["-e", f"{name}={known[name]}"]
        context = self.set.pod["securityContext"]
        mounts = {mount["name"]: mount for mount in self.set.container["volumeMounts"]}
        mount = mounts["data"]
        for volume in self.set.pod.get("volumes", []):
            folder = self.set.secrets[volume["secret"]["secretName"]]
            settings += ["--volume", f"{folder}:{mounts[volume['name']]['mountPath']}:ro"]
        podman(
            "run", "-d", "--replace", "--name", f"{NETWORK}-{self.name}", "--hostname", self.name,
            "--network", NETWORK, "--ip", address, "--network-alias", self.set.headless,
            "--user", f"{context['runAsUser']}:{context['runAsGroup']}", "--read-only", "--cap-drop=all",
            "--volume", f"{NETWORK}-{self.name}:{mount['mountPath']}", *settings, "nomad", *self.set.container.get("args", []),
        )  # fmt: skip
        self.host = f"{address}:8080"
        self.is_running = True
        threading.Thread(target=self.probe, daemon=True).start()

    def probe(self):
        """Asks what the manifest has the kubelet ask."""
        host, container = self.host, self.set.container
        probes = {name: container[f"{name}Probe"] for name in ("startup", "liveness", "readiness")}
        failures = dict.fromkeys(probes, 0)
        due = dict.fromkeys(probes, 0.0)
        has_started = False
        while self.is_running and self.host == host and not self.set.is_over:
            for name, probe in probes.items():
                if (name == "startup") == has_started or time.monotonic() < due[name]:
                    continue
                due[name] = time.monotonic() + probe["periodSeconds"]
                code, _ = ask(host, probe["httpGet"]["path"], timeout=probe.get("timeoutSeconds", 1), client={})
                is_good = 200 <= code < 400
                failures[name] = 0 if is_good else failures[name] + 1
                is_bad = failures[name] >= probe.get("failureThreshold", 3)
                if name == "readiness":
                    self.is_ready = self.is_running and (is_good or (self.is_ready and not is_bad))
                elif is_bad and self.is_running:
                    fail(f"the {name} probe of {self.name} would have it killed")
                elif name == "startup":
                    has_started = is_good
            time.sleep(0.05)

    def end(self):
        """Ends the pod: out of the service, then the hook, then SIGTERM, all within the grace period."""
        self.is_ready = False
        grace = self.set.pod["terminationGracePeriodSeconds"]
        begun = time.monotonic()
        hook = self.set.container.get("lifecycle", {}).get("preStop")
        name = f"{NETWORK}-{self.name}"
        if hook:
            command = ["podman", "exec", name, *hook["exec"]["command"]]
            done = subprocess.run(command, capture_output=True, text=True, timeout=grace)
            say(f"{self.name}: {(done.stdout + done.stderr).strip().splitlines()[-1:]}")
        self.is_running = False
        podman("stop", "-t", int(grace - (time.monotonic() - begun)), name)
        code = podman("inspect", "-f", "{{.State.ExitCode}}", name)
        took = time.monotonic() - begun
        if code != "0":
            fail(f"{self.name} ended with {code} after {took:.1f} s:\n{podman('logs', '--tail', 20, name)}")
        podman("rm", name)


class Client(threading.Thread):
    """Writes objects safely, one after the other, to any pod that is ready, and tries again like any client."""

    def __init__(self, number, of):
        super().__init__(daemon=True)
        self.number, self.set = number, of
        self.written = {}
        self.longest = 0.0
        self.refused = set()
        self.is_over = False

    def run(self):
        """Writes until the end."""
        count = 0
        while not self.is_over:
            count += 1
            name, value = f"item:{self.number}:{count % 200}", f"{self.number}-{count}"
            begun = time.monotonic()
            # A write that is tried again under its name is carried out once.
            headers = {"Nomad-Mode": "safe", "Nomad-Request-Id": uuid.uuid4().hex}
            while not self.write(name, value, headers) and not self.is_over:
                time.sleep(0.02)
            else:
                if not self.is_over:
                    self.written[name] = value
                    self.longest = max(self.longest, time.monotonic() - begun)

    def write(self, name, value, headers):
        """Tries once."""
        ready = [pod.host for pod in list(self.set.pods.values()) if pod.is_ready]
        if not ready:
            return False
        path = f"/nomad/v1/objects/{name}"
        code, body = ask(random.choice(ready), path, "PUT", value.encode(), headers, timeout=1)
        if code not in (200, 201, 204):
            self.refused.add(f"{code} {body[:120]!r}")
        return code in (200, 201, 204)


def together(do, pods):
    """Does the same with all these pods at once."""
    threads = [threading.Thread(target=do, args=(pod,)) for pod in pods]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


FAILURES = []


def fail(text):
    """Remembers what went wrong in any thread."""
    say(f"FAILED: {text}")
    FAILURES.append(text)


def under_load(what, of, act):
    """Does something while clients write, and says how long the longest operation took."""
    clients = [Client(number, of) for number in range(CLIENTS)]
    for client in clients:
        client.start()
    wait("the clients write", 10, lambda: all(client.written for client in clients))
    act()
    time.sleep(1)
    for client in clients:
        client.is_over = True
    for client in clients:
        client.join()
    longest = max(client.longest for client in clients)
    written = {name: value for client in clients for name, value in client.written.items()}
    say(f"{what}: the longest of the safe operations took {longest:.2f} s")
    if longest > FAILING:
        fail(f"{what}: {longest:.2f} s; refused meanwhile: {set().union(*(client.refused for client in clients))}")
    check(of, written)


def check(of, written):
    """Looks whether all that was written is there."""
    hosts = [pod.host for pod in of.pods.values()]
    lost = []
    for name, value in written.items():
        code, body = ask(random.choice(hosts), f"/nomad/v1/objects/{name}", headers={"Nomad-Mode": "safe"})
        # The client's last try, whose answer it did not wait for, may have taken effect.
        is_later = code == 200 and int(body.split(b"-")[1]) > int(value.split("-")[1])
        if body != value.encode() and not is_later:
            lost.append(f"{name}: {value} was written, and this is read: {code} {body[:80]!r}")
    if lost:
        fail(f"{len(lost)} of {len(written)} objects are wrong, such as {lost[0]}")


def main(of):
    """Goes through the life of a set."""
    of.scale(4)
    group = wait("four pods are one group", 60, of.group)
    of.wait_ready(30)
    say(f"started 4: {group}")

    under_load("a rolling update of 4", of, of.roll)
    wait("the members are the pods", 30, of.group)

    under_load("4 to 8", of, lambda: (of.scale(8), of.wait_ready(90), wait("eight pods are one group", 90, of.group)))
    under_load("8 to 3", of, lambda: (of.scale(3), wait("three pods are the group", 120, of.group)))

    of_all = list(of.pods.values())
    together(Pod.end, of_all)
    together(Pod.start, of_all)
    of.wait_ready(90)
    after = wait("three pods are one group again", 30, of.group)
    say(f"all pods ended and started at once: {after}")
    if after != group:
        fail(f"the group was {group}, and is {after}")


def clear(sets):
    """Removes all that the play has made."""
    names = [f"{NETWORK}-{of.name}-{ordinal}" for of in sets for ordinal in range(8)]
    podman("rm", "-f", *names, check=False)
    podman("volume", "rm", "-f", *names, check=False)
    podman("network", "rm", "-f", NETWORK, check=False)


def play(scenario, *sets):
    """Runs a scenario on some sets, and removes all afterwards."""
    Proxy.sets = sets
    proxy = ThreadingHTTPServer(("0.0.0.0", PROXY_PORT), Proxy)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    clear(sets)
    try:
        podman("network", "create", "--subnet", f"{SUBNET}.0/24", NETWORK)
        scenario(*sets)
    finally:
        for of in sets:
            of.is_over = True
        clear(sets)
    if FAILURES:
        sys.exit(f"{len(FAILURES)} failures")


if __name__ == "__main__":
    play(main, StatefulSet(list(yaml.safe_load_all(rendered(ROOT / "deploy/kubernetes/base")))))
