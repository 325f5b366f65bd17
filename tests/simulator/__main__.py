"""python -m tests.simulator [--start S] [--seeds N] [--jobs J] [--verbose] [--only KIND,…]"""

import argparse
import gc
import io
import multiprocessing
import os
import sys
import time
from collections.abc import Sequence
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path

HASH_SEED = "0"
PROGRESS = 250
Names = frozenset[str] | None


def fix_hashing() -> None:
    """Start again with a fixed hash seed: sets of strings must iterate alike in every run."""
    if os.environ.get("PYTHONHASHSEED") != HASH_SEED:
        os.environ["PYTHONHASHSEED"] = HASH_SEED
        os.execv(sys.executable, [sys.executable, "-m", "tests.simulator", *sys.argv[1:]])


def run_one(arguments: tuple[int, Names, Names]) -> "tuple[int, str, str, float, float]":
    """One seed, in a worker."""
    from tests.simulator.scenario import simulate

    seed, kinds, parts = arguments
    gc.freeze()  # or each collection would look at all modules
    gc.disable()  # a tenth faster, and once after each seed is enough
    result = simulate(seed, kinds=kinds, parts=parts)
    gc.collect()
    return seed, result.violation, result.digest, result.virtual, result.cpu


def captured(arguments: Sequence[str]) -> tuple[int, str]:
    """Run the command in this process; return its exit status and its output."""
    with redirect_stdout(io.StringIO()) as output:
        return main(arguments), output.getvalue()


def main(arguments: Sequence[str]) -> int:
    """Run seeds; the exit status is the number of those that failed, at most 100."""
    from tests.simulator.faults import ROLE_CHANGES
    from tests.simulator.parts import RECOVERY, SHARES

    parser = argparse.ArgumentParser(prog="tests.simulator", description=__doc__)
    parser.add_argument("--start", type=int, default=1)
    parser.add_argument("--seeds", type=int, default=100)
    parser.add_argument("--list", default="", help="these seeds: 3,17,…")
    parser.add_argument("--jobs", type=int, default=1)
    parser.add_argument("--verbose", action="store_true", help="print the whole story, with what Shoal logs")
    parser.add_argument("--lines", type=int, default=60, help="lines of a failing seed's story")
    parser.add_argument("--only", default="", help="only these kinds of faults")
    parser.add_argument("--without", default="", help="all kinds of faults but these")
    parser.add_argument(
        "--parts",
        type=lambda text: frozenset(SHARES if text == "all" else filter(None, text.split(","))),
        help=f"these in every seed, and no others: {RECOVERY}, all, or some of {','.join(SHARES)}",
    )
    parser.add_argument(
        "--role-changes", action="store_true", help="promote and demote all the time, with partitions amid it"
    )
    parser.add_argument(
        "--minimise", action="store_true", help="find out which kinds of faults a failure needs"
    )
    parser.add_argument("--failed", type=Path, help="append failing seeds to this file")
    parser.add_argument("--plant", default="", help="plant this bug, and stop at the first seed that sees it")
    parser.add_argument("--digests", action="store_true", help="print every seed's trace")
    given = parser.parse_args(arguments)
    if given.plant:
        return _see_planted(given)
    known = _known_kinds(given.parts)
    kinds = frozenset(given.only.split(",")) if given.only else frozenset(known)
    kinds -= frozenset(given.without.split(","))
    if kinds - set(known):
        parser.error(f"the kinds of faults are {', '.join(known)}")
    if given.parts != {RECOVERY} and not SHARES.keys() >= (given.parts or set()):
        parser.error(f"the parts are {', '.join(SHARES)}; or {RECOVERY} alone")
    kinds |= {ROLE_CHANGES} if given.role_changes else set()
    chosen = None if kinds == set(known) else kinds
    if given.verbose or given.minimise:
        return _look_closely(given, chosen)
    begun = time.monotonic()
    numbers = range(given.start, given.start + given.seeds)
    seeds = [
        (seed, chosen, given.parts) for seed in (map(int, given.list.split(",")) if given.list else numbers)
    ]
    failed: list[int] = []
    virtual = cpu = 0.0
    pool = multiprocessing.Pool(given.jobs) if given.jobs > 1 else None
    results = pool.imap(run_one, seeds, chunksize=4) if pool is not None else map(run_one, seeds)
    for done, (seed, violation, digest, lasted, took) in enumerate(results):
        if done and done % PROGRESS == 0:
            print(f"… {done} seeds, {len(failed)} failed, {time.monotonic() - begun:.0f} s", flush=True)
        if given.digests:
            print(f"seed {seed} trace {digest}")
        virtual += lasted
        cpu += took
        if violation:
            failed.append(seed)
            print(f"seed {seed} FAILED: {violation.splitlines()[0]}", flush=True)
            if len(failed) <= 3:
                _tell(seed, chosen, given.parts, given.lines)
            if given.failed is not None:
                with given.failed.open("a") as file:
                    file.write(f"{seed} {violation.splitlines()[0]}\n")
    if pool is not None:
        pool.close()
    print(
        f"{len(seeds)} seeds, {len(failed)} failed{': ' + ' '.join(map(str, failed)) if failed else ''}; "
        f"{virtual:.0f} virtual s in {cpu:.1f} s of CPU ({virtual / max(cpu, 1e-9):.0f} ×), "
        f"{cpu / len(seeds):.2f} s each, {time.monotonic() - begun:.0f} s in all"
    )
    return min(len(failed), 100)


