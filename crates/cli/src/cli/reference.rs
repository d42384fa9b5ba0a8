//! Tests that keep `docs/commands.md` current, and that fail if a command or a flag disappears.

use std::{fs, iter};

use clap::{Arg, Command, CommandFactory as _};
use warpline_testkit::Interface;

use super::Cli;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/commands.md");
const INTRODUCTION: &str = "# Commands

This page lists the commands of a build with `--features full`, and the options of the everyday ones.
`warpline COMMAND --help` has the options of every command. `dev/update-interface` generates the page from the program.
";
/// The page lists the options of these commands. It leaves those of the others to `--help`.
const EVERYDAY: &[&str] = &[
    "warpline replay",
    "warpline report",
    "warpline profile",
    "warpline node",
    "warpline dev",
    "warpline load",
    "warpline peg operate",
    "warpline till init",
    "warpline till gate",
];

/// The program and all its commands, each with its whole name. Parents come first.
fn commands(is_wanted: fn(&Command) -> bool) -> Vec<(String, Command)> {
    let mut program = Cli::command().disable_help_subcommand(true);
    program.build();
    let (mut found, mut waiting) = (Vec::new(), vec![("warpline".to_owned(), program)]);
    while let Some((name, command)) = waiting.pop() {
        let children: Vec<_> = command.get_subcommands().filter(|it| is_wanted(it)).collect();
        for child in children.into_iter().rev() {
            waiting.push((format!("{name} {}", child.get_name()), child.clone()));
        }
        found.push((name, command));
    }
    found
}

/// All spellings of an argument. A positional argument has its position instead.
fn spellings(arg: &Arg) -> Vec<String> {
    let long = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
    let short = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
    let flags = long.map(|name| format!("--{name}")).chain(short.map(|name| format!("-{name}")));
    flags.chain(arg.get_index().map(|position| format!("#{position}"))).collect()
}

fn is_repeatable(arg: &Arg) -> bool {
    matches!(arg.get_action(), clap::ArgAction::Append | clap::ArgAction::Count)
}

/// The ways to give an argument. Each is a suffix for its spellings.
fn forms(arg: &Arg) -> Vec<String> {
    let count = arg.get_num_args().unwrap_or_default();
    let forms = [
        (count.min_values() == 0, ""),
        (count.takes_values(), "="),
        (is_repeatable(arg), "..."),
        (arg.get_value_delimiter() == Some(','), "=,"),
    ];
    forms.iter().filter(|(applies, _)| *applies).map(|(_, form)| (*form).to_owned()).collect()
}

#[test]
fn the_command_line_keeps_its_interface() {
    let mut interface = Interface::default();
    for (name, command) in commands(|_| true) {
        for child in command.get_subcommands() {
            let names = iter::once(child.get_name()).chain(child.get_all_aliases());
            interface.add(&format!("{name} COMMAND"), names);
        }
        // `--sabotage` exists only if another crate of the build enables the feature `testing`.
        for arg in command.get_arguments().filter(|arg| arg.get_id() != "sabotage") {
            interface.add(&name, arg.get_env().map(|name| format!("${}", name.display())));
            for spelling in spellings(arg) {
                interface.add(&name, forms(arg).iter().map(|form| format!("{spelling}{form}")));
                for value in arg.get_possible_values() {
                    interface.add(&format!("{name} {spelling}"), value.get_name_and_aliases());
                }
            }
        }
        // The whole set is one name, so that another required argument counts as a removal.
        let required = command.get_arguments().filter(|arg| arg.is_required_set());
        let mut required: Vec<_> = required.map(|arg| spellings(arg).remove(0)).collect();
        required.sort();
        interface.add(&name, [format!("required({})", required.join(","))]);
    }
    interface.check("commands");
}

