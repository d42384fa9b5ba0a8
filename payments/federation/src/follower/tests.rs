//! A follower with a bitcoin node that reorganises, lags and prunes.

use std::{fs, sync::Arc};

use alloy_consensus::Header;
use alloy_primitives::B256;
use bitcoin::{
    Amount, Block, BlockHash, FeeRate, Network, OutPoint, ScriptBuf, Transaction, TxOut, Txid,
    block, constants::genesis_block,
};
use parking_lot::Mutex;
use warpline_bitcoind::{BitcoinNodeError, MempoolEntry, NodeState};
use warpline_chain::{CreditSource as _, Credits, OperatorChange, PegRules as _};
use warpline_peg::{
    Anchor, FORMER_BLOCKS, Group, Handover, NotASweep, Peg, PegIn, Sweep, Terms, Treasury, Version,
};

use crate::{
    Description, FirstTreasury, Follower, ForcedRequest, PegConfig, ReplacedError,
    bitcoin_source::BitcoinSource,
    description::tests::{config, key, keys},
    history::file::{BlockChanges, HistoryFile, TreasurySpend},
};

type RpcResult<T> = Result<T, BitcoinNodeError>;

const VALUE: Amount = Amount::from_sat(100_000);

#[derive(Debug, Default)]
struct Node {
    blocks: Vec<Block>,
    stale: Vec<(u32, block::Header)>,
    missing: u32,
    pruned: u32,
}

impl Node {
    fn transactions(&self) -> impl Iterator<Item = &Transaction> {
        self.blocks.iter().flat_map(|it| &it.txdata)
    }

    fn output(&self, at: OutPoint) -> Option<TxOut> {
        let transaction = self.transactions().find(|it| it.compute_txid() == at.txid)?;
        transaction.output.get(at.vout as usize).cloned()
    }
}

impl BitcoinSource for Mutex<Node> {
    fn state(&self) -> RpcResult<NodeState> {
        let node = self.lock();
        let (height, best) = (0..).zip(&node.blocks).last().unwrap();
        let mut state = NodeState::new(Network::Regtest, height, best.block_hash());
        (state.headers, state.first_block) = (height + node.missing, node.pruned);
        Ok(state)
    }

    fn block_hash(&self, height: u32) -> RpcResult<Option<BlockHash>> {
        Ok(self.lock().blocks.get(height as usize).map(Block::block_hash))
    }

    fn header(&self, hash: BlockHash) -> RpcResult<Option<(u32, block::Header)>> {
        let node = self.lock();
        let best = (0..).zip(node.blocks.iter().map(|it| it.header));
        Ok(best.chain(node.stale.clone()).find(|(_, it)| it.block_hash() == hash))
    }

    fn block_at(&self, height: u32) -> RpcResult<Block> {
        assert!(height >= self.lock().pruned, "block {height} is pruned");
        Ok(self.lock().blocks[height as usize].clone())
    }

    fn spent_outputs(&self, height: u32, id: Txid) -> RpcResult<Vec<TxOut>> {
        let found = self.block_at(height)?.txdata.into_iter().find(|it| it.compute_txid() == id);
        Ok(found
            .unwrap()
            .input
            .iter()
            .filter_map(|it| self.lock().output(it.previous_output))
            .collect())
    }

    fn unspent(&self, outpoints: &[OutPoint]) -> RpcResult<Vec<Option<(TxOut, u32)>>> {
        let node = self.lock();
        let is_unspent =
            |at| node.transactions().flat_map(|it| &it.input).all(|it| it.previous_output != at);
        Ok(outpoints.iter().map(|at| node.output(*at).zip(is_unspent(*at).then_some(1))).collect())
    }

    fn mempool_spender(&self, _: OutPoint) -> RpcResult<Option<MempoolEntry>> {
        unreachable!("a follower reads only blocks")
    }

    fn fee_rates(&self, _: u32) -> RpcResult<(FeeRate, FeeRate)> {
        unreachable!("a follower reads only blocks")
    }

    fn send(&self, _: &Transaction) -> RpcResult<Txid> {
        unreachable!("a follower reads only blocks")
    }
}

