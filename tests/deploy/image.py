"""The image: runs without root and without a place to write to but its volume, and ends in order."""

import json
import sys

import https_webhook
from kit import ask, podman, say, wait

NAME = "nomad-deploy-image"


def address():
    """Returns where the container is reached; each start may give it another address."""
    return podman("inspect", "-f", "{{.NetworkSettings.IPAddress}}", NAME) + ":8080"


def main():
    """Runs one container through its life."""
    [image] = json.loads(podman("image", "inspect", "nomad"))
    say(f"{image['Size'] / 1e6:.1f} MB, user {image['Config']['User']}")
    limits = ["--read-only", "--cap-drop=all", "--security-opt=no-new-privileges"]
    podman("run", "-d", "--name", NAME, *limits, "-e", "SECURITY_MODE=open", "-e", "BOOTSTRAP_MDNS=false", "nomad")
    host = address()
    wait("the node is ready", 30, lambda: ask(host, "/readyz")[0] == 200)
    say("ready, with a root file system that cannot be written to")
    podman("healthcheck", "run", NAME)
    say("healthy")
    if ask(host, "/nomad/v1/objects/item:1", "PUT", b"a sword")[0] != 201:
        sys.exit("the node takes no object")
    podman("stop", "-t", "30", NAME)
    code = podman("inspect", "-f", "{{.State.ExitCode}}", NAME)
    say(f"stopped by SIGTERM, exit code {code}")
    if code != "0":
        sys.exit(podman("logs", NAME))
    podman("start", NAME)
    host = address()
    wait("the object is there again", 30, lambda: ask(host, "/nomad/v1/objects/item:1")[1] == b"a sword")
    say("started again, with its object")


try:
    podman("rm", "-fv", NAME, check=False)
    main()
    podman("rm", "-fv", NAME)
    https_webhook.check(NAME)
finally:
    podman("rm", "-fv", NAME, check=False)
