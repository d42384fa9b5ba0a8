//! Tests with witnesses of mainnet blocks.

use std::{fs, io::Read, path::PathBuf};

use alloy_consensus::{
    Block, EthereumTxEnvelope, Header, Transaction, TxEip4844, transaction::SignerRecoverable,
};
use alloy_primitives::{Address, Bytes, U256, hex};
use alloy_rlp::Decodable;
use flate2::read::GzDecoder;
use serde_json::Value;
use warpline_primitives::{AccountDiff, StateDiff};
use warpline_trie::{StateTrie, TrieError};

fn witness_files() -> Vec<PathBuf> {
    let directory = fs::read_dir(warpline_harness::shared_data("blocks/mainnet/witness")).unwrap();
    let mut files: Vec<_> = directory.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

fn bytes(value: &Value) -> Bytes {
    hex::decode(value.as_str().unwrap()).unwrap().into()
}

#[test]
#[ignore = "needs shared data"]
fn witnesses_prove_the_senders() {
    let files = witness_files();
    assert!(!files.is_empty());
    for file in files {
        let mut json = String::new();
        GzDecoder::new(fs::File::open(&file).unwrap()).read_to_string(&mut json).unwrap();
        let json: Value = serde_json::from_str(&json).unwrap();
        let block = bytes(&json["block"]);
        let block = Block::<EthereumTxEnvelope<TxEip4844>>::decode(&mut &block[..]).unwrap();
        let witness = &json["witness"];
        let parent = Header::decode(&mut &bytes(&witness["headers"][0])[..]).unwrap();
        assert_eq!(parent.hash_slow(), block.header.parent_hash);

        let nodes = witness["state"].as_array().unwrap().iter().map(bytes);
        let mut trie = StateTrie::from_witness(parent.state_root, nodes).unwrap();
        assert_eq!(trie.root(), parent.state_root);
        let mut diff = StateDiff::default();
        for transaction in &block.body.transactions {
            let sender = transaction.recover_signer().unwrap();
            let account = trie.account(sender).unwrap();
            assert!(account.map_or(0, |account| account.nonce) <= transaction.nonce());
            // The sender's account may be created earlier in the same block.
            let Some(account) = account else { continue };
            let change = AccountDiff { account: Some(account), ..AccountDiff::default() };
            diff.insert_account(sender, change);
        }

        // Writing the old values does not change the root. Writing other values does, until the old
        // ones are restored.
        trie.apply(&diff).unwrap();
        assert_eq!(trie.root(), parent.state_root, "{}", file.display());
        let mut changed = diff.clone();
        for (sender, _) in diff.sorted_accounts() {
            changed.account_mut(*sender).account.as_mut().unwrap().balance += U256::ONE;
        }
        trie.apply(&changed).unwrap();
        assert_ne!(trie.root(), parent.state_root);
        trie.apply(&diff).unwrap();
        assert_eq!(trie.root(), parent.state_root);

        // The block does not access this key, so the witness may lack the nodes on its path.
        match trie.account(Address::repeat_byte(0x5c)) {
            Ok(_) | Err(TrieError::MissingNode { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
}