/// Block 1 has the first treasury, three deposits, and a second payment to the treasury.
struct World {
    node: Arc<Mutex<Node>>,
    config: PegConfig,
    treasury: Treasury,
}

fn terms() -> Terms {
    Terms { recipient: [9; 20], owner: keys(&[9])[0] }
}

impl World {
    fn new() -> Self {
        let (genesis, peg) =
            (genesis_block(Network::Regtest), Description::new(config(), Version::V2).peg());
        let outputs = [Terms::treasury(), terms(), terms(), terms(), Terms::treasury()]
            .map(|it| TxOut { value: VALUE, script_pubkey: peg.address(&it).script_pubkey() });
        let paid = Transaction { output: outputs.into(), ..genesis.txdata[0].clone() };
        let first = FirstTreasury {
            output: OutPoint::new(paid.compute_txid(), 0),
            value: VALUE,
            height: 1,
        };
        let world = Self {
            node: Arc::new(Mutex::new(Node { blocks: vec![genesis], ..Node::default() })),
            config: PegConfig { treasury: Some(first), ..config() },
            treasury: first.treasury(),
        };
        world.mine(&[paid]);
        world
    }

    /// With sweeps in the blocks 2 to 4.
    fn swept(anchors: [u8; 3]) -> Self {
        let mut world = Self::new();
        for anchor in anchors {
            let sweep = world.sweep(anchor, 2);
            world.mine(&[sweep]);
        }
        world
    }

    fn mine(&self, transactions: &[Transaction]) {
        let mut node = self.node.lock();
        let (last, nonce) =
            (node.blocks.last().unwrap().header, node.stale.len().try_into().unwrap());
        let header = block::Header { prev_blockhash: last.block_hash(), nonce, ..last };
        node.blocks.push(Block { header, txdata: transactions.to_vec() });
    }

    fn invalidate(&self, from: u32) {
        let Node { blocks, stale, .. } = &mut *self.node.lock();
        stale.extend((from..).zip(blocks.drain(from as usize..).map(|it| it.header)));
    }

    /// Takes in the next deposit.
    fn sweep(&mut self, anchor: u8, sat_per_vb: u32) -> Transaction {
        let (peg, treasury) = (self.description().peg(), self.treasury);
        let outpoint =
            OutPoint { vout: treasury.sweep + 1, ..self.config.treasury.unwrap().output };
        let sweep = Sweep {
            treasury,
            peg_ins: vec![PegIn { outpoint, value: VALUE, terms: terms() }],
            peg_outs: Vec::new(),
            anchor: Anchor { block: anchor.into(), hash: [anchor; 32] },
            fee_rate: FeeRate::from_sat_per_vb_u32(sat_per_vb),
        };
        let mut unsigned = sweep.build(&peg).unwrap();
        unsigned.add(keys(&[1])[0], unsigned.sign(&key(1))).unwrap();
        let transaction = unsigned.complete().unwrap();
        self.treasury = peg.settle(&treasury, &transaction, unsigned.spent()).unwrap().treasury;
        transaction
    }

    fn description(&self) -> Description {
        Description::new(self.config.clone(), Version::V2)
    }

    fn open(
        &self,
        description: &Description,
        saved: Vec<BlockChanges>,
    ) -> Result<Follower, String> {
        let node = Arc::clone(&self.node);
        let follower = Follower::in_memory(description, node, saved);
        follower.and_then(|it| it.check_start().map(|()| it)).map_err(|it| it.to_string())
    }

    fn follower(&self, description: &Description) -> Follower {
        let follower = self.open(description, Vec::new()).unwrap();
        follower.update().unwrap();
        follower
    }
}

fn header_for(credits: &Credits) -> Header {
    Header { parent_beacon_block_root: Some(credits.up_to), ..Header::default() }
}

#[test]
fn before_version_2_only_the_newest_anchor_counts() {
    for (upgrade, anchors, expected) in [
        (None, [3, 5, 7], &[7][..]),
        (Some(5), [3, 5, 7], &[5, 7]),
        (Some(5), [9, 3, 7], &[7]),
        (Some(9), [3, 7, 5], &[5]),
    ] {
        let world = World::swept(anchors);
        let old = Description::new(world.config.clone(), Version::V1);
        let upgraded = upgrade.map(|it| old.clone().with_upgrade(it, B256::ZERO).unwrap());
        let follower = world.follower(&upgraded.unwrap_or(old));
        let found: Vec<_> = (0..10).filter(|it| follower.anchor_at(*it).is_some()).collect();
        assert_eq!(found, expected, "{upgrade:?}");
    }
}

