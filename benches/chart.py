#!/usr/bin/env python3
"""Draws throughput.svg from the tables of README.md that have a column "16 clients"."""

import argparse
import math
import sys
from dataclasses import dataclass
from html import escape
from pathlib import Path

FOLDER = Path(__file__).resolve().parent
COLOURS = {"1 client": "#9ecae1", "16 clients": "#4292c6", "64 clients": "#08306b"}
# The axis is logarithmic, so that half and twice the baseline's rate are equally far from 1.
TICKS = (0.25, 0.5, 1, 2, 4, 8)
LEFT, RIGHT, TOP, ROW_HEIGHT = 450, 800, 60, 28
# The dots of a row are at different heights, so that equal ratios do not hide each other.
DOT_OFFSETS = dict(zip(COLOURS, (-5, 0, 5), strict=True))


@dataclass(frozen=True)
class Row:
    label: str
    # By the name of the column. A table's heading has none.
    ratios: dict[str, float]


def read_rows(page: str) -> list[Row]:
    rows = []
    for paragraph in page.split("\n\n"):
        lines = [line.strip("|").split("|") for line in paragraph.splitlines()]
        table = [[cell.strip() for cell in line] for line in lines]
        if table[0][2:] != list(COLOURS):
            continue
        rows.append(Row(table[0][0], {}))
        for operation, baseline, *cells in table[2:]:
            ratios = {name: float(cell) for name, cell in zip(COLOURS, cells, strict=True) if cell}
            rows.append(Row(f"{operation}, to {baseline}", ratios))
    return rows


def x_of(ratio: float) -> int:
    share = math.log(ratio / TICKS[0]) / math.log(TICKS[-1] / TICKS[0])
    return round(LEFT + (RIGHT - LEFT) * share)


def text(x: int, y: int, words: str, anchor: str = "start", weight: str = "normal") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" font-weight="{weight}">{escape(words)}</text>'


def dot(x: int, y: int, column: str) -> str:
    return f'<circle cx="{x}" cy="{y}" r="5" fill="{COLOURS[column]}" stroke="white"/>'


def draw(rows: list[Row]) -> str:
    bottom = TOP + ROW_HEIGHT * len(rows)
    size = f'width="{RIGHT + 60}" height="{bottom + 30}"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">',
        f'<rect {size} fill="white"/>',
        text(20, 24, "nomad's rate divided by the baseline's. To the right of 1, nomad is faster.", weight="bold"),
    ]
    for number, column in enumerate(COLOURS):
        x = LEFT + 30 + 110 * number
        parts += [dot(x, 44, column), text(x + 10, 48, column)]
    for tick in TICKS:
        colour = "#555555" if tick == 1 else "#dddddd"
        parts.append(f'<path d="M{x_of(tick)} {TOP}V{bottom}" stroke="{colour}"/>')
        parts.append(text(x_of(tick), bottom + 18, str(tick), "middle"))
    for number, row in enumerate(rows):
        y = TOP + ROW_HEIGHT * number + ROW_HEIGHT // 2
        parts.append(text(LEFT - 12, y + 4, row.label, "end", "normal" if row.ratios else "bold"))
        if row.ratios:
            parts.append(f'<path d="M{LEFT} {y}H{RIGHT}" stroke="#f0f0f0"/>')
        parts += [dot(x_of(ratio), y + DOT_OFFSETS[column], column) for column, ratio in row.ratios.items()]
    return "\n".join([*parts, "</svg>\n"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if the chart is outdated")
    args = parser.parse_args()
    rows = read_rows((FOLDER / "README.md").read_text(encoding="utf-8"))
    if not rows:
        sys.exit(f"README.md has no table with the columns {', '.join(COLOURS)}")
    chart = FOLDER / "throughput.svg"
    if not args.check:
        chart.write_text(draw(rows), encoding="utf-8")
    elif chart.read_text(encoding="utf-8") != draw(rows):
        sys.exit(f"{chart} differs from the tables; run benches/chart.py")


if __name__ == "__main__":
    main()
