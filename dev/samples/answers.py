"""Compares answers, which are JSON values. A path such as `/body/0/id` names a part of one."""

import json
from collections.abc import Callable, Iterator
from typing import Any


def compact(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def parts(value: Any) -> dict[Any, Any]:
    """The members of an object, or the items of a list by their index."""
    return value if isinstance(value, dict) else dict(enumerate(value)) if isinstance(value, list) else {}


def mapped(value: Any, change: Callable[[str, Any], Any], path: str = "") -> Any:
    """Applies `change` to the value and then to its parts."""
    value = change(path, value)
    inner = {name: mapped(it, change, f"{path}/{name}") for name, it in parts(value).items()}
    return inner if isinstance(value, dict) else list(inner.values()) if isinstance(value, list) else value


def changes(base: Any, value: Any, path: str = "") -> dict[str, Any]:
    """The replacements with which `patched` makes `value` from `base`."""
    if parts(base) and parts(base).keys() == parts(value).keys():
        inner = (changes(it, value[name], f"{path}/{name}") for name, it in parts(base).items())
        return {place: it for some in inner for place, it in some.items()}
    return {} if compact(base) == compact(value) else {path: value}


def patched(base: Any, replacements: dict[str, Any]) -> Any:
    return mapped(base, replacements.get)


def outcome(answer: Any) -> str:
    if error := answer.get("error"):
        return f"error {error['code']}"
    return next((f"{it} {answer[it]}" for it in ("status", "exit") if it in answer), "result")


def differences(old: Any, new: Any) -> list[str]:
    """Describes what a caller would miss in the new answer. Another outcome is a single difference."""
    if outcome(old) != outcome(new):
        return [f"{outcome(old)} -> {outcome(new)}"]
    return list(losses(old, new, ""))


def losses(old: Any, new: Any, path: str) -> Iterator[str]:
    if type(old) is not type(new) or not isinstance(old, dict | list):
        # For Python, 1 equals 1.0 and true. For a typed client, it does not.
        if compact(old) != compact(new):
            yield f"{path}: {compact(old)} -> {compact(new)}"
    elif isinstance(old, list) and len(old) != len(new):
        yield f"{path}: {len(old)} items -> {len(new)} items"
    else:
        for name, it in parts(old).items():
            if name in parts(new):
                yield from losses(it, new[name], f"{path}/{name}")
            else:
                yield f"{path}/{name}: {compact(it)} -> absent"
