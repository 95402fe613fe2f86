#!/usr/bin/env python3
"""Writes src/wire.rs and src/operator.rs from the OpenAPI document. --check only compares."""

import argparse
import json
import re
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import Any

Schema = dict[str, Any]

CRATE = Path(__file__).resolve().parent
DOCUMENT = CRATE.parents[1] / "src/api/rest/openapi.json"

# The schemas that the client sends or reads. Those that they refer to are included.
ROOTS = [
    "AskedArea",
    "BatchResults",
    "CommittedTransaction",
    "Groups",
    "Incremented",
    "NewIncrement",
    "NewPosition",
    "NewTransaction",
    "NewTrigger",
    "ObjectPage",
    "PlacePage",
    "TriggerEvents",
    "TriggerList",
    "WatchEvent",
]
# The documents that the command line shows, and those of which the client needs all members.
OPERATOR_ROOTS = [
    "ActorTree",
    "AdoptionPage",
    "Balance",
    "ConflictList",
    "Groups",
    "Forgetting",
    "HistoryErasure",
    "HistoryPage",
    "HistoryRuleList",
    "LogLevel",
    "LostGroup",
    "NewTrigger",
    "ObjectItem",
    "ObjectLocation",
    "RepairBegun",
    "RevocationReceipt",
    "Status",
    "TriggerList",
    "TripPage",
    "VisitPage",
    "WatchEvent",
    "World",
]
# These need all their members, so that the response of another program is no success.
STRICT = {
    "ActorTree",
    "Forgetting",
    "HistoryErasure",
    "HistoryPage",
    "LogLevel",
    "RepairBegun",
    "RevocationReceipt",
    "TripPage",
    "VisitPage",
}
# The second has all members of the first.
SUPERSETS = {"NetworkGroup": "GroupSummary"}
RENAMED = {"PlaceItem": "Hit", "PlacePage": "HitPage", "ShownResult": "OperationResult"}
# A further field would break the programs that construct these released types.
OMITTED = {
    "GameObject": ["positionLive", "positionTime"],
    "GroupLoad": ["freeBytes"],
    "GroupSummary": ["imported"],
    "MemberAddress": ["state"],
    "NewIncrement": ["clamp"],
    "NewPosition": ["patch", "recordedAt"],
    "NewTrigger": [
        "fields",
        "hours",
        "pairBy",
        "secretOverlap",
        "silentMs",
        "timeZone",
        "until",
        "webhookConcurrency",
        "webhookHeaders",
        "webhookTimeout",
    ],
    "ObjectPage": ["count", "warnings"],
    "PlaceItem": ["positionLive", "positionTime"],
    "ShownResult": ["ignored", "position"],
    "TransactionDelete": ["if", "near"],
    "TransactionIncrement": ["clamp", "if", "near"],
    "TransactionPatch": ["if", "near"],
    "TransactionPut": ["if", "near"],
    "TransactionRead": ["if", "near"],
    "TransactionTouch": ["if", "near"],
    "Trigger": [
        "fields",
        "hours",
        "pairBy",
        "silentMs",
        "stuck",
        "stuckCount",
        "timeZone",
        "until",
        "warnings",
        "webhookConcurrency",
        "webhookHeaderNames",
        "webhookTimeout",
    ],
    "TriggerEvent": ["fields", "fieldsTruncated", "from", "to"],
    "WatchedObject": ["positionTime"],
}
# These were released as required. An empty text has the meaning of an omitted one.
ALWAYS_SENT = {"NewTrigger": {"fences"}}
# `Integer` may also be a string of digits, which this client never sends.
BUILT_IN = {"Integer": "u64"}
SCALARS = {"boolean": "bool", "number": "f64", "string": "String"}
KEYWORDS = {"box", "in", "match", "move", "ref", "type", "where"}

HEADER = """\
//! The JSON bodies of the REST API.
// Generated from the OpenAPI document by generate.py. Do not edit.

use serde::{Deserialize, Serialize};

pub use crate::base64_bytes::Base64;
"""

OPERATOR_HEADER = """\
//! The documents of the command line and of watches. They are not part of this crate's interface.
//!
//! In most, a missing member has its default, so that a node of another version can be shown too.
// Generated from the OpenAPI document by generate.py. Do not edit.

use serde::{Deserialize, Serialize};

use crate::base64_bytes::Base64;
"""


def comment(schema: Schema, indent: str) -> str:
    text = " ".join(schema.get("description", "").split())
    # Outside code spans, rustdoc would read brackets as links and tags.
    parts = text.split("`")
    parts[::2] = [re.sub(r"([\[\]<>])", r"\\\1", part) for part in parts[::2]]
    lines = textwrap.wrap("`".join(parts), 96 - len(indent), break_on_hyphens=False)
    return "".join(f"{indent}/// {line}\n" for line in lines)


def without_null(schema: Schema) -> tuple[Schema, bool]:
    """Returns the schema of the values other than null, and whether null is allowed."""
    options = schema.get("oneOf", [])
    if len(options) == 2 and {"type": "null"} in options:
        return schema | next(option for option in options if option != {"type": "null"}), True
    kind = schema.get("type")
    if isinstance(kind, list):
        (only,) = set(kind) - {"null"}
        return schema | {"type": only}, "null" in kind
    return schema, False


