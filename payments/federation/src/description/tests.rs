//! Descriptions, their files, and the chains that they fit.

use std::collections::BTreeMap;

use alloy_primitives::{B256, U256};
use bitcoin::{Amount, Network, OutPoint, XOnlyPublicKey, key::Keypair};
use warpline_chain::{ChainSpec, PegError, PeggedChain};
use warpline_peg::{Group, Version};

use crate::{Description, FirstTreasury, PEG_ADDRESS, PegConfig, description::SECP};

const GENESIS: B256 = B256::repeat_byte(7);

pub(crate) fn key(byte: u8) -> Keypair {
    Keypair::from_seckey_slice(&SECP, &[byte; 32]).unwrap()
}

pub(crate) fn keys(bytes: &[u8]) -> Vec<XOnlyPublicKey> {
    bytes.iter().map(|it| key(*it).x_only_public_key().0).collect()
}

pub(crate) fn config() -> PegConfig {
    PegConfig {
        network: Network::Regtest,
        confirmations: 2,
        operators: Group::new(1, keys(&[1, 2])).unwrap(),
        emergency: Group::new(1, keys(&[3])).unwrap(),
        treasury: Some(first_treasury(100_000)),
    }
}

fn first_treasury(sat: u64) -> FirstTreasury {
    FirstTreasury { output: OutPoint::null(), value: Amount::from_sat(sat), height: 1 }
}

struct MockChain {
    head: u64,
    storage: BTreeMap<U256, U256>,
    record: Option<String>,
}

impl MockChain {
    fn new(description: &Description) -> Self {
        let storage = description.genesis(7001)["alloc"][PEG_ADDRESS.to_string()]["storage"].take();
        Self { head: 10, storage: serde_json::from_value(storage).unwrap(), record: None }
    }

    #[track_caller]
    fn assert_accepts(&mut self, description: &Description) {
        self.record = Some(description.bind(self).unwrap());
    }

