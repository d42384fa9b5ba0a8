"""Runs rustdoc on two versions of a small crate, and checks which changes count as breaks."""

import subprocess
import tempfile
import unittest
from pathlib import Path

import recipes
from compare import compare, lines, read
from listing import Crate

TYPE = "pub struct A(u8); impl A { pub fn get(&self) -> u8 { self.0 } }"
USER = "pub fn f(_: A) {}"
RENAMED = (TYPE + USER).replace("A", "B")
BREAKING = {
    "removed_function": ("pub fn f() {}", "fn f() {}"),
    "removed_method": (TYPE, "pub struct A(u8);"),
    "removed_export": ("pub use std::fs::File;", ""),
    "removed_derive": ("#[derive(Clone)] pub struct A;", "pub struct A;"),
    "removed_const": ("pub const fn f() {}", "pub fn f() {}"),
    "removed_send": ("pub struct A(u8);", "pub struct A(*const u8);"),
    "other_parameter": ("pub fn f(_: Vec<u8>) {}", "pub fn f(_: Vec<u16>) {}"),
    "other_result": (TYPE, TYPE.replace("u8", "u16")),
    "other_receiver": (TYPE, TYPE.replace("&self", "&mut self")),
    "other_error": ("pub fn f(_: std::io::Error) {}", "pub fn f(_: std::fmt::Error) {}"),
    "other_field": ("pub struct A(pub u8, u8);", "pub struct A(pub u16, u8);"),
    "other_name": (TYPE + USER, RENAMED),
    "other_alias": (TYPE, "pub struct B(u8); pub type A = B;"),
    "new_bound": ("pub fn f<T>(_: T) {}", "pub fn f<T: Send>(_: T) {}"),
    "new_field": ("pub struct A { pub a: u8 }", "pub struct A { pub a: u8, pub b: u8 }"),
    "new_private_field": ("pub struct A { pub a: u8 }", "pub struct A { pub a: u8, b: u8 }"),
    "new_variant": ("pub enum A { B }", "pub enum A { B, C }"),
    "new_variant_field": ("pub enum A { B(u8) }", "pub enum A { B(u8, u8) }"),
    "new_non_exhaustive": ("pub enum A { B }", "#[non_exhaustive] pub enum A { B }"),
    "new_required_item": ("pub trait A {}", "pub trait A { fn f(&self); }"),
    "hidden_type": (TYPE, "#[doc(hidden)]" + TYPE),
    "hidden_method": (TYPE, TYPE.replace("pub fn", "#[doc(hidden)] pub fn")),
    "hidden_new_variant": ("pub enum A { B }", "pub enum A { B, #[doc(hidden)] C }"),
    "new_supertrait": ("pub trait A {}", "pub trait A: Send {}"),
}
COMPATIBLE = {
    "moved": (TYPE + USER, f"mod inner {{ {TYPE} }} pub use inner::A; {USER}"),
    "moved_by_glob": (TYPE, f"mod inner {{ {TYPE} }} pub use inner::*;"),
    "moved_to_a_crate": (TYPE + USER, f"pub use warpline_other::A; {USER}"),
    "renamed_by_type": (TYPE + USER, RENAMED + "pub type A = B;"),
    "renamed_by_use": (TYPE + USER, RENAMED + "pub use self::B as A;"),
    "renamed_parameter": ("pub fn f(a: u8) {}", "#[deprecated] pub const fn f(b: u8) {}"),
    "moved_bound": ("pub fn f<T: Send>(_: T) {}", "pub fn f<T>(_: T) where T: Send {}"),
    "new_derive": (TYPE, "#[derive(Clone)]" + TYPE),
    "open_struct": ("pub struct A { a: u8 }", "pub struct A { a: u8, pub b: u8 }"),
    "open_enum": ("#[non_exhaustive] pub enum A { B }", "#[non_exhaustive] pub enum A { B, C }"),
    "renamed_closed": ("pub enum C { X }", "pub enum D { X } pub type C = D;"),
    "changed_hidden": ("#[doc(hidden)] pub enum A { B }", "#[doc(hidden)] pub enum A { C }"),
    "provided_item": ("pub trait A {}", "pub trait A { fn f(&self) {} }"),
}
WRAPPER = Path(__file__).with_name("rustdoc").resolve()
RUSTDOC = [str(WRAPPER), "-Zunstable-options", "--output-format=json"]


