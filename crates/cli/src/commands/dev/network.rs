//! The options of `warpline dev` that choose the family of the chain: Ethereum or the OP Stack.

use std::sync::LazyLock;

use anyhow::bail;
use clap::{Args, ValueEnum, builder::PossibleValue};
use warpline_chain::OpFork;

use super::hardfork::Hardfork;

/// anvil executes this fork's rules, whichever fork it names.
const DEFAULT_FORK: OpName = OpName::Isthmus;

#[derive(Args, Debug)]
#[group(multiple = false)]
pub(super) struct NetworkArgs {
    /// Family of the chain [default: ethereum].
    #[arg(long, short, value_enum, value_name = "NETWORK")]
    network: Option<Network>,
    /// Be an OP Stack rollup, with deposits and the L1 fee. The same as `--network optimism`.
    #[arg(long)]
    optimism: bool,
    #[arg(long, hide = true)]
    celo: bool,
    #[arg(long, hide = true)]
    tempo: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Network {
    Ethereum,
    Optimism,
    #[value(hide = true)]
    Tempo,
    #[value(hide = true)]
    Monad,
}

/// The value of `--hardfork`.
#[derive(Clone, Copy, Debug)]
pub(super) enum ForkName {
    Ethereum(Hardfork),
    Op(OpName),
}

/// The forks of the OP Stack. The hidden ones are refused.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum OpName {
    #[value(hide = true)]
    Bedrock,
    Regolith,
    Canyon,
    Ecotone,
    Fjord,
    Granite,
    Holocene,
    Isthmus,
    Jovian,
    Azul,
    Karst,
    Lagoon,
    #[value(hide = true)]
    Interop,
}

/// The rules that the options choose.
#[derive(Clone, Copy, Debug)]
pub(super) struct Forks {
    /// The EVM that `--hardfork` chooses.
    pub(super) given: Option<Hardfork>,
    /// The fork of a rollup, with its EVM.
    pub(super) rollup: Option<(OpFork, Hardfork)>,
}

impl ValueEnum for ForkName {
    fn value_variants<'a>() -> &'a [Self] {
        static ALL: LazyLock<Vec<ForkName>> = LazyLock::new(|| {
            let ethereum = Hardfork::value_variants().iter().copied().map(ForkName::Ethereum);
            ethereum.chain(OpName::value_variants().iter().copied().map(ForkName::Op)).collect()
        });
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Self::Ethereum(fork) => fork.to_possible_value(),
            Self::Op(fork) => fork.to_possible_value(),
        }
    }
}

impl OpName {
    fn rules(self) -> anyhow::Result<(OpFork, Hardfork)> {
        Ok(match self {
            Self::Bedrock => {
                bail!("--hardfork bedrock: Warpline lacks this fork. Use regolith or a later one")
            }
            Self::Regolith => (OpFork::Regolith, Hardfork::Paris),
            Self::Canyon => (OpFork::Canyon, Hardfork::Shanghai),
            Self::Ecotone => (OpFork::Ecotone, Hardfork::Cancun),
            Self::Fjord => (OpFork::Fjord, Hardfork::Cancun),
            Self::Granite => (OpFork::Granite, Hardfork::Cancun),
            Self::Holocene => (OpFork::Holocene, Hardfork::Cancun),
            Self::Isthmus => (OpFork::Isthmus, Hardfork::Prague),
            Self::Jovian => (OpFork::Jovian, Hardfork::Prague),
            Self::Azul => (OpFork::Azul, Hardfork::Osaka),
            Self::Karst => (OpFork::Karst, Hardfork::Osaka),
            Self::Lagoon => (OpFork::Lagoon, Hardfork::Osaka),
            Self::Interop => {
                bail!("--hardfork interop: Warpline lacks this fork. Use karst or an earlier one")
            }
        })
    }
}

impl NetworkArgs {
    /// The rules for `--hardfork` on this family of chains.
    pub(super) fn forks(&self, name: Option<ForkName>) -> anyhow::Result<Forks> {
        if self.celo {
            bail!(
                "--celo: Warpline lacks the rules of Celo. Remove the option for those of Ethereum"
            );
        }
        if self.network == Some(Network::Monad) {
            bail!(
                "--network monad: Warpline lacks the rules of Monad. Remove the option for those of Ethereum"
            );
        }
        if self.tempo || self.network == Some(Network::Tempo) {
            let option = if self.tempo { "--tempo" } else { "--network tempo" };
            bail!(
                "{option}: Warpline lacks the rules of Tempo. Remove the option for those of Ethereum"
            );
        }
        let is_rollup = self.optimism || self.network == Some(Network::Optimism);
        let value = name.and_then(|name| name.to_possible_value());
        let text = value.as_ref().map_or("", PossibleValue::get_name);
        Ok(match (is_rollup, name) {
            (false, None) => Forks { given: None, rollup: None },
            (false, Some(ForkName::Ethereum(fork))) => Forks { given: Some(fork), rollup: None },
            (false, Some(ForkName::Op(_))) => {
                bail!("--hardfork {text} is a fork of the OP Stack: add --optimism")
            }
            (true, None) => Forks { given: None, rollup: Some(DEFAULT_FORK.rules()?) },
            (true, Some(ForkName::Op(name))) => {
                let (fork, evm) = name.rules()?;
                Forks { given: Some(evm), rollup: Some((fork, evm)) }
            }
            (true, Some(ForkName::Ethereum(_))) => bail!(
                "--hardfork {text} is a fork of Ethereum. A rollup needs one of the OP Stack, such as isthmus"
            ),
        })
    }
}
