//! Genesis files of other clients, and the form that a database stores.

use alloy_primitives::B256;
use serde_json::{Value, json};
use warpline_chain::{
    EthereumHardfork, EthereumHardforks as _, Genesis, KeptRules, REQUEST_CONTRACTS,
    RequestContract,
};

use crate::genesis::{config, message, read};

/// A file with all forks up to Osaka at genesis, and these further fields.
fn osaka(mut fields: Value) -> Value {
    fields["terminalTotalDifficulty"] = json!(0);
    for fork in ["shanghai", "cancun", "prague", "osaka"] {
        fields[format!("{fork}Time")] = json!(0);
    }
    config(fields)
}

/// All that depends on the forks at genesis.
fn summary(file: &Value) -> impl PartialEq + std::fmt::Debug + use<> {
    let genesis = read(file);
    let (rules, header) = (genesis.chain().rules_at_genesis(), genesis.header(B256::ZERO));
    let forks = EthereumHardfork::VARIANTS.iter().map(|fork| rules.scheduled(*fork));
    (forks.collect::<Vec<_>>(), rules.fork_id(&header, 0, 0), header)
}

#[test]
fn besus_names_mean_the_same_as_geths() {
    let geth = osaka(json!({ "mergeNetsplitBlock": 7 }));
    let mut besu = osaka(json!({ "preMergeForkBlock": 7, "constantinoplefixblock": 0 }));
    assert!(message(&besu).starts_with("config.constantinopleFixBlock: listed twice"));
    besu["config"]["petersburgBlock"] = Value::Null;
    besu["config"]["eip155Block"] = Value::Null;
    assert_eq!(summary(&besu), summary(&geth));
    assert_eq!(summary(&osaka(json!({ "mergeForkBlock": 7 }))), summary(&geth));
}

#[test]
fn a_fork_at_genesis_implies_the_earlier_ones() {
    let only = |name: &str, at: u64| json!({ "config": { "chainId": 7, "terminalTotalDifficulty": 0, name: at } });
    assert_eq!(summary(&only("osakaTime", 0)), summary(&osaka(json!({}))));
    let london = config(json!({ "terminalTotalDifficulty": 0 }));
    assert_eq!(summary(&only("londonBlock", 0)), summary(&london));
    // geth and Besu disagree about the blocks before a later fork.
    assert!(message(&only("londonBlock", 5)).starts_with("config.homesteadBlock is missing"));
    assert!(message(&only("osakaTime", 5)).starts_with("config.shanghaiTime is missing"));
    for name in ["mergeNetsplitBlock", "daoForkBlock"] {
        assert!(message(&only(name, 0)).starts_with("config.homesteadBlock is missing"), "{name}");
    }
}

#[test]
fn osaka_keeps_the_blob_counts_of_prague() {
    let counts = |max| json!({ "target": 1, "max": max, "baseFeeUpdateFraction": 9 });
    let file = osaka(json!({ "blobSchedule": { "cancun": counts(2), "prague": counts(11) } }));
    let params = read(&file).chain().rules_at_genesis().blob_params_at(0).unwrap();
    assert_eq!((params.max_blob_count, params.max_blobs_per_tx), (11, 6));
}

#[test]
fn no_field_that_changes_the_rules_is_ignored() {
    let other = "0x00000000000000000000000000000000000000aa";
    for (fields, expected) in [
        (json!({ "zeroBaseFee": true }), "config.zeroBaseFee: asks for blocks without a base fee"),
        (json!({ "contractsizelimit": 99_999 }), "config.contractSizeLimit: asks for another size"),
        (
            json!({ "canyonTime": 0, "optimism": {} }),
            "config.optimism: asks for the rules of an OP",
        ),
        (json!({ "ecCurve": "secp256r1" }), "config.ecCurve: asks for another curve"),
        (json!({ "ibft": {} }), "config.ibft: asks for the consensus protocol IBFT"),
        (json!({ "enableUBTAtGenesis": true }), "config.enableUBTAtGenesis: asks for a binary"),
        (json!({ "bor": {} }), "config.bor: asks for the rules of Polygon"),
        (json!({ "withdrawalRequestContractAddress": other }), "asks for another system contract"),
    ] {
        let found = message(&osaka(fields));
        assert!(found.contains(expected), "{found}");
    }
    let usual = read(&osaka(json!({
        "ecCurve": "secp256k1", "enableUBTAtGenesis": false,
        "zeroBaseFee": false, "contractSizeLimit": 24_576, "discovery": {}, "clique": {}, "novelty": 1,
        "withdrawalRequestContractAddress": REQUEST_CONTRACTS[0].address,
    })));
    let unknown: Vec<_> = warnings(&usual)
        .iter()
        .filter_map(|warning| warning.strip_suffix(" is unknown, and has no effect"))
        .map(str::to_owned)
        .collect();
    assert_eq!(unknown, ["config.novelty"]);
}

