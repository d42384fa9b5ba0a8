"""Compares rustdoc's JSON with the lists in interface/rust. The input is `cargo metadata`."""

import argparse
import json
import re
import sys
from collections.abc import Iterable
from itertools import groupby
from pathlib import Path

from listing import Crate, Fact


def lines(facts: Iterable[Fact]) -> list[str]:
    """Returns one line for each item: `PATH: FACT | FACT`. Traits start with `+`, and come last."""
    ordered = sorted(facts, key=lambda fact: (fact[0], fact[1].startswith("+"), fact[1]))
    items = groupby(ordered, key=lambda fact: fact[0])
    return [f"{path}: {' | '.join(fact for _, fact in group)}" for path, group in items]


def parse(listing: list[str]) -> set[Fact]:
    items = (line.split(": ", 1) for line in listing)
    return {(path, fact) for path, facts in items for fact in facts.split(" | ")}


def broken(listed: set[Fact], found: set[Fact], new_names: dict[str, str]) -> set[Fact]:
    """Returns the facts that no longer hold. An alias may stand in for a renamed type."""

    def renamed(text: str) -> str:
        return re.sub(r"\w+", lambda word: new_names.get(word[0], word[0]), text)

    current = {(path, renamed(fact)) for path, fact in found}
    aliases = {path for path, fact in found if re.match(r"type.* = ", fact)}

    def holds(path: str, fact: str) -> bool:
        if path in aliases or path.rpartition("::")[0] in aliases:
            path = renamed(path)
        return (path, renamed(fact)) in current

    return {fact for fact in listed - found if not holds(*fact)}


def compare(documents: Iterable[Path], folder: Path, *, update: bool) -> list[str]:
    """Returns the differences as the lines of a message. An update records additions instead."""
    crates: dict[str, Crate] = {}
    for document in documents:
        crates[document.stem] = Crate(json.loads(document.read_bytes()), crates)
    new_names = dict(pair for crate in crates.values() for pair in crate.new_names())
    problems = []
    for name in sorted({*crates, *(file.stem for file in folder.glob("*.txt"))}):
        file = folder / f"{name}.txt"
        listing = file.read_text().splitlines() if file.exists() else []
        listed, found = parse(listing), crates[name].facts() if name in crates else set()
        added = lines(found - listed)
        problems += [f"broken {name}::{it}" for it in lines(broken(listed, found, new_names))]
        if not update:
            problems += [f"added {name}::{line}" for line in added]
        elif added:
            listing = sorted(listing + added, key=lambda line: line.split(": ")[0].split("::"))
            file.write_text("\n".join(listing) + "\n")
    return problems


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--update", action="store_true", help="record additions")
    update = parser.parse_args().update
    metadata = json.load(sys.stdin)
    documents = [
        Path(metadata["target_directory"], "doc", f"{target['name']}.json")
        for package in metadata["packages"]
        for target in package["targets"]
        if "lib" in target["kind"]
    ]
    problems = compare(documents, Path(metadata["workspace_root"], "interface/rust"), update=update)
    if problems:
        advice = "Restore broken items. Record added items with `.ci/api --update`."
        sys.exit("\n".join([*problems, "The public API differs from interface/rust.", advice]))


if __name__ == "__main__":
    main()
