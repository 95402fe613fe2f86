"""Builds the REST request of each write, and decides whether it may be resent."""

from collections.abc import Mapping, Sequence
from urllib.parse import quote, urlencode

from ._errors import Invalid
from ._model import present, to_json, to_utf8
from ._operations import BatchOperation, Near, encode_near, encode_operation, is_write
from ._transport import Request, Resend

JSON = {"content-type": "application/json"}


def object_path(id: str) -> str:
    if id in ("", ".", ".."):
        raise Invalid(f"the id {id!r} cannot be in a URL; choose another")
    return f"/objects/{quote(to_utf8(id), safe='')}"


def with_query(path: str, parameters: Mapping[str, object]) -> str:
    pairs = {
        name: to_utf8("true" if value is True else str(value))
        for name, value in present(parameters).items()
    }
    return f"{path}?{urlencode(pairs, quote_via=quote)}" if pairs else path


def requiring(path: str, if_: str | None, near: Near | None) -> str:
    """Adds the conditions on the object's value and position."""
    members = encode_near(near) or {}
    point = f"{members['x']},{members['y']}" if "x" in members else None
    query = {"near": members.get("id"), "nearPoint": point, "nearDistance": members.get("distance")}
    return with_query(path, {"if": if_, **query})


def condition(
    if_version: str | None, must_exist: bool = False, must_not_exist: bool = False
) -> dict[str, str]:
    if (if_version is not None) + must_exist + must_not_exist > 1:
        raise Invalid("give only one of if_version, must_exist and must_not_exist")
    if if_version is not None:
        if not (isinstance(if_version, str) and if_version) or '"' in if_version:
            raise Invalid(f"if_version is {if_version!r:.80}; give the version of an object")
        return {"if-match": f'"{if_version}"'}
    return {"if-match": "*"} if must_exist else {"if-none-match": "*"} if must_not_exist else {}


def expiry(ttl: int | None) -> dict[str, str]:
    return {} if ttl is None else {"nomad-ttl": str(ttl)}


def write(
    method: str,
    id: str,
    suffix: str,
    mode: str,
    headers: Mapping[str, str],
    body: bytes | None = None,
) -> Request:
    if mode != "safe":
        resend = Resend.NEVER
    elif headers.get("if-match", "*") != "*":
        resend = Resend.UNTIL_DEADLINE
    else:
        resend = Resend.WITHIN_WINDOW
    headers = {**headers, "nomad-mode": mode}
    return Request(method, object_path(id) + suffix, resend, headers, body, id, subject=id)


def several(operations: Sequence[BatchOperation], mode: str, *, in_batch: bool) -> Request:
    body = to_json({"operations": [encode_operation(it, in_batch=in_batch) for it in operations]})
    written = [operation.id for operation in operations if is_write(operation)]
    if not written:
        resend = Resend.READ
    elif mode != "safe" or (in_batch and len(set(written)) < len(written)):
        resend = Resend.NEVER
    else:
        resend = Resend.WITHIN_WINDOW
    target = "/batch" if in_batch else "/transaction"
    first_id = str(operations[0].id) if operations else ""
    return Request("POST", target, resend, {**JSON, "nomad-mode": mode}, body, first_id)
