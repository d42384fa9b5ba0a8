//! Public OP Stack rollups. The times are those of the superchain registry, and of Base's specification.

use std::num::NonZeroU32;

use super::{
    OpFork::{
        self, Azul, Canyon, Ecotone, Fjord, Granite, Holocene, Isthmus, Jovian, Karst, Lagoon,
    },
    OpSchedule,
};

/// A chain's id, its name on the command line, and its schedule.
type Known = (u64, &'static str, fn() -> OpSchedule);

pub(crate) const OP_CHAINS: [Known; 7] = [
    (10, "op-mainnet", || with(MAINNET, [(Karst, MAINNET_KARST), (Lagoon, MAINNET_LAGOON)])),
    (11_155_420, "op-sepolia", || {
        with(SEPOLIA, [(Karst, SEPOLIA_KARST), (Lagoon, SEPOLIA_LAGOON)])
    }),
    (8453, "base", || with(MAINNET, [(Azul, 1_779_991_200)])),
    (84_532, "base-sepolia", || OpSchedule {
        elasticity: const { NonZeroU32::new(10).unwrap() },
        ..with(SEPOLIA, [(Azul, 1_776_708_000)])
    }),
    (130, "unichain", || {
        with(MAINNET, [(Granite, 0), (Karst, MAINNET_KARST), (Lagoon, MAINNET_LAGOON)])
    }),
    (1301, "unichain-sepolia", || {
        with(
            SEPOLIA,
            [
                (Granite, 0),
                (Holocene, 1_734_559_200),
                (Karst, SEPOLIA_KARST),
                (Lagoon, SEPOLIA_LAGOON),
            ],
        )
    }),
    (4153, "rise", || OpSchedule { has_large_contracts: true, ..OpSchedule::new([(Jovian, 0)]) }),
];

/// The forks that the rollups on Ethereum's mainnet share.
const MAINNET: [(OpFork, u64); 7] = [
    (Canyon, 1_704_992_401),
    (Ecotone, 1_710_374_401),
    (Fjord, 1_720_627_201),
    (Granite, 1_726_070_401),
    (Holocene, 1_736_445_601),
    (Isthmus, 1_746_806_401),
    (Jovian, 1_764_691_201),
];
const MAINNET_KARST: u64 = 1_783_526_401;
const MAINNET_LAGOON: u64 = 1_799_683_201;

/// The forks that the rollups on Sepolia share.
const SEPOLIA: [(OpFork, u64); 7] = [
    (Canyon, 1_699_981_200),
    (Ecotone, 1_708_534_800),
    (Fjord, 1_716_998_400),
    (Granite, 1_723_478_400),
    (Holocene, 1_732_633_200),
    (Isthmus, 1_744_905_600),
    (Jovian, 1_763_568_001),
];
const SEPOLIA_KARST: u64 = 1_781_712_001;
const SEPOLIA_LAGOON: u64 = 1_796_918_401;

/// The `shared` forks, with a chain's `own` times in place of theirs.
fn with<const N: usize>(shared: [(OpFork, u64); 7], own: [(OpFork, u64); N]) -> OpSchedule {
    OpSchedule::new(shared.into_iter().chain(own))
}