    #[track_caller]
    fn assert_rejects(&self, description: &Description, cause: &str) {
        let error = description.bind(self).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

impl PeggedChain for MockChain {
    fn chain_id(&self) -> u64 {
        7001
    }

    fn genesis_hash(&self) -> B256 {
        GENESIS
    }

    fn head(&self) -> u64 {
        self.head
    }

    fn slot(&self, slot: U256) -> Result<U256, PegError> {
        Ok(self.storage.get(&slot).copied().unwrap_or_default())
    }

    fn record(&self) -> Option<&str> {
        self.record.as_deref()
    }

    fn rules(&self) -> Option<&ChainSpec> {
        None
    }
}

/// Contracts and files store these hashes.
#[test]
fn the_ids_never_change() {
    let description =
        Description::new(config(), Version::V2).with_makers(1, keys(&[5, 4])).unwrap();
    assert_eq!(
        [description.custody_id(), description.id()].map(|it| it.to_string()),
        [
            "0x4334b3ae4472b3fccb4bb0fdf433a99d5303204119e96819c81e857597cea3ff",
            "0xd839ef488a21b131be6a7a88ab483eb92ef5305f970e168c40261e7005f759ae"
        ]
    );
}

#[test]
fn a_chain_refuses_every_other_description() {
    let own = Description::new(config(), Version::V2);
    let mut chain = MockChain::new(&own);
    for other in [
        PegConfig { network: Network::Signet, ..config() },
        PegConfig { confirmations: 1, ..config() },
        PegConfig { operators: Group::new(2, keys(&[1, 2])).unwrap(), ..config() },
        PegConfig { operators: Group::new(1, keys(&[1, 4])).unwrap(), ..config() },
        PegConfig { emergency: Group::new(1, keys(&[4])).unwrap(), ..config() },
        PegConfig { treasury: Some(first_treasury(100_001)), ..config() },
    ] {
        chain.assert_rejects(&Description::new(other, Version::V2), "does not belong");
    }
    chain.assert_rejects(&own.clone().with_makers(1, keys(&[4])).unwrap(), "does not belong");
    chain.assert_rejects(&own.clone().with_chain_id(1), "chain id 1");
    chain.assert_accepts(&Description::new(config(), Version::V1));
    chain.assert_accepts(&own);
    chain.storage.clear();
    chain.assert_rejects(&own, "no peg");
}

#[test]
fn the_database_knows_a_treasury_that_the_genesis_lacks() {
    let early = PegConfig { treasury: None, ..config() };
    for early in
        [Description::new(early.clone(), Version::V1), Description::new(early, Version::V2)]
    {
        let mut chain = MockChain::new(&early);
        chain.assert_accepts(&early.clone().with_treasury(first_treasury(100_000)));
        chain.assert_rejects(&early.with_treasury(first_treasury(100_001)), "first treasury");
    }
}

#[test]
fn an_upgrade_can_move_only_until_it_happens() {
    let old = Description::new(config(), Version::V1);
    let at = |block| old.clone().with_upgrade(block, GENESIS).unwrap();
    let mut chain = MockChain::new(&old);
    assert_eq!(at(11).genesis(1), old.genesis(1));
    chain.assert_rejects(&Description::new(config(), Version::V2), "without `version = 2`");
    chain.assert_rejects(&old.clone().with_upgrade(11, B256::ZERO).unwrap(), "another genesis");
    chain.assert_rejects(&at(10), "has passed block 10");
    chain.assert_accepts(&at(11));
    chain.assert_rejects(&old, "out of date");
    chain.assert_accepts(&at(12));
    chain.head = 12;
    chain.storage.extend(at(12).contract_upgrade().unwrap().storage);
    chain.assert_accepts(&at(12));
    chain.assert_rejects(&at(13), "does not belong");
    chain.assert_rejects(&old, "`peg upgrade`");
}

#[test]
fn the_rules_of_a_hard_fork_start_after_its_block() {
    let old = Description::new(config(), Version::V1);
    let forked = old.clone().with_upgrade(11, GENESIS).unwrap();
    let moved = forked.clone().with_version_3().unwrap();
    assert_eq!(
        [10, 11].map(|number| forked.rules_after(number)),
        [Version::V1.rules(), Version::V2.rules()]
    );
    assert_eq!(moved.rules_after(11), Version::V3.rules());
    assert_eq!(moved.genesis(1), old.genesis(1));
    assert_eq!(moved.peg().treasury_address(), old.peg().treasury_address());
    let all = [old, forked, moved, Description::new(config(), Version::V2)];
    assert_eq!(all.map(|peg| peg.verified_anchors_from()), [None, Some(11), Some(11), Some(0)]);
}

#[test]
fn sequencers_change_only_for_later_blocks() {
    let old = Description::new(config(), Version::V2).with_makers(1, keys(&[4])).unwrap();
    let from = |block, sequencers: &[u8]| old.clone().with_makers(block, keys(sequencers)).unwrap();
    let mut chain = MockChain::new(&old);
    chain.assert_accepts(&old);
    chain.assert_rejects(&from(10, &[5]), "sequencers for block 10");
    chain.assert_accepts(&from(11, &[5]));
    chain.assert_rejects(&old, "out of date");
    chain.assert_accepts(&from(9, &[4, 5]));
}

#[test]
fn files_are_obeyed_or_refused() {
    let plain = Description::new(config(), Version::V2).to_toml();
    let unnamed = toml::from_str(&plain.replace("version = 2", ""));
    assert_eq!(unnamed, Ok(Description::new(config(), Version::V1)));
    let full =
        Description::new(config(), Version::V1).with_chain_id(1).with_upgrade(5, GENESIS).unwrap();
    let full = full.with_makers(5, keys(&[4])).unwrap().with_makers(9, keys(&[5, 6])).unwrap();
    let text = full.to_toml();
    assert_eq!(toml::from_str::<Description>(&text).unwrap(), full);
    let entry = |height| format!("[[replaced]]\nblock = \"{:064}\"\nheight = {height}\n", 1);
    for (wrong, cause) in [
        (text.replace("version = 2", ""), "needs `version = 2`"),
        (text.replace("version = 2", "version = 0"), "must be 1, 2 or 3"),
        (text.replace("from = 9", "from = 5"), "ascending"),
        (text.replace("from = 5", "from = 4"), "not before the upgrade"),
        (format!("{text}[[makers]]\nfrom = 20\nkeys = []"), "1 to 32 keys"),
        (format!("{text}{}{}", entry(1), entry(2)), "two different entries"),
        (plain.replace("confirmations = 2", "confirmations = 0"), "at least 1"),
    ] {
        let error = toml::from_str::<Description>(&wrong).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}