#[test]
fn block_1_needs_the_request_contracts_of_its_fork() {
    let mut file = osaka(json!({ "amsterdamTime": 0 }));
    for contract in REQUEST_CONTRACTS {
        assert_eq!(read(&file).missing_contract().unwrap().address, contract.address);
        file["alloc"][contract.address.to_string()] = json!({ "code": contract.code });
    }
    assert!(read(&file).missing_contract().is_none());
    let later = json!({ "terminalTotalDifficulty": 0, "cancunTime": 0, "pragueTime": 9 });
    assert!(read(&config(later)).missing_contract().is_none(), "a block can deploy them");
}

/// Whether block 0 has a slot number, all of Amsterdam, and an access list.
fn amsterdam(genesis: &Genesis) -> (Option<u64>, bool, bool) {
    let (rules, header) = (genesis.chain().rules_at_genesis(), genesis.header(B256::ZERO));
    let has_list = header.block_access_list_hash.is_some();
    (header.slot_number, rules.is_amsterdam_active_at_timestamp(0), has_list)
}

fn stored(file: &[u8]) -> Vec<u8> {
    Genesis::to_stored(file, KeptRules::of_new(&Genesis::mainnet())).unwrap()
}

#[test]
fn amsterdam_has_the_same_names_in_files_and_databases() {
    let bytes = |name: &str| osaka(json!({ name: 0 })).to_string().into_bytes();
    let whole = (Some(0), true, true);
    let lists = (None, false, true);
    for (name, stored_name, expected) in [
        ("amsterdamTime", "amsterdamTime", whole),
        ("wholeAmsterdamTime", "amsterdamTime", whole),
        ("BlockAccessListsTime", "blockAccessListsTime", lists),
    ] {
        assert_eq!(amsterdam(&Genesis::from_json(&bytes(name)).unwrap()), expected);
        assert_eq!(stored(&bytes(name)), bytes(stored_name));
        assert_eq!(amsterdam(&Genesis::from_stored(&bytes(stored_name)).unwrap()), expected);
    }
    let with_null = osaka(json!({ "amsterdamTime": 0, "wholeAmsterdamTime": null })).to_string();
    assert_eq!(stored(with_null.as_bytes()), bytes("amsterdamTime"));
}

#[test]
fn a_stored_total_difficulty_stays_exact() {
    let file = br#"{"config": {"chainId": 1, "terminalTotalDifficulty": 58750000000000000000001}}"#;
    let chain = Genesis::from_stored(&stored(file)).unwrap().chain().clone();
    assert_eq!(chain.terminal_difficulty().unwrap().to_string(), "58750000000000000000001");
}

fn warnings(genesis: &Genesis) -> Vec<String> {
    genesis.warnings().iter().map(ToString::to_string).collect()
}

#[test]
fn mainnet_as_besu_writes_it_has_constantinople_and_the_dao_fork() {
    let besu = read(&json!({ "config": {
        "chainId": 1, "homesteadBlock": 1_150_000, "daoForkBlock": 1_920_000, "eip150Block": 2_463_000,
        "eip158Block": 2_675_000, "byzantiumBlock": 4_370_000, "petersburgBlock": 7_280_000,
    }}));
    let mainnet = Genesis::mainnet();
    for fork in EthereumHardfork::VARIANTS.iter().filter(|it| **it <= EthereumHardfork::Petersburg)
    {
        let block = |genesis: &Genesis| genesis.chain().rules_at_genesis().scheduled(*fork);
        assert_eq!(block(&besu), block(&mainnet), "{fork}");
    }
    assert_eq!(besu.warnings(), []);
}

