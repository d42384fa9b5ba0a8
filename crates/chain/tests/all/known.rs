//! The built-in chains.

use warpline_chain::{ChainSpec, EthereumHardfork, ForkCondition, NotBuiltIn};

#[test]
fn the_testnets_reach_all_of_amsterdam() {
    for (name, time) in [("Sepolia", 1_791_294_816), ("hoodi", 1_797_361_944)] {
        let rules = ChainSpec::by_id(ChainSpec::id_of_name(name).unwrap()).unwrap();
        assert!(name.eq_ignore_ascii_case(rules.name()));
        assert_eq!(rules.fork_name_at(u64::MAX, time - 1), "BPO2");
        assert_eq!(rules.scheduled(EthereumHardfork::Amsterdam), ForkCondition::Timestamp(time));
        assert!(!rules.slot_numbers_at(time - 1) && rules.slot_numbers_at(time));
    }
}

#[test]
fn other_chains_are_named() {
    let error = ChainSpec::by_id(ChainSpec::id_of_name("OP Mainnet").unwrap()).unwrap_err();
    assert!(error.to_string().starts_with("chain 10 is OP Mainnet, whose rules differ"), "{error}");
    assert_eq!(ChainSpec::by_id(4242).unwrap_err(), NotBuiltIn::Unknown(4242));
    assert_eq!(ChainSpec::id_of_name("genesis.json"), None);
}