#[test]
fn a_node_that_is_behind_erases_nothing() {
    let world = World::swept([3, 5, 7]);
    let running = world.follower(&world.description());
    let later = world.node.lock().blocks.split_off(3);
    let restarted = world.open(&world.description(), running.saved()).unwrap();
    for follower in [&running, &restarted] {
        follower.update().unwrap_err();
        assert!(follower.check_connection().unwrap_err().to_string().contains("behind"));
        assert_eq!(follower.last_anchor().unwrap().number, 7);
    }
    world.node.lock().missing = 2;
    let empty = world.open(&world.description(), Vec::new()).unwrap();
    empty.update().unwrap_err();
    assert!(running.has_caught_up() && !restarted.has_caught_up() && !empty.has_caught_up());

    world.node.lock().blocks.extend(later);
    world.node.lock().missing = 0;
    world.invalidate(4);
    for follower in [running, restarted, empty] {
        follower.update().unwrap();
        follower.check_connection().unwrap();
        assert_eq!([3, 5, 7].map(|it| follower.anchor_at(it).is_some()), [true, true, false]);
    }
}

#[test]
fn the_network_and_the_first_treasury_are_checked() {
    let world = World::swept([3, 5, 7]);
    let first = world.config.treasury.unwrap();
    let with = |first| world.description().with_treasury(first);
    for (description, cause) in [
        (
            Description::new(
                PegConfig { network: Network::Signet, ..world.config.clone() },
                Version::V1,
            ),
            "`signet`",
        ),
        (with(FirstTreasury { value: VALUE * 2, ..first }), "has no output"),
        (with(FirstTreasury { height: 2, ..first }), "has no output"),
        (
            with(FirstTreasury { output: OutPoint { vout: 1, ..first.output }, ..first }),
            "has no output",
        ),
    ] {
        let error = world.open(&description, Vec::new()).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    let moved = world.follower(&with(FirstTreasury { height: 0, ..first }));
    assert_eq!(moved.treasury(), world.treasury);
    assert_eq!(moved.strays().iter().map(|it| it.outpoint.vout).collect::<Vec<_>>(), [4]);

    // The second payment starts another peg with the same keys, in the same block.
    let other = with(FirstTreasury { output: OutPoint { vout: 4, ..first.output }, ..first });
    let saved = world.follower(&world.description()).saved();
    let without_peg_id = saved.iter().map(|it| BlockChanges { peg: None, ..it.clone() }).collect();
    for saved in [saved, without_peg_id] {
        assert!(world.open(&other, saved).unwrap_err().contains("another peg"));
    }
}

#[test]
fn a_pruned_node_continues_only_a_right_copy() {
    let world = World::swept([3, 5, 7]);
    let description = world.description();
    let saved = world.follower(&description).saved();
    world.mine(&[]);
    world.node.lock().pruned = 5;
    for length in 0..saved.len() {
        assert!(world.open(&description, saved[..length].to_vec()).unwrap_err().contains("pruned"));
    }
    let damages: [fn(&mut [BlockChanges]); 5] = [
        |it| it[1].hash = it[0].hash,
        |it| it[2].sweeps.clear(),
        |it| it[3].sweeps.clear(),
        |it| it[3].sweeps.push(TreasurySpend::Gone(String::new())),
        |it| {
            if let TreasurySpend::Sweep { settlement, .. } = &mut it[3].sweeps[0] {
                settlement.treasury.value += VALUE;
            }
        },
    ];
    for damage in damages {
        let mut copy = saved.clone();
        damage(&mut copy);
        let error = world.open(&description, copy).map_or_else(
            |it| it,
            |follower| {
                let error = follower.update().unwrap_err();
                assert_eq!(follower.next(&Header::default()), Credits::default());
                error.to_string()
            },
        );
        assert!(error.contains("damaged"), "{error}");
    }
    let follower = world.open(&description, saved).unwrap();
    follower.update().unwrap();
    assert_eq!(follower.next(&Header::default()).withdrawals.len(), 3);
}

/// The chain has credited two of three sweeps. The new blocks contain the three in every possible way.
#[test]
fn entries_for_replaced_blocks_give_each_credit_once() {
    let mut world = World::new();
    let (sweeps, mut chain) = ([3, 5, 7].map(|it| world.sweep(it, 2)), vec![Credits::default()]);
    for block in [&[][..], &sweeps[..1], &[], &sweeps[1..2], &sweeps[2..]] {
        world.mine(block);
        chain.push(world.follower(&world.description()).next(&header_for(chain.last().unwrap())));
    }
    let compare = |world: &World| {
        let credits_of = |it| Ok(chain[usize::try_from(it)?].clone());
        world.follower(&world.description()).replacements_after(0, 5, credits_of)
    };
    assert_eq!(compare(&world).unwrap(), []);
    for (a, b) in (0..=3).flat_map(|a| (a..=3).map(move |b| (a, b))) {
        world.invalidate(2);
        for block in [&sweeps[..a], &sweeps[a..b], &sweeps[b..], &[], &[]] {
            world.mine(block);
        }
        let entries = compare(&world).unwrap();
        assert_eq!(entries.len(), 4);
        let follower = world.follower(&world.description().with_replaced(&entries));
        let longer = [&chain[..], &[follower.next(&header_for(&chain[5]))]].concat();
        for pair in longer.windows(2) {
            follower.check(&header_for(&pair[0]), &pair[1]).unwrap();
        }
        assert!(longer.iter().flat_map(|it| &it.withdrawals).map(|it| it.index).eq(0..3));
        let back = Credits { withdrawals: Vec::new(), up_to: chain[3].up_to };
        follower.check(&header_for(&chain[5]), &back).unwrap_err();
    }

    world.invalidate(2);
    world.mine(&[World::new().sweep(3, 9)]);
    assert!(matches!(compare(&world), Err(ReplacedError::Missing { block: 3, .. })));
    world.mine(&[]);
    assert!(matches!(compare(&world), Err(ReplacedError::Different { block: 3, .. })));
}

#[test]
fn a_sequencer_key_signs_only_in_its_epoch() {
    let world = World::new();
    let description = world.description().with_makers(2, keys(&[4])).unwrap();
    let description = description.with_makers(5, keys(&[5])).unwrap();
    world.follower(&description).with_maker_key(key(6)).unwrap_err();
    let sequencer = world.follower(&description).with_maker_key(key(4)).unwrap();
    let signature = sequencer.sign(4, B256::ZERO).unwrap();
    sequencer.verify(4, B256::ZERO, &signature).unwrap();
    sequencer.verify(4, B256::repeat_byte(1), &signature).unwrap_err();
    sequencer.verify(5, B256::ZERO, &signature).unwrap_err();
    sequencer.sign(5, B256::ZERO).unwrap_err();
    assert_eq!([1, 2].map(|it| sequencer.needs_signature(it)), [false, true]);
}

/// Block 2 hands the treasury to the keys 7 and 8. Returns their peg.
fn hand_over(world: &World) -> Peg {
    let (anchor, rate) = (Anchor { block: 1, hash: [1; 32] }, FeeRate::from_sat_per_vb_u32(2));
    let handover =
        Handover::new(world.treasury, Group::new(2, keys(&[7, 8])).unwrap(), anchor, rate);
    let mut unsigned =
        handover.build(&world.description().peg(), world.description().tag()).unwrap();
    [1, 7, 8]
        .into_iter()
        .for_each(|it| unsigned.add(keys(&[it])[0], unsigned.sign(&key(it))).unwrap());
    world.mine(&[unsigned.complete().unwrap()]);
    world.description().peg().handed_to(handover.operators)
}

#[test]
fn a_handover_counts_as_long_as_bitcoin_has_it() {
    let world = World::new();
    let (new, description) = (hand_over(&world), world.description());
    (1..description.confirmations).for_each(|_| world.mine(&[]));
    let follower = world.open(&description, world.follower(&description).saved()).unwrap();
    assert_eq!(follower.present_peg().operators(), new.operators());
    let change = OperatorChange::new(1, 2, keys(&[7, 8]).iter().map(crate::account).collect());
    assert_eq!(OperatorChange::of(&follower.next(&Header::default()).withdrawals), Some(change));
    assert_eq!(follower.saved()[1].version, Some(2), "an older program must refuse the file");

    world.invalidate(2);
    (0..=description.confirmations).for_each(|_| world.mine(&[]));
    follower.update().unwrap();
    assert_eq!(follower.present_peg().generation(), 0);
    assert_eq!(follower.next(&Header::default()).withdrawals, []);
}

#[test]
fn a_handover_that_an_older_program_took_for_a_theft_is_read_again() {
    let world = World::new();
    hand_over(&world);
    world.mine(&[]);
    let mut saved = world.follower(&world.description()).saved();
    saved[1].version = None;
    saved[1].sweeps =
        vec![TreasurySpend::Gone(format!("1234 spends the treasury: {}", NotASweep::NoTreasury))];
    for _ in 0..2 {
        let follower = world.open(&world.description(), saved).unwrap();
        follower.update().unwrap();
        assert_eq!(
            (follower.history().invalid_spend(), follower.present_peg().generation()),
            (None, 1)
        );
        saved = follower.saved();
    }
}

#[test]
fn an_old_address_is_watched_for_the_stated_time() {
    let world = World::new();
    let (old, new) = (world.description().peg(), hand_over(&world));
    let follower = world.follower(&world.description());
    let line = serde_json::to_vec(&crate::Notice { terms: terms(), paid: None }).unwrap();
    follower.watch(&crate::AddressBook::in_memory(line).into());
    let mut block = world.node.lock().blocks[1].clone();
    block.txdata[0].output = [old, new]
        .map(|it| TxOut { value: VALUE, script_pubkey: it.address(&terms()).script_pubkey() })
        .into();
    for (blocks, outputs) in [(FORMER_BLOCKS, &[0, 1][..]), (1, &[1])] {
        (0..blocks).for_each(|_| world.mine(&[]));
        follower.update().unwrap();
        assert_eq!(
            follower
                .payments_in(&block)
                .unwrap()
                .iter()
                .map(|it| it.outpoint.vout)
                .collect::<Vec<_>>(),
            outputs
        );
    }
}

#[test]
fn the_newest_blocks_of_an_older_program_are_searched_for_requests() {
    let world = World::new();
    let (description, mut publication) =
        (world.description(), world.node.lock().blocks[0].txdata[0].clone());
    let request = ForcedRequest::new(ScriptBuf::new(), VALUE, Amount::ZERO, 0, 30);
    let (script, hash) =
        request.sign(&crate::account_key(&key(9)), 7, description.custody_id()).unwrap();
    publication.output = [script, ScriptBuf::new()]
        .map(|script_pubkey| TxOut { value: Amount::ZERO, script_pubkey })
        .into();
    (0..100).for_each(|_| world.mine(&[]));
    world.mine(&[publication]);
    (0..10).for_each(|_| world.mine(&[]));
    let mut old = String::new();
    for block in world.follower(&description).saved() {
        let mut line = serde_json::json!(block);
        line.as_object_mut().unwrap().remove("requests");
        old += &format!("{line}\n");
    }
    world.node.lock().pruned = 90;
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    let start_with = |file: &[u8]| {
        fs::write(&path, file).unwrap();
        let node = Arc::clone(&world.node);
        let follower = Follower::new(&description, node, || HistoryFile::open(&path)).unwrap();
        follower.update().unwrap();
        let found = follower.history().open_requests(B256::ZERO, 0, 7);
        assert_eq!(found.iter().map(|it| *it.transaction.tx_hash()).collect::<Vec<_>>(), [hash]);
        fs::read(&path).unwrap()
    };
    let migrated = start_with(old.as_bytes());
    assert!(migrated.len() > old.len() && migrated.starts_with(old.as_bytes()));
    // A kill can end the file anywhere. The next start continues there, and reads no block twice.
    for length in (old.len()..migrated.len()).step_by(61).chain([migrated.len()]) {
        assert_eq!(start_with(&migrated[..length]), migrated, "killed at byte {length}");
    }
}
