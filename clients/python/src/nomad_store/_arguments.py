"""Checks the arguments of a call, so that a wrong one is `Invalid` and is not sent."""

import functools
import inspect
import numbers
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime
from typing import Any, TypeVar, cast

from ._errors import Invalid

F = TypeVar("F", bound=Callable[..., Any])


class InvalidCall(Invalid, TypeError):
    """An argument is missing, unknown, or of the wrong type."""


_KINDS: list[tuple[str, type | tuple[type, ...], str]] = [
    ("text", str, "id prefix pointer content_type if_version mode resume where order_by"),
    ("text", str, "name trigger subjects fences webhook secret into if_ pair_by"),
    ("text", str, "until hours time_zone"),
    ("a whole number", numbers.Integral, "by min max ttl limit page_size webhook_concurrency"),
    ("a number", numbers.Real, "timeout attempt_timeout resend_window dwell silent"),
    ("a number", numbers.Real, "radius min_z max_z max_age max_hz margin min_interval"),
    ("a number", numbers.Real, "lease exit_buffer retention secret_overlap webhook_timeout"),
    ("a number", numbers.Real, "stop stop_radius gap max_accuracy spike_speed grace distance"),
    ("a number or a datetime", (numbers.Real, datetime), "recorded_at start end at"),
    ("True or False", numbers.Integral, "must_exist must_not_exist upsert values snapshot clamp"),
    ("a function", cast(type, Callable), "fn on_change"),
    ("a list", Iterable, "operations kinds rings fields group_by"),
]
_EXPECTED = {name: (what, kind) for what, kind, names in _KINDS for name in names.split()}


def check_types(call: str, arguments: Mapping[str, object], optional: Iterable[str]) -> None:
    """`optional` names the arguments that may be None."""
    for name, value in arguments.items():
        what, kind = _EXPECTED.get(name, ("", object))
        if value is None and name in optional:
            continue
        if not isinstance(value, kind) or (kind is Iterable and isinstance(value, str)):
            raise InvalidCall(f"{name} of {call} is {value!r:.80}, but must be {what}")


def checked(method: F) -> F:
    """Checks a method's arguments by their names."""
    signature, call = inspect.signature(method), method.__name__
    # None has always stood for a default that is empty, too.
    optional = {name for name, it in signature.parameters.items() if not it.default}

    def check(args: tuple[object, ...], kwargs: dict[str, object]) -> None:
        try:
            arguments = signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            names = ", ".join([*signature.parameters][1:])
            raise InvalidCall(f"{call}: {error}; it takes {names}") from None
        check_types(call, arguments, optional)

    @functools.wraps(method)
    def function(*args: object, **kwargs: object) -> object:
        check(args, kwargs)
        return method(*args, **kwargs)

    @functools.wraps(method)
    async def coroutine(*args: object, **kwargs: object) -> object:
        check(args, kwargs)
        return await method(*args, **kwargs)

    return cast(F, coroutine if inspect.iscoroutinefunction(method) else function)
