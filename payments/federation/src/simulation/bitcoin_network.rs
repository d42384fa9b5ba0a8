//! A model of Bitcoin: unspent outputs, a mempool with replacement, blocks and reorganisations.
//!
//! The model runs no scripts. Only the operators' program spends the outputs of the peg here.
//!
//! Any transaction whose inputs the model tracks counts as a sweep.

use std::{collections::BTreeMap, sync::Arc};

use alloy_primitives::B256;
use bitcoin::{
    Amount, Block, BlockHash, CompactTarget, FeeRate, Network, OutPoint, ScriptBuf, Transaction,
    TxIn, TxMerkleNode, TxOut, Txid, Weight,
    absolute::LockTime,
    block::{self, Header},
    hashes::Hash as _,
    transaction::Version,
};
use parking_lot::Mutex;
use warpline_bitcoind::{BitcoinNodeError, MempoolEntry, NodeState};

use crate::bitcoin_source::BitcoinSource;

type RpcResult<T> = Result<T, BitcoinNodeError>;

/// A transaction with the outputs that it spends. A payment from a wallet lists none.
#[derive(Debug)]
pub(super) struct Payment {
    pub(super) id: Txid,
    pub(super) transaction: Transaction,
    pub(super) spent: Vec<(OutPoint, TxOut)>,
    pub(super) fee: Amount,
}

impl Payment {
    pub(super) fn is_sweep(&self) -> bool {
        !self.spent.is_empty()
    }

    /// A handover to new operators has a longer `OP_RETURN` output.
    pub(super) fn is_handover(&self) -> bool {
        self.is_sweep() && self.transaction.output[1].script_pubkey.len() == 71
    }

    /// Whether the `OP_RETURN` output lists the paid withdrawals.
    pub(super) fn has_paid_bitmap(&self) -> bool {
        self.is_sweep() && self.transaction.output[1].script_pubkey.len() == 74
    }

    /// Whether the scripts of the inputs name different operators.
    pub(super) fn has_several_groups(&self) -> bool {
        let mut scripts =
            self.transaction.input.iter().filter_map(|it| it.witness.second_to_last());
        scripts.next().is_some_and(|treasury| scripts.any(|it| !it.ends_with(treasury)))
    }

    fn spends(&self, output: OutPoint) -> bool {
        self.spent.iter().any(|(it, _)| *it == output)
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        self.spent.iter().any(|(it, _)| other.spends(*it))
    }
}

/// Unspent outputs, with the heights of their blocks.
type UtxoSet = BTreeMap<OutPoint, (TxOut, u32)>;

/// Applies a payment. Returns false if one of its inputs is missing.
fn apply(unspent: &mut UtxoSet, payment: &Payment, height: u32) -> bool {
    if !payment.spent.iter().all(|(it, _)| unspent.contains_key(it)) {
        return false;
    }
    unspent.retain(|it, _| !payment.spends(*it));
    for (index, output) in (0..).zip(&payment.transaction.output) {
        unspent.insert(OutPoint::new(payment.id, index), (output.clone(), height));
    }
    true
}

#[derive(Debug)]
struct MinedBlock {
    height: u32,
    hash: BlockHash,
    header: Header,
    payments: Vec<Arc<Payment>>,
    unspent: Arc<UtxoSet>,
}

/// The network at one moment.
#[derive(Clone, Debug)]
pub(super) struct Bitcoin {
    blocks: Vec<Arc<MinedBlock>>,
    stale: Vec<Arc<MinedBlock>>,
    /// Parents come before their children. Each payment has the height at which it entered.
    mempool: Vec<(Arc<Payment>, u32)>,
    /// Every sweep that operators have completed. Each stays valid while its inputs are unspent.
    pub(super) signed: Vec<Arc<Payment>>,
    /// Miners leave out sweeps that pay less.
    pub(super) fee_rate: FeeRate,
    /// Whether the next sweep reaches no mempool.
    pub(super) withholds: bool,
    pub(super) replacements: u64,
    /// Whether a receiver pins each unconfirmed sweep with the largest possible child, at the
    /// sweep's own fee rate.
    pub(super) pins: bool,
    /// Makes blocks and payments unique.
    serial: u32,
}

