//! Advice for commands and flags that this build lacks.

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// An optional part of the command line.
struct Part {
    /// The command. Flags of the part start with this name and a dot, as in `--peg.config`.
    name: &'static str,
    feature: &'static str,
    is_built: bool,
}

const PARTS: [Part; 7] = [
    Part { name: "confidential", feature: "peg", is_built: cfg!(feature = "peg") },
    Part { name: "cluster", feature: "cluster", is_built: cfg!(feature = "cluster") },
    Part { name: "fuzz", feature: "fuzz", is_built: cfg!(feature = "fuzz") },
    Part { name: "load", feature: "rpc", is_built: cfg!(feature = "rpc") },
    Part { name: "peg", feature: "peg", is_built: cfg!(feature = "peg") },
    Part { name: "survey", feature: "survey", is_built: cfg!(feature = "survey") },
    Part { name: "till", feature: "payments", is_built: cfg!(feature = "payments") },
];

/// Names the feature to add, if clap has refused a command or flag that a larger build has.
pub(crate) fn lacking(error: &clap::Error) -> Option<anyhow::Error> {
    lacking_among(&PARTS, error)
}

fn lacking_among(parts: &[Part], error: &clap::Error) -> Option<anyhow::Error> {
    let context = match error.kind() {
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        _ => return None,
    };
    let ContextValue::String(typed) = error.get(context)? else { return None };
    let name = match context {
        ContextKind::InvalidArg => typed.strip_prefix("--")?.split_once('.')?.0,
        _ => typed,
    };
    let Part { feature, .. } = parts.iter().find(|part| part.name == name && !part.is_built)?;
    let all = if *feature == "fuzz" { "full,fuzz" } else { "full" };
    Some(anyhow::anyhow!(
        "`{typed}` needs the feature `{feature}`, which this build lacks: install Warpline again with \
         `--features {feature}`, or with `--features {all}` for all commands"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_smaller_build_names_the_feature() {
        let parts = PARTS.map(|part| Part { is_built: part.name == "load", ..part });
        let command = clap::Command::new("warpline").subcommand(clap::Command::new("node"));
        for (line, feature) in [
            ("warpline till demo", Some("payments")),
            ("warpline help survey", Some("survey")),
            ("warpline fuzz --seconds 5", Some("fuzz")),
            ("warpline cluster --help", Some("cluster")),
            ("warpline node --peg.config=peg.toml", Some("peg")),
            ("warpline node peg", None),
            ("warpline node --load.rate 1", None),
            ("warpline tell", None),
        ] {
            let error = command.clone().try_get_matches_from(line.split(' ')).unwrap_err();
            let advice = lacking_among(&parts, &error).map(|advice| advice.to_string());
            assert_eq!(advice.as_deref().and_then(|it| it.split('`').nth(3)), feature, "{line}");
        }
    }
}
