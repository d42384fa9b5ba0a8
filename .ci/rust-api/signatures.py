"""Writes the types in rustdoc's JSON as text that stays equal when an item moves."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]


def variant(value: Json | str) -> tuple[str, Any]:
    """Returns the name and the content of a Rust enum in JSON."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: Iterable[str]) -> str:
    """Returns `<A, B>`, or an empty text without parts."""
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


@dataclass(frozen=True)
class Signatures:
    """Writes the signatures of one crate."""

    paths: Json
    # The numbers of the dependencies whose types the signatures have named so far.
    dependencies: set[int]
    self_type: str = "Self"

    def name(self, path: Json) -> str:
        """Own types have no prefix. Others have their crate, as in `alloy_consensus::Header`."""
        known = self.paths.get(str(path["id"]))
        parts: list[str] = known["path"] if known else ["warpline", path["path"].split("::")[-1]]
        family, name = parts[0].split("_")[0], parts[-1]
        if parts[0] in ("std", "core", "alloc"):
            return f"{parts[1]}::{name}" if parts[1] in ("io", "fmt") else name
        if not known or family == "warpline":
            return name
        self.dependencies.add(known["crate_id"])
        return f"{parts[0]}::{name}"

    def path(self, path: Json) -> str:
        return self.name(path) + self.arguments(path["args"])

    def arguments(self, arguments: Json | None) -> str:
        if arguments is None:
            return ""
        kind, inner = variant(arguments)
        if kind == "parenthesized":
            return self.call(map(self.type, inner["inputs"]), inner["output"])
        parts = [self.term(it) for it in inner["args"] if it != {"lifetime": "'_"}]
        for constraint in inner["constraints"]:
            kind, binding = variant(constraint["binding"])
            text = f" = {self.term(binding)}" if kind == "equality" else f": {self.bounds(binding)}"
            parts.append(constraint["name"] + text)
        return angled(parts)

    def term(self, term: Json) -> str:
        kind, inner = variant(term)
        if kind == "type":
            return self.type(inner)
        return str(inner if kind == "lifetime" else inner["expr"])

    def call(self, inputs: Iterable[str], output: Json | None) -> str:
        return f"({', '.join(inputs)})" + (f" -> {self.type(output)}" if output else "")

    def bounds(self, bounds: list[Json]) -> str:
        parts = []
        for kind, inner in map(variant, bounds):
            if kind == "trait_bound":
                parts.append("?" * (inner["modifier"] == "maybe") + self.path(inner["trait"]))
            elif kind == "use":
                parts.append(f"use<{', '.join(variant(it)[1] for it in inner)}>")
            else:
                parts.append(inner)
        return " + ".join(sorted(parts))

    def type(self, value: Json) -> str:
        kind, inner = variant(value)
        match kind:
            case "resolved_path":
                text = self.path(inner)
            case "generic" | "primitive":
                text = inner
            case "tuple":
                text = f"({', '.join(map(self.type, inner))})"
            case "slice":
                text = f"[{self.type(inner)}]"
            case "array":
                text = f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref" | "raw_pointer":
                text = "&" if kind == "borrowed_ref" else "*"
                text += f"{inner['lifetime']} " if inner.get("lifetime") else ""
                text += "mut " * inner["is_mutable"] + self.type(inner["type"])
            case "impl_trait":
                text = f"impl {self.bounds(inner)}"
            case "dyn_trait":
                traits = sorted(self.path(it["trait"]) for it in inner["traits"])
                text = "dyn " + " + ".join(filter(None, [*traits, inner["lifetime"]]))
            case "function_pointer":
                text = self.function(inner)
            case "qualified_path":
                text = f"{self.type(inner['self_type'])}::{inner['name']}"
                text += self.arguments(inner["args"])
            case _:
                raise ValueError(f"signatures.py does not know the type {value}")
        return "Self" if text == self.self_type else text

    def generics(self, generics: Json) -> tuple[str, str]:
        """Returns the parameters, and a `where` clause with all their bounds."""
        names: list[str] = []
        bounds: dict[str, list[Json]] = {}
        for parameter in generics["params"]:
            name, (_, inner) = parameter["name"], variant(parameter["kind"])
            if not inner.get("is_synthetic"):
                default = inner.get("default")
                default = self.type(default) if isinstance(default, dict) else default
                names.append(f"{name} = {default}" if default else name)
                bounds[name] = list(inner.get("bounds", []))
        for kind, inner in map(variant, generics["where_predicates"]):
            if kind == "bound_predicate":
                bounds.setdefault(self.type(inner["type"]), []).extend(inner["bounds"])
        clauses = sorted(f"{name}: {self.bounds(it)}" for name, it in bounds.items() if it)
        return angled(names), f" where {', '.join(clauses)}" if clauses else ""

    def function(self, function: Json) -> str:
        """Callers do not see the names of parameters, so only `self` stays."""
        words = [word for word in ("async", "unsafe") if function["header"][f"is_{word}"]]
        names, where = self.generics(function["generics"]) if "generics" in function else ("", "")
        inputs = (
            self.type(value).replace("Self", "self") if name == "self" else self.type(value)
            for name, value in function["sig"]["inputs"]
        )
        call = self.call(inputs, function["sig"]["output"])
        return " ".join([*words, f"fn{names}{call}{where}"])
