//! The table `[limits]` of `peg.toml`: the largest deposit and the largest
//! [treasury](warpline_peg::Treasury). They are the signers' policy and no rule of the chain, so
//! they can change.

use bitcoin::Amount;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use warpline_peg::Limits;

use super::{Description, DescriptionError, require};

/// In satoshis. An absent value has its default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Caps {
    #[serde(default, deserialize_with = "satoshis")]
    max_peg_in: Option<u64>,
    #[serde(default, deserialize_with = "satoshis")]
    max_treasury: Option<u64>,
}

fn satoshis<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    Option::deserialize(from).map_err(|_| {
        D::Error::custom("expected whole satoshis, such as 100_000_000 for one bitcoin")
    })
}

impl Caps {
    fn limits(self) -> Limits {
        let usual = Limits::default();
        Limits {
            max_peg_in: self.max_peg_in.map_or(usual.max_peg_in, Amount::from_sat),
            max_treasury: self.max_treasury.map_or(usual.max_treasury, Amount::from_sat),
            ..usual
        }
    }

    pub(super) fn check(self) -> Result<(), DescriptionError> {
        let Limits { min_peg_in, max_peg_in, max_treasury, .. } = self.limits();
        require(
            max_treasury <= Amount::MAX_MONEY,
            "limits.max_treasury",
            "is in satoshis, and must be at most 21 million bitcoin",
        )?;
        require(
            (min_peg_in..=max_treasury).contains(&max_peg_in),
            "limits.max_peg_in",
            "must be between 20,000 satoshis and `max_treasury`. Its default is 100,000,000, and that of \
             `max_treasury` is 1,000,000,000",
        )
    }
}

impl Description {
    /// The limits with which the operators sign.
    pub fn limits(&self) -> Limits {
        self.caps.unwrap_or_default().limits()
    }
}

#[cfg(test)]
mod tests {
    use warpline_peg::Version;

    use super::*;
    use crate::description::tests::config;

    #[test]
    fn the_file_sets_the_limits_and_keeps_its_id() {
        let plain = Description::new(config(), Version::V2);
        assert_eq!(plain.limits(), Limits::default());
        let text = |table: &str| format!("{}[limits]\n{table}", plain.to_toml());
        for (table, expected) in [
            ("max_treasury = 5_000_000_000", Ok((100_000_000, 5_000_000_000))),
            ("max_peg_in = 20_000\nmax_treasury = 900_000", Ok((20_000, 900_000))),
            ("max_treasury = 900_000", Err("limits.max_peg_in")),
            ("max_peg_in = 2", Err("limits.max_peg_in")),
            ("max_treasury = 9_000_000_000_000_000", Err("limits.max_treasury")),
            ("max_peg_in = 0.01", Err("whole satoshis")),
            ("outflow_percent = 50", Err("unknown field")),
        ] {
            match (toml::from_str::<Description>(&text(table)), expected) {
                (Ok(found), Ok(expected)) => {
                    let Limits { max_peg_in, max_treasury, .. } = found.limits();
                    assert_eq!((max_peg_in.to_sat(), max_treasury.to_sat()), expected);
                    assert_eq!(found.id(), plain.id());
                    assert_eq!(toml::from_str(&found.to_toml()), Ok(found));
                }
                (found, expected) => {
                    assert!(found.unwrap_err().to_string().contains(expected.unwrap_err()));
                }
            }
        }
    }
}
