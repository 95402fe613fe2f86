"""Follows docs/use/basic-api.md, and tries each gRPC call and each key in its tables."""

import importlib
import json
import os
import re
import subprocess
import sys
import urllib.request
from dataclasses import dataclass

import grpc
import pytest
from google.protobuf import descriptor_pool, json_format, message_factory
from test_guides import Step, read_steps, run_steps

from nodes import BINARY, PATIENCE_S, ROOT, Group, Node, eventually, free_port

PAGE = (ROOT / "docs/use/basic-api.md").read_text()
PORT = re.compile(r"\b(?:4001|6731|6735|8080)\b")
RUST = re.compile(r"^```rust\n(.*?)^```", re.M | re.S)

# These commands need a compiler and a package index. The suite has the binary and grpcio-tools.
INSTALLATION = """\
cargo build
export PATH="$PWD/target/debug:$PATH" proto="$PWD/proto"
python3 -m venv /tmp/basic && . /tmp/basic/bin/activate
pip install grpcio-tools
cd /tmp/basic
"""
LINTERS = f"""\
gofmt -d main.go
go vet .
ruff check --quiet --no-cache --config {ROOT}/clients/ruff.toml --ignore I basic.py
ruff format --quiet --no-cache --config {ROOT}/clients/ruff.toml --diff basic.py
"""


def split_at_comments(step):
    """A comment after `curl` is that command's output, so each line of such a block is a step."""
    if not re.search(r"^curl .* # ", step.commands, re.M):
        return [step]
    lines = (line.partition(" # ") for line in step.commands.splitlines())
    return [Step(f"{command}\n", output) for command, _, output in lines]


def matches(printed, shown):
    return re.fullmatch(".*".join(map(re.escape, shown.split(".."))), printed, re.S)


def test_page_prints_what_it_shows(tmp_path):
    ports = {port: str(free_port()) for port in set(PORT.findall(PAGE))}
    installation, *blocks = read_steps(PORT.sub(lambda it: ports[it[0]], RUST.sub("", PAGE)))
    assert installation == Step(INSTALLATION)
    *steps, world, stop = (step for block in blocks for step in split_at_comments(block))
    go_variables = [it for it in os.environ.items() if it[0].startswith(("GO", "CGO_", "HOME"))]
    exports = "".join(f'export {name}="{value}"\n' for name, value in go_variables)
    world.output = "..position.."
    steps = [
        Step(f'{exports}proto={ROOT}/proto\ncurl() {{ command curl -sS "$@"; }}\n'),
        *steps,
        Step(LINTERS),
        world,
        Step("nomad world --output json > ../world.json\n"),
        stop,
    ]

    # With an empty cache, Go compiles its standard library and gRPC.
    exit_code, outputs = run_steps(steps, tmp_path, 10 * PATIENCE_S)

    for step, output in zip(steps, outputs, strict=False):
        assert matches(output, step.output), f"{step.commands}printed {output!r}"
    assert (exit_code, outputs[len(steps) :]) == (0, [""])
    cells = json.loads((tmp_path / "world.json").read_text())["cells"]
    assert [len(cell["corners"]) >= 3 for cell in cells] == [True, True]
    # A peer that migrates at this moment may be in no group, or in both.
    positions = {node["nodeId"]: str(node["position"]) for cell in cells for node in cell["nodes"]}
    assert len(set(positions.values())) == len(positions) > 2


def test_rust_lines_are_from_a_program_that_runs():
    [excerpt] = RUST.findall(PAGE)
    source = (ROOT / "examples/embedded_network.rs").read_text()
    assert [line for line in excerpt.splitlines() if line not in source] == []
    example = BINARY.parent / "examples/embedded_network"
    assert b'reads b"a sword"' in subprocess.check_output([example], timeout=PATIENCE_S)


def status(node):
    return json.loads(node.get("/nomad/v1/status"))


