"""The operations of batches and transactions, and their results."""

import base64
import math
import time
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass, field, fields
from typing import TypeAlias

from . import _wire
from ._arguments import check_types
from ._errors import Invalid, NomadError, OutcomeUnknown, Unavailable, kind_of_status, unknown
from ._model import (
    Object,
    Point,
    Time,
    Value,
    decode_object,
    decode_point,
    encode_detail,
    encode_point,
    encode_value,
    present,
    to_unix_ms,
)


@dataclass(frozen=True)
class Near:
    """The condition that an object is within a distance of another object, or of a point.

    A put with a position needs the new position to be near too, and may create the object.
    """

    to: str | Point
    distance: float


def encode_near(near: Near | None) -> dict[str, object] | None:
    if near is None:
        return None
    if not isinstance(near, Near):
        raise Invalid(f"near is {near!r:.80}, but must be a Near, such as Near('player:1', 2)")
    check_types("Near", vars(near), ())
    if isinstance(near.to, str):
        return {"id": near.to, "distance": near.distance}
    point = encode_point(near.to)
    return {"x": point["x"], "y": point["y"], "distance": near.distance}


@dataclass(frozen=True)
class _Conditional:
    id: str
    if_version: str | None = field(default=None, kw_only=True)
    must_exist: bool = field(default=False, kw_only=True)
    must_not_exist: bool = field(default=False, kw_only=True)
    if_: str | None = field(default=None, kw_only=True)
    """A filter that the object's value must match. In a batch, `Get` and `Put` take none."""
    near: Near | None = field(default=None, kw_only=True)
    """A condition on the object's position. In a batch, `Get` and `Put` take none."""


@dataclass(frozen=True)
class Get(_Conditional):
    pass


@dataclass(frozen=True)
class Check(_Conditional):
    """Only tests its condition. For transactions."""


@dataclass(frozen=True)
class Put(_Conditional):
    value: Value
    content_type: str | None = field(default=None, kw_only=True)
    ttl: int | None = field(default=None, kw_only=True)
    position: Point | None = field(default=None, kw_only=True)


@dataclass(frozen=True)
class Delete(_Conditional):
    pass


@dataclass(frozen=True)
class Increment(_Conditional):
    by: int = 1
    pointer: str | None = field(default=None, kw_only=True)
    min: int | None = field(default=None, kw_only=True)
    max: int | None = field(default=None, kw_only=True)
    clamp: bool = field(default=False, kw_only=True)
    ttl: int | None = field(default=None, kw_only=True)


@dataclass(frozen=True)
class Patch(_Conditional):
    merge_patch: object
    ttl: int | None = field(default=None, kw_only=True)


@dataclass(frozen=True)
class Touch(_Conditional):
    ttl: int


@dataclass(frozen=True)
class Move:
    """A move, with the options of `move`. In a transaction, it gives the object a new version."""

    id: str
    position: Point
    _: KW_ONLY
    patch: object = None
    ttl: int | None = None
    upsert: bool = False
    detail: bytes | None = None
    recorded_at: Time | None = None


Operation: TypeAlias = Get | Check | Put | Delete | Increment | Patch | Touch
BatchOperation: TypeAlias = Operation | Move


@dataclass(frozen=True)
class Result:
    """The result of one operation. Only in a batch can it have an `error`."""

    version: str | None = None
    number: int | None = None
    object: Object | None = None
    error: NomadError | None = None
    ignored: bool | None = None
    """For a move, whether it was late: the object has a newer position, and nothing has changed."""


def is_write(operation: BatchOperation) -> bool:
    return not isinstance(operation, Get | Check)


def has_requirements(operation: Operation) -> bool:
    """Returns whether it has a condition on the value or the position."""
    return operation.if_ is not None or operation.near is not None


def has_condition(operation: Operation) -> bool:
    is_about_state = operation.if_version is not None or has_requirements(operation)
    return is_about_state or operation.must_exist or operation.must_not_exist


def _expiry(ttl: int | None) -> int | None:
    if ttl is not None and ttl < 1:
        raise Invalid(f"the ttl {ttl} is below 1 s; omit it for no expiry")
    return None if ttl is None else math.ceil(time.time() + ttl)


