//! The precompiles of each fork. A rollup limits their inputs, so that L1 can repeat each call in a fault proof.

use std::sync::OnceLock;

use revm::precompile::{
    Precompile, PrecompileHalt, PrecompileOutput, Precompiles,
    bls12_381::{g1_msm, g2_msm, pairing},
    bn254, secp256r1,
};
use warpline_chain::OpFork;
use warpline_engine::DeferringEvmFactory;

/// A precompile that fails for an input of more than `$limit` bytes.
macro_rules! limited {
    ($precompile:expr, $limit:expr) => {
        Precompile::new(
            $precompile.id().clone(),
            *$precompile.address(),
            |input, gas, reservoir| {
                if input.len() > $limit {
                    let halt =
                        PrecompileHalt::Other("the input exceeds the limit of the OP Stack".into());
                    return Ok(PrecompileOutput::halt(halt, reservoir));
                }
                $precompile.execute(input, gas, reservoir)
            },
        )
    };
}

/// A factory with the precompiles of `$base`, and these others.
macro_rules! factory {
    ($base:expr, $others:expr) => {
        DeferringEvmFactory::with_precompiles(|_| {
            static ALL: OnceLock<Precompiles> = OnceLock::new();
            ALL.get_or_init(|| {
                let mut all = $base.clone();
                all.extend($others);
                all
            })
        })
    };
}

/// The factory of Ethereum's EVM with the precompiles of `fork`.
pub fn factory_of(fork: OpFork) -> DeferringEvmFactory {
    match fork {
        OpFork::Regolith | OpFork::Canyon | OpFork::Ecotone => DeferringEvmFactory::default(),
        OpFork::Fjord => factory!(Precompiles::cancun(), [secp256r1::P256VERIFY]),
        OpFork::Granite | OpFork::Holocene => factory!(Precompiles::cancun(), granite()),
        OpFork::Isthmus => factory!(Precompiles::prague(), granite().into_iter().chain(isthmus())),
        OpFork::Jovian => factory!(Precompiles::prague(), granite().into_iter().chain(jovian())),
        OpFork::Azul => factory!(Precompiles::osaka(), jovian()),
        OpFork::Karst => factory!(Precompiles::osaka(), jovian().into_iter().chain([karst()])),
        _ => factory!(Precompiles::osaka(), lagoon()),
    }
}

fn granite() -> [Precompile; 2] {
    [secp256r1::P256VERIFY, limited!(bn254::pair::ISTANBUL, 112_687)]
}

fn isthmus() -> [Precompile; 3] {
    [
        limited!(g1_msm::PRECOMPILE, 513_760),
        limited!(g2_msm::PRECOMPILE, 488_448),
        limited!(pairing::PRECOMPILE, 235_008),
    ]
}

fn jovian() -> [Precompile; 4] {
    [
        limited!(bn254::pair::ISTANBUL, 81_984),
        limited!(g1_msm::PRECOMPILE, 288_960),
        limited!(g2_msm::PRECOMPILE, 278_784),
        limited!(pairing::PRECOMPILE, 156_672),
    ]
}

fn karst() -> Precompile {
    limited!(bn254::pair::ISTANBUL, 57_600)
}

fn lagoon() -> [Precompile; 4] {
    [
        karst(),
        limited!(g1_msm::PRECOMPILE, 130_720),
        limited!(g2_msm::PRECOMPILE, 130_752),
        limited!(pairing::PRECOMPILE, 130_560),
    ]
}
