"""The errors of all calls, and their mapping from the node's statuses and codes."""

import logging
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._model import Position

LOGGER = logging.getLogger("nomad_store")
"""Gets what is no reason to fail a call."""


class NomadError(Exception):
    """A failed call: either `NotDone` or `OutcomeUnknown`."""

    def __init__(
        self,
        message: str,
        *,
        code: str | None = None,
        status: int | None = None,
        field: str | None = None,
        operation: int | None = None,
        request_id: str | None = None,
        position: "Position | None" = None,
    ) -> None:
        super().__init__(message)
        self.code = code
        self.status = status
        self.field = field
        """The header, parameter or JSON field that the node objects to."""
        self.operation = operation
        """The index of the operation that made a transaction fail."""
        self.request_id = request_id
        """The id that `nomad trace --request` takes."""
        self.position = position
        """For the code `TOO_FAR`, the position that the object has."""


class OutcomeUnknown(NomadError):
    """The write may have taken effect, or may still do so. Read the object to find out."""


class NotDone(NomadError):
    """The call has changed nothing, and never will."""


class Invalid(NotDone):
    """An argument is wrong."""


class Unauthenticated(NotDone):
    """The token is missing, invalid, expired or revoked."""


class PermissionDenied(NotDone):
    """The token lacks a grant."""


class NotFound(NotDone):
    """An object that the call needs does not exist."""


class PreconditionFailed(NotDone):
    """A condition does not hold."""


class EditRefused(NotDone):
    """An increment is out of bounds, or the value has the wrong type for an edit."""


class Unavailable(NotDone):
    """No node has executed the call before its deadline."""


_BY_STATUS: dict[int, type[NomadError]] = {
    401: Unauthenticated,
    403: PermissionDenied,
    404: NotFound,
    408: Unavailable,
    409: EditRefused,
    412: PreconditionFailed,
    429: Unavailable,
    501: Invalid,
    503: Unavailable,
}

_BY_CODE: dict[str, type[NomadError]] = {
    "INVALID_ARGUMENT": Invalid,
    "TOO_LARGE": Invalid,
    "UNAUTHENTICATED": Unauthenticated,
    "PERMISSION_DENIED": PermissionDenied,
    "NOT_FOUND": NotFound,
    "FAILED_PRECONDITION": PreconditionFailed,
}


def kind_of_status(status: int) -> type[NomadError]:
    return _BY_STATUS.get(status, Invalid if status < 500 else OutcomeUnknown)


def stream_error(code: str, message: str) -> NomadError:
    """Returns the error for a code on a stream. Another node may succeed after `Unavailable`."""
    return _BY_CODE.get(code, Unavailable)(message, code=code)


def recast(error: NomadError, kind: type[NomadError], summary: str) -> NomadError:
    """Returns an error of another kind that has `error` as its reason."""
    return kind(
        f"{summary}: {error}",
        code=error.code,
        status=error.status,
        field=error.field,
        operation=error.operation,
        request_id=error.request_id,
    )


def unknown(error: NomadError) -> NomadError:
    summary = "the write may have taken effect; read the object to find out. The last attempt"
    return recast(error, OutcomeUnknown, summary)