class Changes(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        for tool in (["rustc", "--emit=metadata"], RUSTDOC):
            self.build(tool, "warpline_other", f"mod inner {{ {TYPE} }} pub use inner::A;")

    def build(self, tool: list[str], name: str, source: str, file: str = "lib.rs") -> None:
        options = ["--edition=2024", "--crate-type=lib", "--out-dir=.", "-Awarnings", "-L."]
        (self.folder / file).write_text(source)
        command = [*tool, file, *options, "--crate-name", name]
        subprocess.run(command, cwd=self.folder, check=True, timeout=300)

    def crates(self) -> dict[str, Crate]:
        return read(self.folder.glob("*.json"))

    def release(self) -> None:
        """Records the first version with its closed types, which an update would refuse."""
        self.check(0, update=False)
        for name, crate in self.crates().items():
            (self.folder / f"{name}.txt").write_text("\n".join(lines(crate.facts())))

    def update(self, source: str, *options: str) -> list[str]:
        self.build([*RUSTDOC, *options], "warpline_cases", source)
        return compare(self.crates(), self.folder, update=True)

    def use_header(self, name: str, version: str) -> list[str]:
        """Updates the lists with a function that takes the type `Header` of a dependency."""
        package = self.folder / f"{name}-{version}"
        package.mkdir()
        rustc = ["rustc", "--emit=metadata,dep-info"]
        self.build(rustc, name, "pub struct Header;", str(package / "lib.rs"))
        library = self.folder / f"lib{name}.rmeta"
        return self.update(f"pub fn f(_: {name}::Header) {{}}", f"--extern={name}={library}")

    def release_dependency(self, name: str, version: str) -> None:
        (self.folder / "warpline_cases.txt").write_text(f"extern {name}: {version}\n")

    def check(self, version: int, *, update: bool) -> list[str]:
        cases = (BREAKING | COMPATIBLE).items()
        source = "".join(f"pub mod {name} {{ {versions[version]} }}" for name, versions in cases)
        self.build([*RUSTDOC, "--extern=warpline_other"], "warpline_cases", source)
        return compare(self.crates(), self.folder, update=update)

    def test_only_breaking_changes_fail_after_an_update(self) -> None:
        self.release()
        self.assertEqual(self.check(0, update=False), [])
        for update in (True, False):
            problems = self.check(1, update=update)
            self.assertEqual({line.split("::")[1] for line in problems}, set(BREAKING), problems)

    def test_an_unrecorded_item_fails(self) -> None:
        self.assertIn("added warpline_other::A::get: fn(&self) -> u8", self.check(0, update=False))

    def test_a_removed_crate_fails(self) -> None:
        self.release()
        problems = compare({}, self.folder, update=True)
        self.assertIn("broken warpline_other::A::get: fn(&self) -> u8", problems)

    def test_a_new_type_must_be_able_to_grow(self) -> None:
        types = ["pub enum E { V }", "pub struct S { pub a: u8 }", "pub struct T(pub u8);"]
        listing = self.folder / "warpline_cases.txt"
        expected = [f"closed warpline_cases::{name}" for name in "EST"]
        self.assertEqual(self.update("".join(types)), expected)
        self.assertEqual(self.update("".join(f"#[doc(hidden)] {it}" for it in types)), [])
        self.assertFalse(listing.exists())
        self.assertEqual(self.update("".join(f"#[non_exhaustive] {it}" for it in types)), [])
        self.assertIn("E: V | enum", listing.read_text())

    def test_types_of_related_dependencies_differ(self) -> None:
        self.release_dependency("alloy_consensus", "1")
        self.assertEqual(self.use_header("alloy_consensus", "1.0.0"), [])
        problems = self.use_header("alloy_rlp", "1.0.0")
        self.assertIn("broken warpline_cases::f: fn(alloy_consensus::Header)", problems)

    def test_only_an_incompatible_version_of_a_public_dependency_fails(self) -> None:
        self.release_dependency("alloy_rlp", "0.3")
        self.assertEqual(self.use_header("alloy_rlp", "0.3.1"), [])
        self.assertEqual(self.use_header("alloy_rlp", "0.3.12"), [])
        problems = self.use_header("alloy_rlp", "0.4.0")
        dependency = "warpline_cases::extern alloy_rlp"
        self.assertEqual(problems, [f"broken {dependency}: 0.3", f"exposed {dependency}: 0.4"])

    def test_an_update_does_not_make_a_further_dependency_public(self) -> None:
        self.assertEqual(self.use_header("redb", "5.0.0"), ["exposed warpline_cases::extern redb: 5"])
        self.assertFalse((self.folder / "warpline_cases.txt").exists())

    def test_a_recipe_cannot_extend_a_frozen_or_missing_type(self) -> None:
        self.update("pub enum A { V } #[non_exhaustive] pub enum B { V } enum C { V }")
        page = self.folder / "page.md"
        page.write_text(" ".join(f"[`{name}`](lib.rs)" for name in "ABCD"))
        self.assertEqual(
            list(recipes.check(page, self.crates().values())),
            ["recipe A: the type in lib.rs is frozen", "recipe D: lib.rs does not define it"],
        )