@dataclass
class Services:
    """Calls the four services of one member by name, and records which calls it has made."""

    member: dict
    made: set

    def call(self, name, request):
        """Repeats a call that is UNAVAILABLE, as it is while the members change."""
        service, method = name.split(".")
        file = descriptor_pool.Default().FindFileByName(f"{service}.proto")
        descriptor = file.services_by_name[service].methods_by_name[method]
        types = descriptor.input_type, descriptor.output_type
        request_type, response_type = map(message_factory.GetMessageClass, types)
        message = json_format.ParseDict(request, request_type()).SerializeToString()
        listener = "storage" if "Storage" in service else "peer"
        responses = []
        transient = [grpc.StatusCode.UNAVAILABLE]
        if name == "PeerService.addPeer":
            # A node that has just left closes its links, which can interrupt the invitation.
            transient.append(grpc.StatusCode.DEADLINE_EXCEEDED)

        def attempt():
            with grpc.insecure_channel(self.member[listener]) as channel:
                kind = channel.unary_stream if descriptor.server_streaming else channel.unary_unary
                stub = kind(f"/{file.package}.{service}/{method}")
                try:
                    response = stub(message, timeout=PATIENCE_S)
                    responses.append(next(response) if descriptor.server_streaming else response)
                except grpc.RpcError as error:
                    assert error.code() in transient, f"{name}: {error}"
            return bool(responses)

        eventually(attempt, True)
        self.made.add(name)
        response = response_type.FromString(responses[0])
        return json_format.MessageToDict(response, always_print_fields_with_no_presence=True)

    def expect(self, name, request, /, **fields):
        response = self.call(name, request)
        assert {field: response[field] for field in fields} == fields, (name, request)


@pytest.fixture
def stubs(tmp_path, monkeypatch):
    protos = sorted(ROOT.glob("proto/*Service.proto"))
    command = [sys.executable, "-m", "grpc_tools.protoc", f"-I{ROOT}/proto", "--python_out=."]
    subprocess.run([*command, "GameObject.proto", *protos], cwd=tmp_path, check=True)
    monkeypatch.syspath_prepend(tmp_path)
    for proto in protos:
        importlib.import_module(f"{proto.stem}_pb2")


@pytest.fixture
def own_group(tmp_path):
    """Its members change, so it is not the shared one."""
    group = Group(tmp_path)
    try:
        group.restore()
        yield group
    finally:
        group.stop()


@pytest.fixture
def start(tmp_path):
    """Returns a function that adds a ready node to one network."""
    nodes, overlay = [], free_port()

    def start(settings):
        first = {} if nodes else {"NODE_PORTS_OVERLAY": str(overlay)}
        others = {"BOOTSTRAP_PEERS": f"127.0.0.1:{overlay}", "BOOTSTRAP_DISCOVERYWINDOW": "2s"}
        nodes.append(Node(tmp_path / str(len(nodes)), (first or others) | settings))
        nodes[-1].start()
        nodes[-1].wait_until_ready()
        return nodes[-1]

    yield start
    for node in nodes:
        node.kill()


def try_objects(services, service):
    key = {"id": service}
    first, second = ({"object": key | {"value": value}} for value in ["MQ==", "Mg=="])
    services.expect(f"{service}.update", first, result=False)
    services.expect(f"{service}.put", first, result=True)
    services.expect(f"{service}.put", second, result=False)
    services.expect(f"{service}.update", second, result=True)
    assert services.call(f"{service}.get", key)["object"]["value"] == "Mg=="
    services.expect(f"{service}.delete", key, result=True)
    services.expect(f"{service}.delete", key, result=False)
    services.expect(f"{service}.get", key, result=False)


def try_ledger(services, node, peer):
    for name in "ab":
        services.expect("GroupStorageService.put", {"object": {"id": name}}, result=True)
    services.expect("SuperPeerService.repair", {"objectId": "a"}, succeed=True)
    services.expect("PeerService.repairObjects", {"objectIds": ["a", "b"]}, response=True)
    replica = {"objectId": "a", "peerId": peer["nodeId"]}
    services.expect("GroupStorageService.addToGroupLedger", replica, result=False)
    services.expect("SuperPeerService.addObjectReference", replica, succeed=False)

    url = f"http://{node.address}/nomad/storage/get/object-ledger?limit=1"
    holders, query = {}, ""
    while query is not None:
        with urllib.request.urlopen(url + query, timeout=PATIENCE_S) as response:
            page = json.load(response)
            cursor = response.headers["Nomad-Next-Cursor"]
        assert len(page) <= 1
        holders |= {name: len(entries) for name, entries in page.items()}
        query = cursor and f"&cursor={cursor}"
    assert holders == {"a": 3, "b": 3}