def _known_kinds(parts: Names) -> Sequence[str]:
    """Return the kinds of faults that a run with these parts can have."""
    from tests.simulator.faults import KINDS
    from tests.simulator.parts import RECOVERY
    from tests.simulator.recovery.scenario import EVENTS

    return EVENTS if parts == {RECOVERY} else tuple(KINDS)


def _tell(seed: int, kinds: Names, parts: Names, lines: int) -> None:
    from tests.simulator.faults import ROLE_CHANGES
    from tests.simulator.scenario import simulate

    print("\n".join(simulate(seed, kinds=kinds, parts=parts).story[-lines:]))
    again = "--role-changes " if kinds and ROLE_CHANGES in kinds else ""
    again += "" if parts is None else f"--parts={','.join(sorted(parts))} "
    print(f"  again: python -m tests.simulator --start {seed} --seeds 1 {again}--verbose", flush=True)


def _see_planted(given: argparse.Namespace) -> int:
    """0 when a seed sees the bug."""
    from tests.simulator.planted import PLANTS
    from tests.simulator.planting import search

    plant = PLANTS[given.plant]
    first = plant.first - 1 + given.start
    if seen := search(plant, range(first, first + given.seeds)):
        print(f"seed {seen[0]} sees {given.plant!r}: {seen[1]}")
        return 0
    print(f"{given.seeds} seeds do not see {given.plant!r}")
    return 1


def _look_closely(given: argparse.Namespace, kinds: Names) -> int:
    from tests.simulator.scenario import simulate

    run = partial(simulate, given.start, parts=given.parts)
    if given.minimise:
        if not run(kinds=kinds).violation:
            print(f"seed {given.start} does not fail")
            return 0
        left = set(kinds or _known_kinds(given.parts))
        for kind in _known_kinds(given.parts):
            if kind in left and run(kinds=frozenset(left - {kind})).violation:
                left.discard(kind)
        print(f"seed {given.start} still fails with only: {','.join(sorted(left)) or 'no fault at all'}")
        kinds = frozenset(left)
    result = run(kinds=kinds, verbose=given.verbose)
    print("\n".join(result.story if given.verbose else result.story[-given.lines :]))
    print(f"seed {given.start}: {result.violation or 'no promise broken'} (trace {result.digest})")
    return 1 if result.violation else 0


if __name__ == "__main__":
    fix_hashing()
    sys.exit(main(sys.argv[1:]))