#[test]
fn a_field_without_its_effect_gets_a_warning() {
    let file = |top: &str, config: &str| {
        let json = format!(r#"{{{top} "config": {{{config} "chainId": 7, "homesteadBlock": 0}}}}"#);
        warnings(&Genesis::from_json(json.as_bytes()).unwrap())
    };
    let counts = r#"{"target": 1, "max": 2, "baseFeeUpdateFraction": 3, "maxBlobsPerTx": 1}"#;
    let schedule = format!(r#""blobSchedule": {{"cancun": {counts}}},"#);
    let (a, b) = (REQUEST_CONTRACTS[0].address, REQUEST_CONTRACTS[1].address);
    let alloc = format!(r#""alloc": {{"{a}": {{"wei": 1, "comment": ""}}, "{b}": {{"wei": 2}}}},"#);
    for (top, config, expected) in [
        ("", r#""ethash": {"fixedDifficulty": 9},"#, "config.ethash.fixeddifficulty has no effect"),
        ("", r#""ethash": {"blockReward": 9},"#, "config.ethash.blockReward is unknown"),
        ("", r#""daoForkBlock": 9,"#, "config.daoForkBlock has no effect without"),
        ("", r#""CHAINID": 9,"#, "config.chainId is listed twice"),
        ("", &schedule, "config.blobSchedule.cancun.maxBlobsPerTx is unknown"),
        ("", r#""blobSchedule": {"prag": {}},"#, "config.blobSchedule.prag is unknown"),
        (r#""gasTarget": 9,"#, "", "gasTarget is unknown"),
        (r#""parentBeaconBlockRoot": "0x01","#, "", "parentBeaconBlockRoot has no effect"),
        (&alloc, "", &format!("alloc.{a}.wei is unknown")),
    ] {
        let found = file(top, config);
        assert!(
            matches!(&found[..], [only] if only.starts_with(expected)),
            "{expected}: {found:?}"
        );
    }
    for (top, config) in [
        ("", r#""ethash": {"fixeddifficulty": 9}, "terminalTotalDifficulty": 0,"#),
        ("", r#""daoForkBlock": 9, "daoForkSupport": false,"#),
        (r#""parentBeaconBlockRoot": "0x00", "mixhash": null,"#, ""),
    ] {
        assert_eq!(file(top, config), [""; 0], "{top} {config}");
    }
}

#[test]
fn a_database_that_was_made_without_the_effect_of_a_field_gets_a_warning() {
    let json = osaka(json!({ "zeroBaseFee": true })).to_string();
    let stored = Genesis::from_stored(json.as_bytes()).unwrap();
    let expected = "config.zeroBaseFee is not supported, and has no effect on this database";
    assert_eq!(warnings(&stored), [expected]);
}

#[test]
fn later_forks_need_their_request_contracts() {
    let eips = |file: Value| -> Vec<u16> {
        let genesis = read(&file);
        RequestContract::scheduled_in(genesis.chain().rules_at_genesis()).map(|it| it.eip).collect()
    };
    assert_eq!(eips(config(json!({}))), [0; 0]);
    assert_eq!(eips(osaka(json!({ "blockAccessListsTime": 9 }))), [7002, 7251]);
    assert_eq!(eips(osaka(json!({ "amsterdamTime": 9 }))), [7002, 7251, 8282, 8282]);
}

#[test]
fn the_stored_form_has_the_bytes_that_earlier_releases_stored() {
    let file =
        br#"{"nonce": 1, "alloc": {"x": {}}, "config": {"chainId": 1}, "a": [1.50], "nonce": "2"}"#;
    let mut expected: serde_json::Map<String, Value> = serde_json::from_slice(file).unwrap();
    expected.remove("alloc");
    assert_eq!(stored(file), serde_json::to_vec(&expected).unwrap());
}
