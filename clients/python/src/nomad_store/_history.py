"""The history of positions."""

from dataclasses import dataclass, field
from urllib.parse import quote

from . import _wire
from ._errors import LOGGER, Invalid
from ._model import Position, decode_detail, to_utf8


@dataclass(frozen=True)
class Sample:
    """A position in an object's history."""

    time: float
    """In Unix seconds."""
    position: Position
    detail: bytes | None = None
    fields: dict[str, float | bool | str] = field(default_factory=dict, hash=False)
    """The values that the report had for the rule's fields."""


@dataclass(frozen=True)
class PartialTrack:
    """The result of a read that leaves out the hours that cannot be read."""

    samples: list[Sample]
    missing_hours: list[float]
    """The starts of the hours that were left out, in Unix seconds. They may have positions."""


def rule_path(name: str) -> str:
    if name in ("", ".", ".."):
        raise Invalid(f"{name!r} is not the name of a history rule")
    return f"/history/rules/{quote(to_utf8(name), safe='')}"


def decode_samples(id: str, page: _wire.HistoryPage) -> list[Sample]:
    for warning in page.get("warnings", []):
        LOGGER.warning("the history of %r: %s", id, warning)
    if page["dropped"] and page.get("next") is None:
        LOGGER.warning("the history of %r lacks %d dropped positions", id, page["dropped"])
    return [
        Sample(
            item["time"] / 1000,
            Position(item["x"], item["y"], item.get("z")),
            decode_detail(item.get("detail")),
            item.get("fields") or {},
        )
        for item in page["items"]
    ]


def decode_partial_track(id: str, pages: list[_wire.HistoryPage]) -> PartialTrack:
    return PartialTrack(
        [sample for page in pages for sample in decode_samples(id, page)],
        [start / 1000 for page in pages for start in page.get("missingHours", [])],
    )
