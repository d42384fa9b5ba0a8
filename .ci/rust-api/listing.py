"""Lists the facts that users of a crate can rely on, such as `Engine::new: fn(u8) -> Self`.

A compatible change only adds facts. So a set that must not grow is a single fact: the fields of a
struct literal, the variants of an exhaustive enum, and the required items of a trait.

rustdoc omits items with `#[doc(hidden)]`, so they have no facts.
"""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from signatures import Json, Signatures, variant

# The public path of an item, and a statement about it.
Fact = tuple[str, str]
# The compiler implements these traits, and programs cannot name them.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
# Private fields of dependencies decide about these traits.
INCIDENTAL_TRAITS = {"RefUnwindSafe", "Unpin", "UnwindSafe"}


def braced(names: Iterable[str]) -> str:
    return "{" + ", ".join(sorted(names)) + "}"


def is_closed(fact: str) -> bool:
    """Whether a fact forbids another variant or field of its type."""
    return re.match(r"exhaustive \{|\{\w+: ", fact) is not None


def compatible_version(library: Path) -> str:
    """Returns the part of a compiled dependency's version that compatible updates keep.

    A workspace can have several versions of a crate. rustc's list of source files says which it is.
    """
    sources = library.with_name(library.stem.removeprefix("lib") + ".d")
    root = sources.read_text().partition(": ")[2].partition(".rs")[0]
    versions: list[str] = re.findall(r"/[\w-]+?-(?=\d+\.\d+\.\d)((?:0\.){0,2}\d+)", root)
    if not versions:
        raise ValueError(f"{sources} names no folder with a version")
    return versions[-1]


