//! The printed description of a contract: the accesses and conflicts of each function.

use std::io;

use warpline_analysis::bytecode::{Call, CallInput, Entry, Function, Opener, Relation, Segment};
use warpline_terminal::{FAINT, GOOD, Printer, STRONG, Styled, counted};

use super::Subject;

/// Maximum number of segments to print. The others become one line.
const MAX_SEGMENTS: usize = 12;
/// Maximum number of names in a list. The others are only counted.
const MAX_NAMES: usize = 6;

/// Prints the description.
pub(super) fn print(printer: &Printer, subject: &Subject) -> io::Result<()> {
    let contract = &subject.contract;
    let selectors = contract.functions.iter().filter(|it| matches!(it.entry, Entry::Selector(_)));
    let known = contract.functions.iter().filter(|function| function.is_known()).count();
    printer.line(format_args!(
        "{}: {}, {}; the storage accesses of {known} of {} entry points are fully known",
        Styled(STRONG, &subject.source),
        counted(contract.code_size, "byte"),
        counted(selectors.count(), "function"),
        contract.functions.len(),
    ))?;
    if let Some(proxy) = &contract.proxy {
        printer.line(format_args!("a proxy: {}", proxy.describe()))?;
    }
    for function in &contract.functions {
        if matches!(function.entry, Entry::Selector(_)) || function.does_anything() {
            print_function(printer, subject, function)?;
        }
    }
    Ok(())
}

fn print_function(printer: &Printer, subject: &Subject, function: &Function) -> io::Result<()> {
    let (contract, names) = (&subject.contract, &subject.names);
    let selector = match function.entry {
        Entry::Selector(selector) => alloy_primitives::hex::encode_prefixed(selector),
        _ => String::new(),
    };
    printer.line("")?;
    printer.line(format_args!(
        "{}  {}",
        Styled(STRONG, names.heading(function)),
        Styled(FAINT, if names.heading(function).starts_with(&selector) { "" } else { &selector }),
    ))?;
    for note in unknowns(function) {
        printer.line(format_args!("  unknown: {note}"))?;
    }
    let touches = contract.touches(function);
    for touch in &touches {
        let rarely = if touch.always { "" } else { "on some paths " };
        printer.line(format_args!("  {rarely}{}", subject.words().touch(function, touch)))?;
    }
    for slot in contract.guards(function) {
        let slot = subject.words().slot(function, &slot);
        printer.line(format_args!("  locks and unlocks {slot}, which causes no conflict"))?;
    }
    if let Some(line) = constants(subject, function) {
        printer.line(format_args!("  {}", Styled(FAINT, line)))?;
    }
    // Different paths can lead to the same description.
    let mut calls = Vec::new();
    for call in &function.calls {
        let text = describe_call(subject, function, call);
        if !calls.contains(&text) {
            printer.line(format_args!("  {text}"))?;
            calls.push(text);
        }
    }
    if function.creates {
        printer.line("  creates contracts")?;
    }
    if function.self_destructs {
        printer.line("  may destroy the contract")?;
    }
    print_relations(printer, subject, function)?;
    print_segments(printer, subject, function)
}

/// Explains what the analysis does not know about a function.
pub(super) fn unknowns(function: &Function) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(incomplete) = function.incomplete {
        notes.push(format!("further accesses, because {}", incomplete.describe()));
        return notes;
    }
    if function.has_unknown_writes() {
        notes.push("some of the written slots".to_owned());
    }
    if function.has_unknown_reads() {
        notes.push("some of the read slots".to_owned());
    }
    if function.delegates() {
        notes.push("the accesses of the code that it runs by DELEGATECALL".to_owned());
    }
    notes
}

/// The slots that the function reads and no function writes.
fn constants(subject: &Subject, function: &Function) -> Option<String> {
    let slots = subject.contract.constants(function);
    let names: Vec<_> = slots.iter().map(|slot| subject.words().slot(function, slot)).collect();
    (!names.is_empty()).then(|| format!("reads {}, which no function writes", listed(&names)))
}

