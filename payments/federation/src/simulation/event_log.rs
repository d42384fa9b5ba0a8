//! Counts the events of a run, and keeps them as text for a replay.

use std::{
    collections::BTreeMap,
    fmt::{Arguments, Debug},
};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct EventLog {
    pub(super) counts: BTreeMap<String, u64>,
    /// `None` if nobody reads the text.
    pub(super) lines: Option<Vec<String>>,
}

impl EventLog {
    pub(super) fn note(&mut self, line: Arguments<'_>) {
        if let Some(lines) = &mut self.lines {
            lines.push(line.to_string());
        }
    }

    pub(super) fn add(&mut self, name: &str, count: u64) {
        *self.counts.entry(name.to_owned()).or_default() += count;
    }

    /// Counts an event at a machine under the names of its enum variants, such as `node Credits Wrong`.
    pub(super) fn count(&mut self, group: &str, machine: usize, event: &dyn Debug) {
        let text = format!("{event:?}");
        let end = text.find(|it: char| !it.is_alphabetic() && it != '(').unwrap_or(text.len());
        let is_variant = |it: &&str| !["", "Some", "None", "NumHash", "Anchor"].contains(it);
        let variants: Vec<_> = text[..end].split('(').take_while(is_variant).take(2).collect();
        self.add(&format!("{group} {}", variants.join(" ")), 1);
        self.note(format_args!("  {group} at {machine}: {text}"));
    }
}
