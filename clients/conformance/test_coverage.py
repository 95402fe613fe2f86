"""Each client, and the command line, offers the parameters that the OpenAPI document has."""

import inspect
import json
import re
from pathlib import Path

import pytest

import nomad_store as nomad
from nodes import run_nomad

ROOT = Path(__file__).parents[2]
DOCUMENT = json.loads((ROOT / "src/api/rest/openapi.json").read_text())

# The operation of the document, with the name of the call and that of the command.
CALLS = {
    ("get", "nearby"): ("nearby", "nearby"),
    ("post", "within"): ("within", "within"),
    ("post", "intersects"): ("intersects", "intersects"),
    ("post", "watch"): ("watch", "watch"),
    ("get", "objects"): ("list", "list"),
    ("put", "objects/{id}/position"): ("move", "move"),
    ("post", "objects/{id}/heartbeat"): ("heartbeat", "heartbeat"),
    ("post", "objects/{id}/increment"): ("increment", "increment"),
    ("post", "objects/{id}/touch"): ("touch", "touch"),
    ("put", "objects/{id}"): ("put", "put"),
    ("patch", "objects/{id}"): ("patch", "patch"),
    ("delete", "objects/{id}"): ("delete", "delete"),
    ("get", "history/trips"): ("trips", "history trips"),
    ("get", "history/visits"): ("visits", "history visits"),
    ("post", "history/visits"): ("visits", "history visits"),
    ("put", "triggers/{name}"): ("putTrigger", "trigger create"),
}

# Parameters that are positional arguments, or that paging uses.
IMPLIED = {"id", "x", "y", "z", "lon", "lat", "around", "cursor"}
# An area is one argument.
IMPLIED |= {"bbox", "circle", "polygon", "geojson", "geofence"}
# They are parts of the option `near`.
IMPLIED |= {"nearPoint", "nearDistance"}
# The clients decode results, never return a part, and have a call of their own for a count.
NOT_IN_CLIENTS = {"format", "partial", "count", "scope", "group", "versions"}
# An option of `format=geojson`.
NOT_IN_CLIENTS |= {"antimeridian"}
CLIENT_NAMES = {"value": "values", "token": "resume", "maxAge": "maxAgeMs"}
CLIENT_NAMES |= {"from": "start", "to": "end", "retention": "retentionMs"}
CLIENT_NAMES |= {"secretOverlap": "secretOverlapMs", "webhookTimeout": "webhookTimeoutMs"}
# These calls yield all items, so a request's limit is the size of a page.
UNLIMITED = {"list", "trips", "visits"}
RUST_FILES = {"watch": "watch", "move": "moves", "heartbeat": "heartbeat", "putTrigger": "triggers"}
RUST_FILES |= dict.fromkeys(["increment", "touch", "put", "patch", "delete"], "op")
RUST_FILES |= dict.fromkeys(["trips", "visits"], "history_search")
# `where` and `if` are keywords.
RUST_NAMES = {"matching": "where", "if_matching": "if", "visits_to_fences": "fences"}
NOT_IN_COMMANDS = {("list", "limit"), ("list", "scope"), ("increment", "by")}
COMMAND_NAMES = {"token": "resume", "snapshot": "noSnapshot", "format": "output"}
COMMAND_NAMES |= {"antimeridian": "cutAntimeridian", "secret": "secretFile"}
COMMAND_NAMES |= {"webhookHeaders": "webhookHeadersFile"}


def parameters(method, path):
    operation = DOCUMENT["paths"][f"/nomad/v1/{path}"][method]
    names = {it["name"] for it in operation.get("parameters", []) if it["in"] == "query"}
    for content in operation.get("requestBody", {}).get("content", {}).values():
        for schema in re.findall(r"schemas/(\w+)", json.dumps(content)):
            names |= set(DOCUMENT["components"]["schemas"][schema].get("properties", {}))
    assert names
    return names - IMPLIED


def snake(name):
    return re.sub("[A-Z]", lambda upper: "_" + upper[0].lower(), name.removesuffix("Ms"))


def in_clients(operation, call):
    names = {CLIENT_NAMES.get(it, it) for it in parameters(*operation) - NOT_IN_CLIENTS}
    # A shape has no height.
    names -= {"minZ", "maxZ"} if call == "intersects" else set()
    return {"pageSize" if call in UNLIMITED and name == "limit" else name for name in names}


@pytest.mark.parametrize("operation", CALLS, ids=str)
class TestParameters:
    def test_python(self, operation):
        call, _ = CALLS[operation]
        names = inspect.signature(getattr(nomad.Client, snake(call))).parameters
        offered = {name.removesuffix("_") for name in names}
        assert {snake(name) for name in in_clients(operation, call)} <= offered

    def test_typescript(self, operation):
        call, _ = CALLS[operation]
        source = (ROOT / "clients/typescript/src/options.ts").read_text()
        source, _ = source.split("const ARGUMENTS")
        lists = dict(re.findall(r"(\w+)(?::| =) (\[.*\]|[A-Z]+)", source))
        offered = lists[call]
        while (expanded := re.sub(r"\b[A-Z]+\b", lambda it: lists[it[0]], offered)) != offered:
            offered = expanded
        assert in_clients(operation, call) <= set(re.findall(r'"(\w+)"', offered))

    def test_rust(self, operation):
        call, _ = CALLS[operation]
        file = RUST_FILES.get(call, "query")
        source = (ROOT / f"clients/rust/src/{file}.rs").read_text()
        offered = set(re.findall(r"pub fn (\w+)", source)) | set(re.findall(r"(\w+): i64", source))
        offered = {RUST_NAMES.get(name, name) for name in offered}
        if call == "putTrigger":
            wire = (ROOT / "clients/rust/src/wire.rs").read_text()
            members = re.search(r"pub struct NewTrigger \{(.*?)\n\}", wire, re.DOTALL)[1]
            offered |= set(re.findall(r"pub (?:r#)?(\w+?)(?:_ms)?:", members))
        assert {snake(name) for name in in_clients(operation, call)} <= offered

    def test_command_line(self, operation):
        _, command = CALLS[operation]
        flags = re.findall(r"--([a-z-]+)", run_nomad(*command.split(), "--help"))
        names = [it for it in parameters(*operation) if (command, it) not in NOT_IN_COMMANDS]
        wanted = {snake(COMMAND_NAMES.get(name, name)).replace("_", "-") for name in names}
        assert wanted <= set(flags)
