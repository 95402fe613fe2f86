"""The secure compose file: one secret is enough, and health checks and Prometheus keep working."""

import os
import socket
import ssl
import sys
import tempfile
from pathlib import Path

import compose
from kit import CLIENT, ask, podman, run, say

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


def main():
    """Makes a key, and tries the file with it."""
    with tempfile.TemporaryDirectory() as folder:
        nomad(folder, "network", "init", "secrets")
        secrets = Path(folder) / "secrets"
        CLIENT["context"] = ssl.create_default_context(cafile=secrets / "ca.crt")
        CLIENT["token"] = nomad(folder, "token", "create", "test", "--grant", "admin")
        metrics_token = nomad(folder, "token", "create", "prometheus", "--grant", "metrics")
        check_compose(secrets, metrics_token)


if __name__ == "__main__":
    main()