fn listed(names: &[String]) -> String {
    let shown = names.len().min(MAX_NAMES);
    let rest = names.len() - shown;
    let text = names[..shown].join(", ");
    if rest == 0 { text } else { format!("{text} and {rest} more") }
}

fn describe_call(subject: &Subject, function: &Function, call: &Call) -> String {
    let target = subject.words().template(function, &call.target);
    let selector = |selector: &Option<[u8; 4]>| {
        selector.map_or_else(|| "?".to_owned(), |it| subject.names.entry(Entry::Selector(it)))
    };
    let input = match &call.input {
        CallInput::Forwarded => "with its own call data".to_owned(),
        CallInput::Unknown { selector: it } => format!("{}, with ?", selector(it)),
        CallInput::Words { length: 0, .. } => "without data".to_owned(),
        CallInput::Words { selector: it, words, .. } => {
            let words: Vec<_> =
                words.iter().map(|word| subject.words().template(function, word)).collect();
            format!(
                "{}, with {}",
                selector(it),
                if words.is_empty() { "nothing".to_owned() } else { words.join(", ") }
            )
        }
    };
    let rarely = if call.always { "" } else { "on some paths " };
    let pays = match call.value.as_constant() {
        Some(value) if value.is_zero() => String::new(),
        _ => format!(", paying {}", subject.words().template(function, &call.value)),
    };
    format!("{rarely}{}s {target}: {input}{pays}", call.kind.name())
}

fn print_relations(printer: &Printer, subject: &Subject, function: &Function) -> io::Result<()> {
    for (relation, text) in [
        (Relation::Always, "conflicts with"),
        (Relation::Depends, "conflicts, if the keys are equal, with"),
        (Relation::Unknown, "may conflict with"),
    ] {
        let others = subject.contract.functions.iter().filter(|other| {
            is_named(other) && subject.contract.relation(function, other) == relation
        });
        let others: Vec<_> = others.map(|other| subject.names.entry(other.entry)).collect();
        if !others.is_empty() {
            printer.line(format_args!("  {text} {}", listed(&others)))?;
        }
    }
    if subject
        .contract
        .functions
        .iter()
        .all(|other| subject.contract.relation(function, other) == Relation::Never)
    {
        printer.line(format_args!("  {}", Styled(GOOD, "never conflicts")))?;
    }
    Ok(())
}

fn is_named(function: &Function) -> bool {
    matches!(function.entry, Entry::Selector(_)) || function.does_anything()
}

fn print_segments(printer: &Printer, subject: &Subject, function: &Function) -> io::Result<()> {
    let (met, own): (Vec<_>, Vec<_>) =
        function.segments.iter().partition(|segment| matches!(segment.opener, Opener::Join(_)));
    if own.len() < 2 {
        return Ok(());
    }
    printer.line(format_args!("  {} segments", function.segments.len()))?;
    for segment in own.iter().take(MAX_SEGMENTS) {
        let opener = describe_opener(subject, function, segment);
        printer.line(Styled(FAINT, format!("    {:>6} gas  {opener}", segment.gas)))?;
    }
    let rest: Vec<_> = own.iter().skip(MAX_SEGMENTS).chain(&met).collect();
    if !rest.is_empty() {
        let gas: u64 = rest.iter().map(|segment| segment.gas).sum();
        let text = format!("    {gas:>6} gas  in {} more segments", rest.len());
        printer.line(Styled(FAINT, text))?;
    }
    Ok(())
}

/// Explains where a segment starts.
pub(super) fn describe_opener(subject: &Subject, function: &Function, segment: &Segment) -> String {
    match segment.opener {
        Opener::Entry => "from the start".to_owned(),
        Opener::Access(pc) => {
            let access = function.accesses.iter().find(|access| access.pc == pc);
            let what = access
                .map_or("the access", |it| if it.is_write() { "the write" } else { "the read" });
            let slot = access
                .map(|access| subject.words().slot(function, &access.slot))
                .unwrap_or_default();
            format!("from {what} of {slot} at {pc:#x}")
        }
        Opener::Call(pc) => format!("from the call at {pc:#x}"),
        Opener::Join(pc) => format!("from where paths meet at {pc:#x}"),
    }
}
