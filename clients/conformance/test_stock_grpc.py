"""gRPC's own Python client, which sends each message in a frame of its own."""

import struct

import grpc
import pytest

from nodes import PATIENCE_S, free_port, single_node

MESSAGES = 12_000


def field(number, content):
    """Encodes a field of bytes, or of a number. Both are below 128."""
    if isinstance(content, int):
        return bytes([number << 3, content])
    return bytes([number << 3 | 2, len(content)]) + content


INCREMENT = field(1, field(2, field(4, field(1, b"counter"))))
POINT = b"\x09" + struct.pack("<d", 1) + b"\x11" + struct.pack("<d", 2)


def moves(index):
    """An upsert of a new object takes a round, so the node reads more slowly than this sends."""
    return field(2, field(1, b"van:%d" % index) + field(2, POINT)) + field(4, 1)


@pytest.fixture
def node(tmp_path):
    yield from single_node(tmp_path, {"NODE_PORTS_STORAGE": str(free_port())})


def send(node, method, messages):
    with grpc.insecure_channel(f"127.0.0.1:{node.env['NODE_PORTS_STORAGE']}") as channel:
        list(channel.stream_stream(method)(messages, timeout=3 * PATIENCE_S))


def test_pipeline_slows_a_client_down_and_runs_every_operation(node):
    send(node, "/grpc.groupstorage.GroupStorageService/pipeline", iter([INCREMENT] * MESSAGES))
    assert node.get("/nomad/v1/objects/counter") == b"%d" % MESSAGES


@pytest.mark.parametrize("method", ["StreamPositions", "Watch"])
def test_streams_of_moves_slow_a_client_down_too(node, method):
    batches = map(moves, range(MESSAGES))
    messages = (field(4, it) for it in batches) if method == "Watch" else batches
    send(node, f"/nomad.spatial.v1.SpatialService/{method}", messages)
    assert b'"count":%d,' % MESSAGES in node.get("/nomad/v1/within?bbox=0,0,3,3&count=true")