def try_members(services, node, peer):
    address, member = peer["peer"], {"peerId": peer["nodeId"]}
    services.expect("SuperPeerService.pingPeer", {"hostname": address}, result=True)
    services.expect("SuperPeerService.notifyPeers", {"host": address}, result=True)
    move = member | {"position": {"x": 1, "y": 2}}
    services.expect("SuperPeerService.updatePositionReference", move, acknowledge=True)
    services.expect("SuperPeerService.handleLeave", {"peerServerHostname": address}, success=True)
    assert len(status(node)["members"]) == 2
    migration = member | {"newSuperPeerId": services.member["nodeId"]}
    services.expect("SuperPeerService.migrate", migration, succeed=False)
    services.expect("PeerService.addPeer", {"host": address}, response=True)
    join = {"peerServerHost": address, "groupStorageServerHost": peer["storage"]}
    join["position"] = move["position"]
    services.expect("SuperPeerService.handleJoin", join, accepted=True, replicationFactor=3)
    assert len(status(node)["members"]) == 3


def try_dead_member(services, node, peer):
    def is_complete():
        url = f"http://{node.address}/nomad/storage/get/peer-ledger"
        with urllib.request.urlopen(url, timeout=PATIENCE_S) as response:
            return response.headers["Nomad-Complete"] != "false"

    member = {"peerId": peer["nodeId"]}
    assert not is_complete()
    services.expect("GroupStorageService.removePeerGroupLedger", member, result=True)
    services.expect("SuperPeerService.removePeerGroupLedger", member, result=False)
    assert is_complete()
    services.expect("PeerService.removePeer", {"host": peer["peer"]}, response=True)
    assert len(status(node)["members"]) == 2


def test_each_call_in_the_table_of_services_works(stubs, own_group):
    members = {member["rest"]: member for member in status(own_group.nodes[0])["members"]}
    leader, _, last = sorted(own_group.nodes, key=lambda it: members[it.address]["role"] == "peer")
    services, peer = Services(members[leader.address], set()), members[last.address]

    for name in "healthCheck", "healthCheckWatch":
        services.expect(f"GroupStorageService.{name}", {}, status="SERVING")
    try_objects(services, "GroupStorageService")
    try_objects(services, "PeerStorageService")
    try_ledger(services, leader, peer)
    try_members(services, leader, peer)
    own_group.restore()
    last.kill()
    try_dead_member(services, leader, peer)
    services.expect("PeerService.handleSuperPeerLeave", {}, response=True)
    assert status(leader)["role"] == "peer"

    rows = re.findall(r"^\| \[(\w+Service)\](.*)", PAGE, re.M)
    listed = {f"{service}.{name}" for service, row in rows for name in re.findall(r"`(\w+)`", row)}
    assert services.made == listed


def test_each_key_in_the_table_of_settings_has_its_default_and_applies(start, tmp_path):
    defaults = dict(re.findall(r"^\| `(node\.\S+)` \| (\w+) \|", PAGE, re.M))
    report = subprocess.check_output([BINARY, "config", "check"], cwd=tmp_path, env={}, text=True)
    for key, default in defaults.items():
        assert re.findall(rf"^ +{key.split('.')[-1]}: (.*)", report, re.M) == [default], key
    changed = {
        "node.maxPeers": "4",
        "node.storage.replicationFactor": "2",
        "node.storage.storageMode": "fast",
        "node.storage.retrievalMode": "parallel",
        "node.group.voronoiGrouping": "true",
        "node.group.migration": "true",
    }
    assert changed.keys() == defaults.keys()

    founder = start({key.upper().replace(".", "_"): value for key, value in changed.items()})
    peer = start({})

    before = status(founder)
    assert before["capacity"] == 4
    assert before["settings"] == {
        "replicationFactor": 2,
        "storageMode": "fast",
        "retrievalMode": "parallel",
        "migration": True,
    }
    assert before["position"] != status(peer)["position"] == {"x": 5, "y": 5}
    warning = "replicationFactor is 3, but the group's value 2 applies"
    eventually(lambda: (peer.directory / "log").read_text().count(warning), 1)
    founder.kill()
    founder.start()
    founder.wait_until_ready()
    assert status(founder)["position"] == before["position"]