impl Bitcoin {
    pub(super) const LOW_FEE_RATE: FeeRate = FeeRate::from_sat_per_vb_u32(2);

    pub(super) fn new() -> Self {
        let mut network = Self {
            blocks: Vec::new(),
            stale: Vec::new(),
            mempool: Vec::new(),
            signed: Vec::new(),
            fee_rate: Self::LOW_FEE_RATE,
            withholds: false,
            replacements: 0,
            pins: false,
            serial: 0,
        };
        network.mine();
        network
    }

    fn tip(&self) -> &MinedBlock {
        self.blocks.last().unwrap()
    }

    pub(super) fn height(&self) -> u32 {
        self.tip().height
    }

    /// The height of a block of the best chain.
    pub(super) fn height_of(&self, hash: B256) -> Option<u32> {
        self.blocks.iter().rfind(|it| it.hash.to_byte_array() == hash.0).map(|it| it.height)
    }

    pub(super) fn confirmed_at(&self, payment: Txid) -> Option<u32> {
        self.tip().unspent.get(&OutPoint::new(payment, 0)).map(|(_, height)| *height)
    }

    pub(super) fn is_unspent(&self, output: &OutPoint) -> bool {
        self.tip().unspent.contains_key(output)
    }

    pub(super) fn has_unconfirmed_sweep(&self) -> bool {
        self.mempool.iter().any(|(it, _)| it.is_sweep())
    }

    /// The sweeps in blocks, oldest first.
    pub(super) fn sweeps(&self) -> Vec<Arc<Payment>> {
        let payments = self.blocks.iter().flat_map(|it| &it.payments);
        payments.filter(|it| it.is_sweep()).cloned().collect()
    }

    /// Pays from a wallet outside the model.
    pub(super) fn pay(&mut self, script_pubkey: ScriptBuf, value: Amount) -> OutPoint {
        self.pay_all(vec![TxOut { value, script_pubkey }])
    }

    /// The same with several outputs. Returns the first.
    pub(super) fn pay_all(&mut self, output: Vec<TxOut>) -> OutPoint {
        self.serial += 1;
        let previous_output = OutPoint::new(Txid::from_byte_array([1; 32]), self.serial);
        let transaction = Transaction {
            version: Version::TWO,
            lock_time: LockTime::ZERO,
            input: vec![TxIn { previous_output, ..TxIn::default() }],
            output,
        };
        let id = transaction.compute_txid();
        let payment = Payment { id, transaction, spent: Vec::new(), fee: Amount::ZERO };
        self.mempool.push((Arc::new(payment), self.height()));
        OutPoint::new(id, 0)
    }

    /// Mines the mempool, without sweeps that pay too little.
    pub(super) fn mine(&mut self) {
        let pays = |it: &&Arc<Payment>| {
            !it.is_sweep() || Some(it.fee) >= self.fee_rate.fee_wu(it.transaction.weight())
        };
        self.mine_only(self.mempool.iter().map(|(it, _)| it).filter(pays).cloned().collect());
    }

    /// Mines a block with those of the payments that are valid.
    pub(super) fn mine_only(&mut self, mut payments: Vec<Arc<Payment>>) {
        let parent = self.blocks.last();
        let height = parent.map_or(0, |it| it.height + 1);
        let mut unspent = parent.map(|it| Arc::clone(&it.unspent)).unwrap_or_default();
        payments.retain(|it| apply(Arc::make_mut(&mut unspent), it, height));
        self.serial += 1;
        let header = Header {
            version: block::Version::TWO,
            prev_blockhash: parent.map_or(BlockHash::all_zeros(), |it| it.hash),
            merkle_root: TxMerkleNode::all_zeros(),
            time: height * 600,
            bits: CompactTarget::default(),
            nonce: self.serial,
        };
        self.mempool.retain(|(it, _)| payments.iter().all(|mined| mined.id != it.id));
        let hash = header.block_hash();
        self.blocks.push(Arc::new(MinedBlock { height, hash, header, payments, unspent }));
        self.drop_orphans();
    }

