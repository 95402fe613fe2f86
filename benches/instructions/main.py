"""Counts the instructions of each main operation under callgrind, and compares them with counts.json."""

import argparse
import re
import shutil
import sys
from collections import defaultdict
from pathlib import Path

import table
from callgrind import Profile
from rows import NETWORKS, Run

# A network with a row that has grown is counted again, up to this many times in all.
RUNS_TO_FAIL = 3
EXAMPLES = """The exit code is 1 if a row has grown beyond its spread in three runs. benches/methods.md defines the rows.

Examples:
  benches/count                                  all rows; about 7 minutes, and the first build about 20
  benches/count fleet --only report-16 --top 30  where a report's instructions go
  benches/count --runs 3 --record                accept the counts of the working tree
  benches/count --release --record               count the previous release, after a row has changed
"""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("benches/count", description=__doc__, epilog=EXAMPLES, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("networks", nargs="*", metavar="NETWORK", help=f"any of {', '.join(NETWORKS)}; by default all")
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help="only the rows whose name matches")
    parser.add_argument("--runs", type=int, default=1, help="how often each network is started and counted")
    parser.add_argument("--top", type=int, default=0, metavar="N", help="print each row's N largest functions")
    parser.add_argument("--record", action="store_true", help="write the counts to counts.json")
    parser.add_argument("--release", action="store_true", help="count the previous release instead of the working tree")
    parser.add_argument("--binary", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--dumps", type=Path, required=True, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if unknown := set(args.networks) - set(NETWORKS):
        parser.error(f"there is no network {', '.join(unknown)}, only {', '.join(NETWORKS)}")
    if args.record and not args.release and args.runs < 2:
        parser.error("--record needs --runs 2 or more, to measure the spread")
    return args


def main() -> int:
    args, recorded = parse_arguments(), table.load()
    runs: dict[str, list[Profile]] = defaultdict(list)

    def on_row(name: str, profile: Profile) -> None:
        runs[name].append(profile)
        print(table.describe(name, profile, None if args.release else recorded.get(name)), flush=True)
        for function, count in profile.most_common(args.top):
            print(f"{count:>44,}  {function}")

    def failed() -> list[str]:
        if args.record or args.release:
            return []
        return [name for name, it in runs.items() if name not in recorded or table.has_grown(table.lowest(it), recorded[name])]

    shutil.rmtree(args.dumps, ignore_errors=True)
    args.dumps.mkdir(parents=True)
    print(f"{'row':32}{'instructions':>12}{'change':>9}{'to release':>12}")
    for network in args.networks or list(NETWORKS):
        failed_before = failed()
        for run in range(1, max(args.runs, RUNS_TO_FAIL) + 1):
            NETWORKS[network](Run(args.binary.resolve(), args.dumps.resolve(), args.only, on_row))
            if run >= args.runs and failed() == failed_before:
                break
    print(f"The dumps are in {args.dumps}; `callgrind_annotate --inclusive=yes FILE` shows one.")
    if not runs:
        sys.exit(f"no row matches {args.only.pattern!r}; counts.json lists them")
    if args.record:
        for name, profiles in runs.items():
            if not args.release:
                recorded[name] = table.summarize(profiles, recorded.get(name))
            elif name in recorded:
                recorded[name]["release"] = table.lowest(profiles).total()
        table.save(recorded)
    if failed():
        print(f"Grown or new: {', '.join(failed())}. Remove the cost, or accept it with --runs 3 --record.", file=sys.stderr)
    return 1 if failed() else 0


if __name__ == "__main__":
    sys.exit(main())
