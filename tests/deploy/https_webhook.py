"""The image has the public authorities, and posts to an HTTPS webhook whose authority is mounted as the chart does it."""

import json
import socket
import ssl
import sys
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from kit import ask, podman, run, say, wait

HOST = "receiver.test"
BUNDLE = "/etc/ssl/certs/ca-certificates.crt"


def issue(folder):
    """Writes an authority as a ConfigMap's volume has it, and returns the receiver's context."""
    new = ["openssl", "req", "-x509", "-nodes", "-days", "1", "-newkey", "rsa:2048"]
    data = folder / "mounted/..data"
    data.mkdir(parents=True)
    run(*new, "-subj", "/CN=test", "-keyout", folder / "ca.key", "-out", data / "ca.crt")
    (folder / "mounted/ca.crt").symlink_to("..data/ca.crt")
    signer = ["-CA", data / "ca.crt", "-CAkey", folder / "ca.key"]
    leaf = ["-addext", f"subjectAltName=DNS:{HOST}", "-addext", "basicConstraints=CA:FALSE"]
    files = ["-keyout", folder / "key", "-out", folder / "crt"]
    run(*new, *signer, *leaf, "-subj", f"/CN={HOST}", *files)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "crt", folder / "key")
    return context


def serve(context, events):
    """Starts a receiver that appends to `events`, and returns its port."""

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            events.append(self.rfile.read(int(self.headers["content-length"])).decode())
            self.send_response(204)
            self.end_headers()

    server = HTTPServer(("127.0.0.1", 0), Receiver)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def start(name, folder):
    """Starts a node in this machine's network, and returns its REST address."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    variables = {
        "BOOTSTRAP_MDNS": "false",
        "NODE_LISTEN": "127.0.0.1",
        **{f"NODE_PORTS_{kind}": "0" for kind in ("PEER", "STORAGE", "OVERLAY")},
        "NODE_PORTS_REST": port,
        "TRIGGERS_WEBHOOKHOSTS": HOST,
        "SSL_CERT_FILE": BUNDLE,
        "SSL_CERT_DIR": "/etc/nomad/authorities",
    }
    flags = [f"--env={key}={value}" for key, value in variables.items()]
    flags += [f"--volume={folder}/mounted:/etc/nomad/authorities:ro", "--read-only"]
    flags += ["--network=host", "--no-healthcheck", f"--add-host={HOST}:127.0.0.1"]
    podman("run", "-d", "--name", name, *flags, "nomad")
    host = f"127.0.0.1:{port}"
    wait("the node is ready", 30, lambda: ask(host, "/readyz")[0] == 200)
    return host


def check(name):
    """Runs a container of this name, which the caller removes."""
    with tempfile.TemporaryDirectory() as path:
        folder, events = Path(path), []
        port = serve(issue(folder), events)
        host = start(name, folder)
        podman("cp", f"{name}:{BUNDLE}", folder / "bundle")
        if (folder / "bundle").read_text().count("BEGIN CERTIFICATE") < 50:
            sys.exit("the image lacks the public authorities")
        site = {"type": "Polygon", "coordinates": [[[1, 1], [3, 1], [3, 3], [1, 3], [1, 1]]]}
        rule = {"subjects": "van:", "fences": "site:", "webhook": f"https://{HOST}:{port}/"}
        for resource, body in [
            ("objects/site:a", site),
            ("triggers/visits", rule),
            ("objects/van:1/position?upsert=true", {"x": 2, "y": 2}),
        ]:
            request = json.dumps(body).encode(), {"Content-Type": "application/json"}
            code, text = ask(host, f"/nomad/v1/{resource}", "PUT", *request)
            if code not in (200, 201, 204):
                sys.exit(f"{resource}: {code} {text}")
        wait("the event arrives", 30, lambda: any("van:1" in event for event in events))
        say("an event has reached an HTTPS webhook")