    fn drop_orphans(&mut self) {
        let mut unspent = Arc::clone(&self.tip().unspent);
        self.mempool.retain(|(it, _)| apply(Arc::make_mut(&mut unspent), it, 0));
    }

    /// Disconnects the newest blocks, and returns their payments, which also go back into the
    /// mempool.
    pub(super) fn disconnect(&mut self, depth: u32) -> Vec<Vec<Arc<Payment>>> {
        let disconnected = self.blocks.split_off(self.blocks.len() - depth as usize);
        let payments: Vec<_> = disconnected.iter().map(|it| it.payments.clone()).collect();
        let height = self.height();
        self.mempool.splice(..0, payments.iter().flatten().map(|it| (Arc::clone(it), height)));
        self.stale.extend(disconnected);
        payments
    }

    /// The signed sweeps that no mempool has, but that a miner could still include.
    pub(super) fn withheld(&self) -> Vec<Arc<Payment>> {
        let is_withheld = |it: &&Arc<Payment>| {
            it.spent.iter().all(|(input, _)| self.is_unspent(input))
                && self.mempool.iter().all(|(waiting, _)| waiting.id != it.id)
        };
        self.signed.iter().filter(is_withheld).cloned().collect()
    }

    /// Finds the inputs of a sweep.
    fn resolve(&self, transaction: &Transaction) -> RpcResult<Payment> {
        let spent = transaction.input.iter().map(|input| {
            let (output, _) = self.tip().unspent.get(&input.previous_output)?;
            Some((input.previous_output, output.clone()))
        });
        let spent: Option<Vec<_>> = spent.collect();
        let spent = spent.ok_or_else(|| refused(-25, "bad-txns-inputs-missingorspent"))?;
        let fee = spent.iter().map(|(_, it)| it.value).sum::<Amount>()
            - transaction.output.iter().map(|it| it.value).sum();
        Ok(Payment { id: transaction.compute_txid(), transaction: transaction.clone(), spent, fee })
    }

    /// The fee and the weight of an unconfirmed sweep with its child.
    fn package(&self, sweep: &Payment) -> (Amount, Weight) {
        let own = sweep.transaction.weight();
        let child = match sweep.transaction.version {
            _ if !self.pins || sweep.transaction.output.len() < 3 => 0,
            Version(3) => 4_000,
            _ => 400_000,
        };
        (sweep.fee * (own.to_wu() + child) / own.to_wu(), own + Weight::from_wu(child))
    }

    fn broadcast(&mut self, sweep: Payment) -> RpcResult<Txid> {
        let (id, sweep) = (sweep.id, Arc::new(sweep));
        self.signed.push(Arc::clone(&sweep));
        // A lagging node accepts a sweep whose inputs are spent on the network.
        let is_late = !sweep.spent.iter().all(|(it, _)| self.is_unspent(it));
        let is_known = self.mempool.iter().any(|(it, _)| it.id == id);
        if std::mem::take(&mut self.withholds) || is_late || is_known {
            return Ok(id);
        }
        let replaced = self.mempool.iter().filter(|(it, _)| it.conflicts_with(&sweep));
        let replaced: Amount = replaced.map(|(it, _)| self.package(it).0).sum();
        // BIP 125, rules 3 and 4.
        if sweep.fee < replaced + Amount::from_sat(sweep.transaction.vsize() as u64) {
            return Err(refused(-26, "insufficient fee"));
        }
        self.replacements += u64::from(replaced > Amount::ZERO);
        self.mempool.retain(|(it, _)| !it.conflicts_with(&sweep));
        self.mempool.push((sweep, self.height()));
        self.drop_orphans();
        Ok(id)
    }