class Generator:
    def __init__(self, schemas: dict[str, Schema], roots: list[str], is_lenient: bool) -> None:
        self.schemas = schemas
        self.wanted = set(roots)
        self.is_lenient = is_lenient

    def rust_type(self, schema: Schema) -> str:
        if "$ref" in schema:
            name: str = schema["$ref"].rsplit("/", 1)[1]
            if name in BUILT_IN:
                return BUILT_IN[name]
            name = SUPERSETS.get(name, name)
            self.wanted.add(name)
            return RENAMED.get(name, name)
        kind = schema.get("type")
        if kind == "array":
            return f"Vec<{self.rust_type(schema['items'])}>"
        if kind == "integer":
            sign = "u" if schema.get("minimum", -1) >= 0 else "i"
            return sign + ("32" if schema.get("format") == "int32" else "64")
        if schema.get("format") == "byte":
            return "Base64"
        if kind in SCALARS:
            return SCALARS[kind]
        if schema.keys() & {"properties", "oneOf", "allOf", "anyOf"}:
            raise ValueError(f"an inline schema needs a name: {schema}")
        return "serde_json::Value"

    def members(self, schema: Schema) -> tuple[dict[str, Schema], set[str]]:
        """Returns the properties and the required ones, with those of `allOf`."""
        if "$ref" in schema:
            return self.members(self.schemas[schema["$ref"].rsplit("/", 1)[1]])
        properties, required = dict(schema.get("properties", {})), set(schema.get("required", []))
        for part in schema.get("allOf", []):
            more_properties, more_required = self.members(part)
            properties |= more_properties
            required |= more_required
        if {"x", "y", "lon", "lat"} <= properties.keys():
            # These are other names of x and y, which the client always sends.
            del properties["lon"], properties["lat"]
            properties |= {axis: without_null(properties[axis])[0] for axis in "xy"}
            required |= {"x", "y"}
        return properties, required

    def field(self, name: str, schema: Schema, is_required: bool) -> str:
        schema, is_nullable = without_null(schema)
        kind, omitted_if = self.rust_type(schema), None
        if is_nullable or (not is_required and kind != "bool" and not kind.startswith("Vec<")):
            kind, omitted_if = f"Option<{kind}>", "Option::is_none"
        elif not is_required:
            omitted_if = "std::ops::Not::not" if kind == "bool" else "Vec::is_empty"
        text = comment(schema, "    ")
        if omitted_if:
            text += f'    #[serde(default, skip_serializing_if = "{omitted_if}")]\n'
        field = re.sub("[A-Z]", lambda letter: "_" + letter[0].lower(), name)
        return f"{text}    pub {'r#' if field in KEYWORDS else ''}{field}: {kind},\n"

    def variant(self, option: Schema) -> str:
        ((name, schema),) = option["properties"].items()
        return f"{comment(option, '    ')}    {name.title()}({self.rust_type(schema)}),\n"

    def item(self, name: str) -> str:
        schema, title = self.schemas[name], RENAMED.get(name, name)
        if "oneOf" in schema:
            head, derived = f"enum {title}", ""
            body = "".join(map(self.variant, schema["oneOf"]))
        else:
            head, derived = f"struct {title}", "Default, "
            properties, required = self.members(schema)
            required |= ALWAYS_SENT.get(name, set())
            for omitted in [] if self.is_lenient else OMITTED.get(name, []):
                properties.pop(omitted, None)
            if not properties:
                raise ValueError(f"{name} is neither an object with properties nor a choice")
            fields = sorted(properties.items())
            body = "".join(self.field(key, value, key in required) for key, value in fields)
        default = ", default" if self.is_lenient and name not in STRICT else ""
        return (
            f"{comment(schema, '')}"
            f"#[derive(Debug, Clone, {derived}PartialEq, Serialize, Deserialize)]\n"
            f'#[serde(rename_all = "camelCase"{default})]\n'
            f"pub {head} {{\n{body}}}\n"
        )

    def source(self, header: str) -> str:
        items: dict[str, str] = {}
        while missing := self.wanted - items.keys():
            items |= {name: self.item(name) for name in missing}
        return "\n".join([header, *(items[name] for name in sorted(items))])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing")
    is_check = parser.parse_args().check
    schemas = json.loads(DOCUMENT.read_bytes())["components"]["schemas"]
    sources = {
        "src/wire.rs": Generator(schemas, ROOTS, is_lenient=False).source(HEADER),
        "src/operator.rs": Generator(schemas, OPERATOR_ROOTS, is_lenient=True).source(
            OPERATOR_HEADER
        ),
    }
    for name, source in sources.items():
        output = CRATE / name
        formatted = subprocess.check_output(["rustfmt"], input=source.encode(), cwd=CRATE)
        if not is_check:
            output.write_bytes(formatted)
        elif output.read_bytes() != formatted:
            sys.exit(f"{output} is stale: run {Path(__file__).resolve()}")


if __name__ == "__main__":
    main()