/// The name of an argument in the reference, and its description.
fn row(arg: &Arg) -> (String, String) {
    let short = arg.get_short().filter(|_| arg.get_long().is_some());
    let short = short.map(|short| format!("-{short}, ")).unwrap_or_default();
    let mut text = vec![format!("{}.", arg.get_help().cloned().unwrap_or_default())];
    let mut list = |title: &str, items: Vec<String>| {
        if !items.is_empty() {
            text.push(format!("{title}: `{}`.", items.join("`, `")));
        }
    };
    let values = arg.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
    list("Values", values.map(|value| value.get_name().to_owned()).collect());
    if arg.get_action().takes_values() && !arg.is_hide_default_value_set() {
        let defaults = arg.get_default_values().iter().filter(|value| !value.is_empty());
        list("Default", defaults.map(|value| value.display().to_string()).collect());
    }
    let aliases = arg.get_all_aliases().unwrap_or_default();
    list("Also", aliases.iter().map(|alias| format!("--{alias}")).collect());
    list("Environment", arg.get_env().iter().map(|name| name.display().to_string()).collect());
    if arg.is_required_set() {
        text.push("Required.".to_owned());
    }
    (format!("`{short}{arg}`"), text.join(" "))
}

/// The name of a command without a section, and the first sentence of its description.
fn purpose(command: &Command) -> (String, String) {
    let about = command.get_about().cloned().unwrap_or_default().to_string();
    let first = about.split(". ").next().unwrap_or_default();
    (format!("`{}`", command.get_name()), format!("{first}."))
}

/// Everyday commands and parents have sections. Any other command is a line in its parent's section.
fn has_section(name: &str, command: &Command) -> bool {
    EVERYDAY.contains(&name) || command.get_subcommands().any(|it| !it.is_hide_set())
}

/// The reference. An option that several commands share is described once.
fn page() -> String {
    let mut lines = vec![INTRODUCTION.to_owned()];
    let mut described: Vec<(String, Vec<(String, String)>)> = Vec::new();
    for (name, command) in commands(|command| !command.is_hide_set()) {
        if !has_section(&name, &command) {
            continue;
        }
        lines.push(format!("## {name}\n\n{}.\n", command.get_about().cloned().unwrap_or_default()));
        let shown = command.get_arguments().filter(|it| !it.is_hide_set() && it.get_id() != "help");
        let mut own: Vec<_> = shown.map(row).collect();
        let mut shared = Vec::new();
        for (other, rows) in &described {
            let is_shared =
                |row: &mut (String, String)| row.0.starts_with("`-") && rows.contains(row);
            let names: Vec<_> = own.extract_if(.., is_shared).map(|(name, _)| name).collect();
            if !names.is_empty() {
                let link = format!("as in [`{other}`](#{})", other.replace(' ', "-"));
                shared.push((names.join(", "), link));
            }
        }
        let rare: Vec<_> = command
            .get_subcommands()
            .filter(|it| {
                !it.is_hide_set() && !has_section(&format!("{name} {}", it.get_name()), it)
            })
            .map(purpose)
            .collect();
        let rows = own.iter().chain(&shared).chain(&rare);
        lines.extend(rows.map(|(name, text)| format!("- {name}: {text}")));
        if !own.is_empty() || !shared.is_empty() || !rare.is_empty() {
            lines.push(String::new());
        }
        described.push((name, own));
    }
    lines.join("\n")
}

#[test]
fn the_manual_describes_the_program_and_its_interface() {
    let expected = page();
    if Interface::is_updating() {
        fs::write(PAGE, &expected).unwrap();
    }
    let found = fs::read_to_string(PAGE).unwrap();
    let first = found.lines().zip(expected.lines()).find(|(found, expected)| found != expected);
    assert!(
        found == expected,
        "docs/commands.md is outdated: run dev/update-interface\n{first:#?}"
    );
}

#[test]
fn the_everyday_commands_exist() {
    let found = commands(|command| !command.is_hide_set());
    for everyday in EVERYDAY {
        assert!(found.iter().any(|(name, _)| name == everyday), "{everyday} is no command");
    }
}

/// clap checks this only in builds for debugging.
#[test]
fn no_command_has_two_options_with_one_name() {
    for (name, command) in commands(|_| true) {
        let mut ids: Vec<_> = command.get_arguments().map(|it| it.get_id().as_str()).collect();
        ids.sort_unstable();
        assert_eq!(ids.windows(2).find(|pair| pair[0] == pair[1]), None, "{name}");
    }
}