def _check(operation: _Conditional | Move) -> None:
    optional = [it.name for it in fields(operation) if not it.default]
    check_types(type(operation).__name__, vars(operation), optional)


def move_body(move: Move) -> dict[str, object]:
    """Returns the members that a move has both as a request and as an operation."""
    detail = encode_detail(move.detail)
    options = {"detail": detail, "recordedAt": to_unix_ms(move.recorded_at), "patch": move.patch}
    return {**encode_point(move.position), **present(options)}


def _encode_move(move: Move) -> dict[str, object]:
    _check(move)
    options = {"upsert": bool(move.upsert) or None, "ttl": _expiry(move.ttl)}
    return {"move": {"id": move.id, **move_body(move), **present(options)}}


def _members(operation: Operation) -> tuple[str, dict[str, object]]:
    if isinstance(operation, _Conditional):
        _check(operation)
    match operation:
        case Get():
            return "get", {}
        case Check():
            return "check", {}
        case Delete():
            return "delete", {}
        case Put(position=position):
            value, content_type = encode_value(operation.value)
            members = {
                "value": base64.b64encode(value).decode(),
                "contentType": operation.content_type or content_type,
                "ttl": _expiry(operation.ttl),
                "position": None if position is None else encode_point(position),
            }
            return "put", present(members)
        case Increment(by=by, pointer=pointer, min=low, max=high, ttl=ttl):
            edit = {"by": by, "pointer": pointer, "min": low, "max": high, "ttl": _expiry(ttl)}
            return "increment", present({**edit, "clamp": bool(operation.clamp) or None})
        case Patch(merge_patch=patch, ttl=ttl):
            return "patch", {"patch": patch, **present({"ttl": _expiry(ttl)})}
        case Touch(ttl=ttl):
            return "touch", {"ttl": _expiry(ttl) if ttl else 0}
    raise Invalid(f"{operation!r:.80} is not an operation such as Get, Put or Increment")


def encode_operation(operation: BatchOperation, *, in_batch: bool) -> dict[str, object]:
    if isinstance(operation, Move):
        return _encode_move(operation)
    name, members = _members(operation)
    # A node ignores the conditions that a batch does not support.
    if in_batch and (
        (operation.if_version is not None and not is_write(operation))
        or (has_requirements(operation) and name not in ("delete", "increment", "patch", "touch"))
        or (operation.must_exist and name != "increment")
        or (operation.must_not_exist and name != "put")
    ):
        raise Invalid(
            f"a batch cannot check the condition of the {name} of {operation.id!r:.80}; "
            "use a transaction"
        )
    if in_batch and name == "delete" and has_requirements(operation):
        name = "deleteIf"
    condition: dict[str, object] = {
        "if": operation.if_,
        "near": encode_near(operation.near),
        "version": operation.if_version,
        "mustExist": operation.must_exist or None,
        "create" if in_batch else "mustNotExist": operation.must_not_exist or None,
    }
    return {name: {"id": operation.id, **members, **present(condition)}}


def decode_results(
    operations: Sequence[BatchOperation], results: Sequence[_wire.ShownResult], *, was_resent: bool
) -> list[Result]:
    pairs = zip(operations, results, strict=True)
    return [_decode_result(operation, result, was_resent) for operation, result in pairs]


def _decode_result(
    operation: BatchOperation, result: _wire.ShownResult, was_resent: bool
) -> Result:
    status, found = result["status"], result.get("object")
    if status < 400 and isinstance(operation, Move):
        # The node sends the version of the position, which `if_version` does not take.
        return Result(ignored=result.get("ignored", False))
    if status < 400 or (status == 404 and isinstance(operation, Get | Delete)):
        decoded = None if found is None else decode_object(found)
        return Result(result.get("version"), result.get("number"), decoded)
    kind = kind_of_status(status)
    if kind is OutcomeUnknown and not is_write(operation):
        kind = Unavailable
    detail, code = result.get("detail") or f"status {status}", result.get("code")
    position = decode_point(result.get("position"))
    error = kind(detail, code=code, status=status, field=result.get("field"), position=position)
    return Result(error=unknown(error) if was_resent and is_write(operation) else error)
