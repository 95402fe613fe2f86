"""The checked-in counts, and how a run differs from them."""

import json
from pathlib import Path
from typing import NotRequired, TypedDict

from callgrind import Profile

PATH = Path(__file__).with_name("counts.json")
# A function is recorded if it has this share of its row.
RECORDED_SHARE = 0.01
# A row fails above its recorded count by twice the spread of the recorded runs, and by at least this share.
TOLERANCE_MIN = 0.03
NAMED_FUNCTIONS = 8


class Row(TypedDict):
    # The lowest of the recorded runs, per operation.
    instructions: int
    # The difference between the highest and the lowest run, as a share of the lowest.
    spread: float
    # The count of the previous release.
    release: NotRequired[int]
    functions: dict[str, int]


def load() -> dict[str, Row]:
    return json.loads(PATH.read_text()) if PATH.exists() else {}


def save(table: dict[str, Row]) -> None:
    lines = (f"{json.dumps(name)}: {json.dumps(row)}" for name, row in sorted(table.items()))
    PATH.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def lowest(runs: list[Profile]) -> Profile:
    """Disturbances, such as a compaction or a split batch, only add instructions."""
    return min(runs, key=Profile.total)


def summarize(runs: list[Profile], previous: Row | None) -> Row:
    totals, profile = [run.total() for run in runs], lowest(runs)
    large = {name: count for name, count in profile.most_common() if count >= RECORDED_SHARE * profile.total()}
    row = Row(instructions=profile.total(), spread=round((max(totals) - min(totals)) / profile.total(), 3), functions=large)
    if previous and "release" in previous:
        row["release"] = previous["release"]
    return row


def has_grown(profile: Profile, row: Row) -> bool:
    return profile.total() > row["instructions"] * (1 + max(2 * row["spread"], TOLERANCE_MIN))


def grown_functions(profile: Profile, row: Row) -> list[tuple[str, int]]:
    """Returns the least by which each function has grown, since a small one has no recorded count."""
    unrecorded_max = round(RECORDED_SHARE * row["instructions"])
    growth = Profile({name: count - row["functions"].get(name, unrecorded_max) for name, count in profile.items()})
    return (+growth).most_common(NAMED_FUNCTIONS)


def describe(name: str, profile: Profile, row: Row | None) -> str:
    line = f"{name:32}{profile.total():>12,}"
    if row is None:
        return f"{line}  not in the table"
    line += f"{profile.total() / row['instructions'] - 1:>+9.1%}"
    if "release" in row:
        line += f"{profile.total() / row['release']:>12.2f}"
    if has_grown(profile, row):
        line += "  GROWN" + "".join(f"\n{count:>+44,}  {function}" for function, count in grown_functions(profile, row))
    return line
