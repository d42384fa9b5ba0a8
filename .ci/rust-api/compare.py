"""Compares rustdoc's JSON with the lists in interface/rust. The input is `cargo metadata`."""

import argparse
import json
import re
import sys
from collections.abc import Iterable
from itertools import groupby
from pathlib import Path

import recipes
from listing import Crate, Fact, is_closed

ADVICE = {
    "broken": "Restore broken items. A listed item cannot be hidden.",
    "closed": "Mark closed types #[non_exhaustive], or #[doc(hidden)] if users do not need them.",
    "added": "Record added items with `.ci/api --update`, or mark them #[doc(hidden)].",
    "exposed": "A public item fixes the version of each outside crate that it names. Wrap the type (docs/design/compatibility.md).",
    "recipe": "A recipe in ARCHITECTURE.md must link to types that can grow.",
}


def lines(facts: Iterable[Fact]) -> list[str]:
    """Returns one line for each item: `PATH: FACT | FACT`. Traits start with `+`, and come last."""
    ordered = sorted(facts, key=lambda fact: (fact[0], fact[1].startswith("+"), fact[1]))
    items = groupby(ordered, key=lambda fact: fact[0])
    return [f"{path}: {' | '.join(fact for _, fact in group)}" for path, group in items]


def parse(listing: list[str]) -> set[Fact]:
    items = (line.split(": ", 1) for line in listing)
    return {(path, fact) for path, facts in items for fact in facts.split(" | ")}


def is_dependency(fact: Fact) -> bool:
    return fact[0].startswith("extern ")


def renamed(text: str, new_names: dict[str, str]) -> str:
    return re.sub(r"\w+", lambda word: new_names.get(word[0], word[0]), text)


def broken(listed: set[Fact], found: set[Fact], new_names: dict[str, str]) -> set[Fact]:
    """Returns the facts that no longer hold. An alias may stand in for a renamed type."""
    current = {(path, renamed(fact, new_names)) for path, fact in found}
    aliases = {path for path, fact in found if re.match(r"type.* = ", fact)}

    def holds(path: str, fact: str) -> bool:
        if path in aliases or path.rpartition("::")[0] in aliases:
            path = renamed(path, new_names)
        return (path, renamed(fact, new_names)) in current

    return {fact for fact in listed - found if not holds(*fact)}


def read(documents: Iterable[Path]) -> dict[str, Crate]:
    crates: dict[str, Crate] = {}
    for document in documents:
        crates[document.stem] = Crate(json.loads(document.read_bytes()), crates)
    return crates


def compare(crates: dict[str, Crate], folder: Path, *, update: bool) -> list[str]:
    """Returns the differences as the lines of a message. An update records additions instead."""
    facts = {name: crate.facts() for name, crate in crates.items()}
    facts = {name: facts[name] | crate.dependencies() for name, crate in crates.items()}
    new_names = dict(pair for crate in crates.values() for pair in crate.new_names())
    listings = {file.stem: file.read_text().splitlines() for file in folder.glob("*.txt")}

    def shape(path: str, fact: str) -> str:
        return renamed(f"{path.rpartition('::')[2]}: {fact}", new_names)

    # A recorded type stays closed when it gets another name or path.
    recorded = {shape(*fact) for listing in listings.values() for fact in parse(listing)}
    public_crates = {fact for listing in listings.values() for fact in parse(listing) if is_dependency(fact)}
    problems = []
    for name in sorted({*crates, *listings}):
        listing = listings.get(name, [])
        listed, found = parse(listing), facts.get(name, set())
        closed = {it[0] for it in found if is_closed(it[1]) and shape(*it) not in recorded}
        closed -= {path for path, _ in listed}
        exposed = set(filter(is_dependency, found)) - public_crates
        added = lines(found - listed)
        problems += [f"broken {name}::{it}" for it in lines(broken(listed, found, new_names))]
        problems += [f"closed {name}::{path}" for path in sorted(closed)]
        problems += [f"exposed {name}::{line}" for line in lines(exposed)]
        if not update:
            problems += [f"added {name}::{line}" for line in added]
        elif added and not closed and not exposed:
            listing = sorted(listing + added, key=lambda line: line.split(": ")[0].split("::"))
            (folder / f"{name}.txt").write_text("\n".join(listing) + "\n")
    return problems


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="the folder with rustdoc's JSON")
    parser.add_argument("--update", action="store_true", help="record additions")
    options = parser.parse_args()
    metadata = json.load(sys.stdin)
    documents = [
        options.folder / f"{target['name']}.json"
        for package in metadata["packages"]
        for target in package["targets"]
        if "lib" in target["kind"]
    ]
    root, crates = Path(metadata["workspace_root"]), read(documents)
    problems = compare(crates, root / "interface/rust", update=options.update)
    problems += recipes.check(root / "ARCHITECTURE.md", crates.values())
    if problems:
        advice = sorted({ADVICE[problem.split()[0]] for problem in problems})
        sys.exit("\n".join([*problems, *advice]))


if __name__ == "__main__":
    main()
