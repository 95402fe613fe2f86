"""The secure compose file and the secure StatefulSet: one secret is enough, and health checks, probes, the stop hook and
Prometheus keep working."""

import os
import shutil
import socket
import ssl
import sys
import tempfile
from pathlib import Path

import compose
import statefulset
import yaml
from kit import CLIENT, ROOT, ask, podman, run, say, wait
from manifests import by_kind, rendered

FILES = [*compose.BASE, "-f", "deploy/docker-compose.secure.yml"]


def nomad(folder, *arguments):
    """Runs a command of the image in a folder, with the key in it."""
    options = ["--rm", "--network=none", "--user=0", f"--volume={folder}:/here", "--workdir=/here"]
    return podman("run", *options, "--env=SECURITY_NETWORKKEY=secrets/network.key", "nomad", *arguments)


def expect(what, actual, expected):
    """Ends the test unless the two are equal."""
    if actual != expected:
        sys.exit(f"{what}: {actual}, not {expected}")


def check_closed(host, metrics_token):
    """Only probes get through without a token, and Prometheus' token reads nothing but metrics."""
    anonymous = {"context": CLIENT["context"]}
    prometheus = {**anonymous, "token": metrics_token}
    expect("a plain probe", ask(host, "/readyz", client={})[0], 200)
    expect("a plain listing", ask(host, "/nomad/v1/objects", client={})[0], 403)
    expect("a listing without a token", ask(host, "/nomad/v1/objects", client=anonymous)[0], 401)
    expect("a scrape", ask(host, "/metrics", client=prometheus)[0], 200)
    expect("a listing by Prometheus", ask(host, "/nomad/v1/objects", client=prometheus)[0], 403)


def check_names(host, names):
    """The node's certificate is valid for each name."""
    address, port = host.split(":")
    for name in names:
        with socket.create_connection((address, int(port)), timeout=5) as plain:
            CLIENT["context"].wrap_socket(plain, server_hostname=name).close()


def check_compose(secrets, metrics_token):
    """Follows the header of the compose file."""
    (secrets / "network.key").chmod(0o644)
    os.environ.update(NOMAD_SECRETS=str(secrets), NOMAD_HOSTNAMES="nomad.example.org")
    try:
        took = compose.start(FILES, [compose.NODES])
        compose.share()
        check_closed(compose.NODES[0], metrics_token)
        check_names(compose.NODES[1], ["localhost", "peer-1", "nomad.example.org"])
        [container] = podman("ps", "-q", "--filter", "name=peer-2").split()
        # The command of the image's health check.
        podman("exec", container, "/usr/bin/nomad", "status", "--check", "--timeout", "4s")
        expect("a command in the container", podman("exec", container, "nomad", "get", "item:1"), "a sword")
        compose.down(FILES)
        say(f"compose: one secure group of four after {took:.1f} s")
    finally:
        run("podman-compose", *FILES, "down", "-v", check=False)


def check_stateful_set(secrets, metrics_token):
    """Plays the secure StatefulSet: its stop hook must get a pod out of the group."""
    documents = list(yaml.safe_load_all(rendered(ROOT / "deploy/kubernetes/secure-monitoring")))
    played = statefulset.StatefulSet(documents)
    [endpoint] = by_kind(documents, "ServiceMonitor")["nomad"]["spec"]["endpoints"]
    # The kubelet gives the file to root and to the pod's fsGroup.
    [volume] = played.pod["volumes"]
    folder = secrets.with_name("volume")
    folder.mkdir(mode=0o755)
    key = Path(shutil.copy(secrets / "network.key", folder))
    os.chown(key, 0, played.pod["securityContext"]["fsGroup"])
    key.chmod(volume["secret"]["defaultMode"])
    played.secrets["nomad-network"] = folder

    def scenario(of):
        of.scale(4)
        wait("four pods are one group", 60, of.group)
        of.wait_ready(30)
        check_closed(of.pods[0].host, metrics_token)
        names = ["nomad-client", "nomad-client.default.svc.cluster.local", "nomad-0.nomad.default.svc"]
        check_names(of.pods[0].host, [*names, endpoint["tlsConfig"]["serverName"]])
        statefulset.under_load("4 to 3", of, lambda: (of.scale(3), wait("three pods are the group", 30, of.group)))

    statefulset.play(scenario, played)


def main():
    """Makes a key, and tries each file with it."""
    with tempfile.TemporaryDirectory() as folder:
        nomad(folder, "network", "init", "secrets")
        secrets = Path(folder) / "secrets"
        CLIENT["context"] = ssl.create_default_context(cafile=secrets / "ca.crt")
        CLIENT["token"] = nomad(folder, "token", "create", "test", "--grant", "admin")
        metrics_token = nomad(folder, "token", "create", "prometheus", "--grant", "metrics")
        check_compose(secrets, metrics_token)
        check_stateful_set(secrets, metrics_token)


if __name__ == "__main__":
    main()
