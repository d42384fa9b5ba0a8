//! Finds the source lines of instructions. The format is "Source Mappings" in Solidity's manual.

use std::{collections::BTreeMap, sync::Arc};

use warpline_analysis::layout::printable;
use warpline_savings::SourceLine;

use super::code::instructions;

/// A source file.
#[derive(Debug)]
pub(super) struct Source {
    path: String,
    text: String,
}

/// The source map of a contract, with the files of its build by their ids.
#[derive(Clone, Debug)]
pub(super) struct SourceMap {
    entries: String,
    sources: Arc<BTreeMap<u32, Source>>,
}

impl Source {
    pub(super) fn new(path: &str, text: String) -> Self {
        // Hardhat 3 puts this prefix before the project's own files.
        Self {
            path: path.strip_prefix("project/").unwrap_or(path).replace(char::is_control, ""),
            text,
        }
    }

    fn line_at(&self, offset: usize) -> Option<SourceLine> {
        let index = self.text.get(..offset)?.matches('\n').count();
        let text = printable(self.text.lines().nth(index)?.replace('\t', " ").trim());
        Some(SourceLine { file: self.path.clone(), line: index + 1, text })
    }
}

impl SourceMap {
    pub(super) fn new(entries: &str, sources: Arc<BTreeMap<u32, Source>>) -> Self {
        Self { entries: entries.to_owned(), sources }
    }

    /// The line of the instruction at `pc`, followed by those of the internal calls that lead there. `jumps` are the
    /// offsets of all earlier `JUMP`s of the call frame. Code that the compiler has generated has no line.
    pub(super) fn stack(&self, code: &[u8], jumps: &[u32], pc: u32) -> Vec<SourceLine> {
        // An empty field repeats that of the entry before.
        let mut fields = [""; 4];
        let entries = self.entries.split(';').map(|entry| {
            let given = fields.iter_mut().zip(entry.split(':'));
            given.filter(|(_, it)| !it.is_empty()).for_each(|(field, it)| *field = it);
            fields
        });
        let entries: BTreeMap<_, _> = instructions(code).map(|it| it.start).zip(entries).collect();
        let mut stack = Vec::new();
        for entry in jumps.iter().filter_map(|pc| entries.get(&(*pc as usize))) {
            match entry[3] {
                "i" => stack.push(entry),
                "o" => _ = stack.pop(),
                _ => {}
            }
        }
        stack.extend(entries.get(&(pc as usize)));
        let line = |[start, _, file, _]: &[&str; 4]| {
            self.sources.get(&file.parse().ok()?)?.line_at(start.parse().ok()?)
        };
        // With `viaIR`, generated code has the position of its whole contract.
        stack
            .into_iter()
            .rev()
            .filter_map(line)
            .filter(|it| !it.text.starts_with("contract "))
            .collect()
    }
}
