"""Checks that the recipes of a page extend only types that can grow.

A recipe links each such type to its file: [`Method`](payments/till/src/options.rs).
"""

import re
from collections.abc import Collection, Iterator
from pathlib import Path

from listing import Crate


def check(page: Path, crates: Collection[Crate]) -> Iterator[str]:
    """Yields the problems. The page is in the folder in which rustdoc has run."""
    for crate in crates:
        crate.facts()
    frozen = {place for crate in crates for place in crate.frozen}
    links = re.findall(r"\[`([A-Z]\w*)`\]\(([^)]+\.rs)\)", page.read_text())
    if not links:
        yield f"recipe {page.name} links to no type"
    for name, file in links:
        source = page.parent / file
        if not source.exists() or not re.search(rf"\b(enum|struct) {name}\b", source.read_text()):
            yield f"recipe {name}: {file} does not define it"
        elif (file, name) in frozen:
            yield f"recipe {name}: the type in {file} is frozen"
