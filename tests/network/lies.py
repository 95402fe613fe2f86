"""The step `lies`: one node of the network lies about objects, in each way there is."""

import os
import random
import re
import subprocess
import time

from nodes import BUSY, check, named, percentiles, persist, published, until

WAYS = ["grants-all", "denies-all", "invents", "alters", "outdates", "forges", "foresees", "stammers", "rambles"]
# What must have been counted at the end: who has said it, and what is wrong with it.
COUNTED = [("request", fault) for fault in ("malformed", "oversized", "unsigned", "early", "outdated")]
COUNTED += [("answer", fault) for fault in ("malformed", "oversized", "unsigned", "early")]
OBJECTS = 200


def false_words(network):
    """Returns what all nodes have counted, by who has said it and what is wrong with it."""
    found = {}
    for node in network.running():
        for name, value in node.figures().items():
            match = re.match(r'nomad_overlay_false_words_total\{word="(.*)",fault="(.*)"\}', name)
            if match:
                found[match.groups()] = found.get(match.groups(), 0) + int(value)
    return found


def lies(network):
    """One node more holds objects, and lies about them: no answer is wrong, and all that it says is counted."""
    pick = lambda: random.choice(network.running())
    known = [f"127.0.0.1:{node.overlay}" for node in network.running()]
    # Beside the program: `cargo build --release --example liar`.
    program = os.path.join(os.path.dirname(os.path.abspath(network.args.binary)), "examples", "liar")
    liar = subprocess.Popen([program, os.path.basename(network.directory), *known], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    try:
        print(f"the liar is {liar.stdout.readline().strip()}")
        count = len(network.running()) + 1
        until("all nodes know the liar", 60, lambda: all(node.figures().get("nomad_overlay_nodes") == count for node in network.running()))
        names = [f"true:{i}" for i in range(OBJECTS)]
        network.all(lambda name: persist(lambda: pick().object("PUT", name, "0")), names)
        published(network)
        for turn, way in enumerate(WAYS, 1):
            liar.stdin.write(way + "\n")
            liar.stdin.flush()
            liar.stdout.readline()
            tries = [0]
            def surely(ask):
                def counted():
                    tries[0] += 1
                    return ask()
                return persist(counted)
            def change(name):
                near = pick().object("GET", name, mode="fast")
                check(near[0] in (200, *BUSY) and near[2] != b"a lie", f"{way}: {name} is {near[0]} {near[2][:200]!r} in mode fast")
                # A read asks the holders only if the home does not respond; this always does.
                check(surely(lambda: pick().ask("GET", f"/nomad/v1/objects/{name}/location"))[0] == 200, f"{way}: {name} is not located")
                code, headers, value = surely(lambda: pick().object("GET", name))
                check((code, value) == (200, str(turn - 1).encode()), f"{way}: {name} is {code} {value[:200]!r}, not {turn - 1}")
                once = named()
                write = lambda: pick().object("PUT", name, str(turn), if_match=headers["etag"], nomad_request_id=once)
                check(surely(write)[0] == 204, f"{way}: {name} cannot be changed")
                new, doors = f"new:{way}:{name}", random.sample(network.running(), 2)
                def create(door):
                    once = named()
                    return surely(lambda: door.object("PUT", new, "x", if_none_match="*", nomad_request_id=once))[0]
                check(sorted(map(create, doors)) == [201, 412], f"{way}: {new} has not one home")
            start = time.monotonic()
            _, times = network.all(change, names)
            again = tries[0] - 5 * len(names)
            print(f"{way}: {len(names)} read, changed, and as many created in {time.monotonic() - start:.0f} s; {again} requests had to be tried again; {percentiles(times)}", flush=True)
        found = false_words(network)
        print("counted:", ", ".join(f"{word} {fault} {count}" for (word, fault), count in sorted(found.items()) if count))
        missing = [what for what in COUNTED if not found.get(what)]
        check(not missing, f"not counted: {missing}")
    finally:
        liar.kill()
