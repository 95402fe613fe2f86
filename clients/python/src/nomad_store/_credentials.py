"""The bearer token and the authority to trust."""

import asyncio
import inspect
import os
import re
import ssl
from collections.abc import Awaitable, Callable
from typing import TypeAlias

from ._errors import Invalid, Unauthenticated

TokenSource: TypeAlias = str | Callable[[], str | Awaitable[str]]
Authority: TypeAlias = str | os.PathLike[str] | ssl.SSLContext


def tls_context(ca: Authority | None) -> ssl.SSLContext:
    if isinstance(ca, ssl.SSLContext):
        return ca
    is_pem = isinstance(ca, str) and "-----BEGIN" in ca
    try:
        if is_pem:
            return ssl.create_default_context(cadata=str(ca))
        return ssl.create_default_context(cafile=ca)
    except OSError as error:
        name = "the text of ca" if is_pem else f"the file {ca}"
        raise Invalid(f"cannot read a PEM certificate from {name}: {error}") from None


class Tokens:
    """Caches the token of a callback. Concurrent calls share one call of it."""

    def __init__(self, source: TokenSource | None) -> None:
        self._callback = source if callable(source) else None
        self._token = None if source is None or callable(source) else _checked(source)
        self._lock = asyncio.Lock()

    def forget_loop(self) -> None:
        self._lock = asyncio.Lock()

    async def get(self) -> str | None:
        async with self._lock:
            if self._token is None and self._callback is not None:
                try:
                    result = self._callback()
                    token = await result if inspect.isawaitable(result) else result
                except Exception as error:
                    message = f"the token callback has raised {type(error).__name__}"
                    raise Unauthenticated(message) from error
                self._token = _checked(token)
            return self._token

    def forget(self, token: str | None) -> bool:
        """Drops a token that a node has refused. Returns whether there can be another."""
        if self._callback is not None and self._token == token:
            self._token = None
        return self._callback is not None


def _checked(token: object) -> str:
    if not isinstance(token, str) or not re.fullmatch(r"[!-~]+", token.strip()):
        raise Invalid("the token is not one word of ASCII; `nomad token create` prints one")
    return token.strip()


def authorization(token: str | None) -> dict[str, str]:
    return {} if token is None else {"authorization": f"Bearer {token}"}
