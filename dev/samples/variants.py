"""Derives from a request those with one omitted, null, empty or unknown member."""

import json
import re
from collections.abc import Iterator
from typing import Any

from answers import compact


def variants(step: str) -> list[str]:
    """Varies the JSON at the end of a step, or else its query. The step itself comes first."""
    if found := re.fullmatch(r"(.*?) ([\[{].*)", step):
        value = json.loads(found[2])
        varied = [f"{found[1]} {compact(it)}" for it in [value, *of_json(value), type(value)()]]
        if isinstance(value, list):
            varied.append(f"{found[1]} {compact([*value, None])}")
        return list(dict.fromkeys([*varied, found[1]]))
    start, query = step.split("?")
    pairs = query.split("&")
    queries = [pairs, [*pairs, "_=1700000000"]]
    for index, pair in enumerate(pairs):
        name = pair.split("=")[0]
        queries += [pairs[:index] + it + pairs[index + 1 :] for it in ([], [f"{name}="], [f"{name}=null"])]
    return [f"{start}?{'&'.join(it)}" for it in queries]


def of_json(value: Any) -> Iterator[Any]:
    if isinstance(value, dict):
        yield value | {"unknown": 1}
        for name, member in value.items():
            yield {other: it for other, it in value.items() if other != name}
            yield from (value | {name: it} for it in replacements(member))
    elif isinstance(value, list):
        yield value[:-1]
        for index, item in enumerate(value):
            yield from ([*value[:index], it, *value[index + 1 :]] for it in replacements(item))


def replacements(value: Any) -> list[Any]:
    """Null, the empty value of the same type, and the variants of the value's own members."""
    return [None, type(value)(), *of_json(value)]
