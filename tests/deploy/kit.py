"""What the tests of deploy/ share: the engine, requests to nodes, waiting."""

import json
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
START = time.monotonic()
# For a secure network: the TLS context and the token of `ask`.
CLIENT = {}


def say(text):
    """Says what happens, and when."""
    print(f"{time.monotonic() - START:7.1f} s  {text}", flush=True)


def run(*command, check=True):
    """Runs a program and returns what it writes on standard output."""
    done = subprocess.run([str(part) for part in command], capture_output=True, text=True, cwd=ROOT)
    if check and done.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def podman(*arguments, check=True):
    """Runs podman."""
    return run("podman", *arguments, check=check)


def ask(host, path, method="GET", body=None, headers=None, timeout=5, client=CLIENT):
    """Asks a node, and returns the status and the body. Status 0: there is no answer."""
    scheme = "https" if "context" in client else "http"
    request = urllib.request.Request(f"{scheme}://{host}{path}", data=body, method=method, headers=headers or {})
    if "token" in client:
        request.add_header("Authorization", f"Bearer {client['token']}")
    try:
        with urllib.request.urlopen(request, timeout=timeout, context=client.get("context")) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as refused:
        return refused.code, refused.read()
    except OSError as error:
        return 0, str(error).encode()


def status(host):
    """Returns the status document of a node, or an empty one."""
    code, body = ask(host, "/nomad/v1/status")
    return json.loads(body) if code == 200 else {}


def wait(what, seconds, holds):
    """Waits until `holds()` returns something, and returns that. Ends the test when it takes longer."""
    end = time.monotonic() + seconds
    while not (found := holds()):
        if time.monotonic() > end:
            sys.exit(f"after {seconds} s still not: {what}")
        time.sleep(0.1)
    return found


def one_group(hosts, size=None):
    """Returns the name of the group, if these nodes are all its members, and ready."""
    seen = [status(host) for host in hosts]
    groups = {node.get("group") for node in seen}
    complete = all(node.get("ready") and len(node["members"]) == (size or len(hosts)) for node in seen)
    return groups.pop() if complete and len(groups) == 1 else None
