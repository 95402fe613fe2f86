"""Client for nomad, a geo-spatial peer-to-peer object store."""

from ._areas import Area, Around, Box, Circle, Fence, GeoJson, Polygon
from ._blocking import Client, Events, Hold, PositionStream, View, Watch
from ._client import AsyncClient
from ._errors import (
    EditRefused,
    Invalid,
    NomadError,
    NotDone,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    PreconditionFailed,
    Unauthenticated,
    Unavailable,
)
from ._filter import bind
from ._history import PartialTrack, Sample
from ._history_search import FieldSummary, Trip, Visit
from ._history_totals import TripTotal, VisitTotal
from ._hold import AsyncHold
from ._model import (
    Entry,
    Event,
    Mode,
    MoveResult,
    Object,
    ObjectInfo,
    Point,
    Position,
    RefusedMove,
    Value,
)
from ._operations import (
    BatchOperation,
    Check,
    Delete,
    Get,
    Increment,
    Move,
    Near,
    Operation,
    Patch,
    Put,
    Result,
    Touch,
)
from ._positions import AsyncPositionStream
from ._triggers import AsyncEvents, Trigger, TriggerEvent
from ._view import AsyncView
from ._watch import AsyncWatch

__all__ = [
    "Area",
    "Around",
    "AsyncClient",
    "AsyncEvents",
    "AsyncHold",
    "AsyncPositionStream",
    "AsyncView",
    "AsyncWatch",
    "BatchOperation",
    "Box",
    "Check",
    "Circle",
    "Client",
    "Delete",
    "EditRefused",
    "Entry",
    "Event",
    "Events",
    "Fence",
    "FieldSummary",
    "GeoJson",
    "Get",
    "Hold",
    "Increment",
    "Invalid",
    "Mode",
    "Move",
    "MoveResult",
    "Near",
    "NomadError",
    "NotDone",
    "NotFound",
    "Object",
    "ObjectInfo",
    "Operation",
    "OutcomeUnknown",
    "PartialTrack",
    "Patch",
    "PermissionDenied",
    "Point",
    "Polygon",
    "Position",
    "PositionStream",
    "PreconditionFailed",
    "Put",
    "RefusedMove",
    "Result",
    "Sample",
    "Touch",
    "Trigger",
    "TriggerEvent",
    "Trip",
    "TripTotal",
    "Unauthenticated",
    "Unavailable",
    "Value",
    "View",
    "Visit",
    "VisitTotal",
    "Watch",
    "bind",
]