class Crate:
    """The JSON of a crate. `workspace` has all crates by name, to follow re-exports."""

    def __init__(self, document: Json, workspace: dict[str, "Crate"]) -> None:
        self.document = document
        self.workspace = workspace
        self.text = Signatures(document["paths"], set())
        # The files and the names of the described types that cannot grow.
        self.frozen: set[tuple[str, str]] = set()
        own = {key: it for key, it in document["paths"].items() if key in document["index"]}
        self.definitions = {(it["kind"], *it["path"]): int(key) for key, it in own.items()}

    def item(self, key: int) -> Json:
        item: Json = self.document["index"][str(key)]
        return item

    def facts(self) -> set[Fact]:
        return set(self.describe(self.document["root"], ""))

    def dependencies(self) -> set[Fact]:
        """The versions of the crates that the facts name. A user needs the same ones."""
        used = (self.document["external_crates"][str(key)] for key in self.text.dependencies)
        return {(f"extern {it['name']}", compatible_version(Path(it["path"]))) for it in used}

    def new_names(self) -> Iterator[tuple[str, str]]:
        """Pairs of an alias and its target, from `type Old = New` and `use New as Old`."""
        for item in self.document["index"].values():
            kind, inner = variant(item["inner"])
            if kind == "use" and not inner["source"].endswith("::" + inner["name"]):
                yield inner["name"], inner["source"].split("::")[-1]
            elif kind == "type_alias" and "resolved_path" in inner["type"]:
                yield item["name"], self.text.name(inner["type"]["resolved_path"])

    def find(self, key: int | None) -> "tuple[Crate, int] | None":
        """Returns the definition of an item, unless a dependency defines it."""
        if key is not None and str(key) in self.document["index"]:
            return self, key
        known = self.document["paths"].get(str(key))
        if known and (crate := self.workspace.get(known["path"][0])):
            found = crate.definitions.get((known["kind"], *known["path"]))
            return None if found is None else (crate, found)
        return None

    def module(self, keys: list[int], path: str) -> Iterator[Fact]:
        prefix = f"{path}::" if path else ""
        for item in map(self.item, keys):
            kind, inner = variant(item["inner"])
            if kind != "use":
                yield from self.describe(item["id"], prefix + item["name"])
            elif found := self.find(inner["id"]):
                name = path if inner["is_glob"] else prefix + inner["name"]
                yield from found[0].describe(found[1], name)
            else:
                source = self.text.name({"id": inner["id"], "path": inner["source"]})
                yield prefix + ("*" if inner["is_glob"] else inner["name"]), f"use {source}"

    def describe(self, key: int, path: str) -> Iterator[Fact]:
        item = self.item(key)
        kind, inner = variant(item["inner"])
        if kind == "module":
            yield from self.module(inner["items"], path)
        elif kind in ("struct", "enum", "trait"):
            yield path, kind + "".join(self.text.generics(inner["generics"]))
            contents = {"struct": self.fields, "enum": self.variants, "trait": self.trait}
            facts = list(contents[kind](item, path))
            if any(is_closed(fact) for _, fact in facts):
                self.frozen.add((item["span"]["filename"], item["name"]))
            yield from facts
            for block in inner.get("impls", []):
                yield from self.implementation(self.item(block)["inner"]["impl"], key, path)
        else:
            yield from ((path, fact) for fact in self.leaf(item, self.text))

    def leaf(self, item: Json, text: Signatures) -> Iterator[str]:
        kind, inner = variant(item["inner"])
        match kind:
            case "function":
                yield text.function(inner)
                if inner["header"]["is_const"]:
                    yield "const"
            case "constant" | "assoc_const" | "static":
                yield f"{'static' if kind == 'static' else 'const'} {text.type(inner['type'])}"
            case "type_alias":
                yield f"type{text.generics(inner['generics'])[0]} = {text.type(inner['type'])}"
            case "assoc_type":
                names, where = text.generics(inner["generics"])
                yield f"type{names} {text.bounds(inner['bounds'])}".strip() + where
            case "macro" | "variant":
                yield kind
            case _:
                raise ValueError(f"listing.py does not know the {kind} `{item['name']}`")

    def fields(self, item: Json, path: str) -> Iterator[Fact]:
        """Describes a struct or a variant."""
        _, shape = variant(variant(item["inner"])[1]["kind"])
        is_named = isinstance(shape, dict)
        keys = shape["fields"] if is_named else shape or []
        public = [self.item(key) for key in keys if key is not None]
        fields = [f"{it['name']}: {self.text.type(it['inner']['struct_field'])}" for it in public]
        has_private = shape["has_stripped_fields"] if is_named else None in keys
        if has_private or "non_exhaustive" in item["attrs"]:
            yield from ((path, field) for field in ["{..}", *fields])
        else:
            yield path, "unit" if shape is None else braced(fields)

    def variants(self, item: Json, path: str) -> Iterator[Fact]:
        inner = item["inner"]["enum"]
        variants = [self.item(key) for key in inner["variants"]]
        if not inner["has_stripped_variants"] and "non_exhaustive" not in item["attrs"]:
            yield path, "exhaustive " + braced(it["name"] for it in variants)
        for it in variants:
            for name, fact in self.fields(it, it["name"]):
                yield path, name if fact == "unit" else f"{name} {fact}"

    def trait(self, item: Json, path: str) -> Iterator[Fact]:
        inner = item["inner"]["trait"]
        required = [self.text.bounds([bound]) for bound in inner["bounds"]]
        defaults = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
        for member in map(self.item, inner["items"]):
            kind, content = variant(member["inner"])
            if not content[defaults[kind]]:
                required.append(member["name"])
            yield from self.describe(member["id"], f"{path}::{member['name']}")
        yield path, "unsafe " * inner["is_unsafe"] + "requires " + braced(required)
        if inner["is_dyn_compatible"]:
            yield path, "dyn"
        for block in (self.item(key)["inner"]["impl"] for key in inner["implementations"]):
            is_own = self.find(block["for"].get("resolved_path", {}).get("id"))
            if not block["blanket_impl"] and not is_own:
                where = self.text.generics(block["generics"])[1]
                yield path, f"for {self.text.type(block['for'])}{where}"

    def implementation(self, block: Json, owner: int, path: str) -> Iterator[Fact]:
        if block["blanket_impl"] or block["is_negative"]:
            return
        target, head = self.text.type(block["for"]), block["for"].get("resolved_path", {})
        if head.get("id") != owner and self.find(head.get("id")):
            return  # rustdoc lists `impl From<A> for B` under both types.
        text = Signatures(self.text.paths, self.text.dependencies, target)
        scope = "" if target == self.item(owner)["name"] else f" for {target}"
        scope = "" if block["is_synthetic"] else scope + text.generics(block["generics"])[1]
        members = [self.item(key) for key in block["items"]]
        if block["trait"] is None:
            for member in members:
                for fact in self.leaf(member, text):
                    yield f"{path}::{member['name']}", fact if fact == "const" else fact + scope
        elif text.name(block["trait"]) not in UNSTABLE_TRAITS | INCIDENTAL_TRAITS:
            types = [
                f"{it['name']} = {text.type(it['inner']['assoc_type']['type'])}"
                for it in members
                if "assoc_type" in it["inner"]
            ]
            yield path, "+" + text.path(block["trait"]) + (braced(types) if types else "") + scope