    fn block(&self, height: u32) -> RpcResult<&Arc<MinedBlock>> {
        self.blocks.get(height as usize).ok_or_else(|| refused(-8, "Block height out of range"))
    }
}

fn refused(code: i64, message: &str) -> BitcoinNodeError {
    BitcoinNodeError::Refused { method: "a request", code, message: message.to_owned() }
}

/// The state of a bitcoin node.
#[derive(Debug)]
pub(super) enum Link {
    Up,
    Down,
    /// The node answers from an earlier moment, and does not know that it is behind.
    Stalled(Box<Bitcoin>),
}

/// The bitcoin node of one machine.
#[derive(Debug)]
pub(super) struct Bitcoind {
    network: Arc<Mutex<Bitcoin>>,
    pub(super) link: Mutex<Link>,
}

impl Bitcoind {
    pub(super) fn new(network: &Arc<Mutex<Bitcoin>>) -> Arc<Self> {
        Arc::new(Self { network: Arc::clone(network), link: Mutex::new(Link::Up) })
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Bitcoin) -> T) -> RpcResult<T> {
        match &*self.link.lock() {
            Link::Up => Ok(read(&self.network.lock())),
            Link::Stalled(earlier) => Ok(read(earlier)),
            Link::Down => Err(refused(-28, "Loading block index")),
        }
    }
}

impl BitcoinSource for Bitcoind {
    fn state(&self) -> RpcResult<NodeState> {
        self.read(|it| NodeState::new(Network::Regtest, it.height(), it.tip().hash))
    }

    fn block_hash(&self, height: u32) -> RpcResult<Option<BlockHash>> {
        self.read(|it| Some(it.blocks.get(height as usize)?.hash))
    }

    fn header(&self, hash: BlockHash) -> RpcResult<Option<(u32, Header)>> {
        self.read(|it| {
            let block = it.blocks.iter().chain(&it.stale).find(|block| block.hash == hash)?;
            Some((block.height, block.header))
        })
    }

    fn block_at(&self, height: u32) -> RpcResult<Block> {
        self.read(|it| {
            let block = it.block(height)?;
            let txdata = block.payments.iter().map(|it| it.transaction.clone()).collect();
            Ok(Block { header: block.header, txdata })
        })?
    }

    fn spent_outputs(&self, height: u32, id: Txid) -> RpcResult<Vec<TxOut>> {
        self.read(|it| {
            let payment = it.block(height)?.payments.iter().find(|it| it.id == id);
            let payment = payment.ok_or_else(|| refused(-5, "No such transaction"))?;
            Ok(payment.spent.iter().map(|(_, output)| output.clone()).collect())
        })?
    }

    fn unspent(&self, outpoints: &[OutPoint]) -> RpcResult<Vec<Option<(TxOut, u32)>>> {
        self.read(|it| {
            let find = |outpoint| {
                let (output, height) = it.tip().unspent.get(outpoint)?;
                Some((output.clone(), it.height() + 1 - height))
            };
            outpoints.iter().map(find).collect()
        })
    }

    fn mempool_spender(&self, output: OutPoint) -> RpcResult<Option<MempoolEntry>> {
        self.read(|it| {
            let (sweep, height) = it.mempool.iter().find(|(it, _)| it.spends(output))?;
            let mut entry = MempoolEntry::new(sweep.transaction.clone(), sweep.fee, *height);
            (entry.descendant_fee, entry.descendant_weight) = it.package(sweep);
            Some(entry)
        })
    }

    fn fee_rates(&self, _blocks: u32) -> RpcResult<(FeeRate, FeeRate)> {
        self.read(|it| (FeeRate::BROADCAST_MIN, it.fee_rate))
    }

    fn send(&self, transaction: &Transaction) -> RpcResult<Txid> {
        let sweep = self.read(|it| it.resolve(transaction))??;
        self.network.lock().broadcast(sweep)
    }
}
