//! The first page of the help. It lists the commands in the README's groups, which clap cannot do by itself.

use clap::Command;

/// Each heading with its commands. A build lists only those that its features give it.
const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Profile contracts and blocks",
        &["profile", "replay", "report", "analyze", "trace", "survey", "fetch", "convert"],
    ),
    (
        "Run a node",
        &["dev", "genesis", "node", "cluster", "init", "import", "export", "db", "load"],
    ),
    ("Take payments", &["till", "peg", "confidential"]),
    ("Other commands", &["bench", "conformance", "fuzz", "audit", "completions"]),
];

const EXAMPLES: &str = "Examples:
  warpline replay     execute ten real blocks that come with the program
  warpline profile    find the conflicts in the Foundry or Hardhat project of this folder
  warpline dev        run a development node in place of anvil
  warpline till demo  open a shop on a simulated bitcoin network (needs the feature `payments`)

`warpline help COMMAND` explains a command.";

/// Gives `program` a help that has one section for each of [`GROUPS`].
pub(super) fn grouped(program: Command) -> Command {
    let heading_style = program.get_styles().get_header();
    let heading = |text: &str| format!("{heading_style}{text}:{heading_style:#}");
    let mut sections = vec!["{about-with-newline}\n{usage-heading} {usage}".to_owned()];
    for (title, names) in GROUPS {
        let commands = names.iter().filter_map(|name| {
            Some(Command::new(*name).about(program.find_subcommand(name)?.get_about()?.clone()))
        });
        // clap aligns and wraps the list as the help of a program with only these commands.
        let mut group = Command::new("")
            .subcommands(commands)
            .disable_help_subcommand(true)
            .max_term_width(100)
            .help_template("{subcommands}");
        if group.has_subcommands() {
            sections.push(format!(
                "{}\n{}",
                heading(title),
                group.render_help().ansi().to_string().trim_end()
            ));
        }
    }
    sections.push(format!("{}\n{{options}}{{after-help}}", heading("Options")));
    program.help_template(sections.join("\n\n")).after_help(EXAMPLES)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn the_help_lists_each_command_once() {
        let program = crate::cli::Cli::command();
        let help = super::grouped(program.clone()).render_help().to_string();
        for command in program.get_subcommands() {
            let count = help.matches(&format!("\n  {} ", command.get_name())).count();
            assert_eq!(count, usize::from(!command.is_hide_set()), "{command}: {help}");
        }
    }
}
