//! Brings back the money of a node whose database is lost.
//!
//! ```text
//!  channel ── the peer closes it ─▶ output ── search ─▶ found ── collect ─▶ the node's wallet
//! ```
//!
//! The seed gives the keys of all outputs to which a peer can close a channel, and of the node's wallet.
//! These outputs have no deadline, so found money can stay where it is. The seed cannot bring back
//! payments that were in flight, or a channel that the lost node itself has closed by force.

mod keys;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use bitcoin::{
    Address, Amount, Network, Transaction, Txid, address::NetworkUnchecked, bip32,
    hashes::Hash as _,
};
use ldk_node::{
    LightningBalance, Node, NodeError, PendingSweepBalance,
    lightning::{
        io,
        ln::{channelmanager::PaymentId, types::ChannelId},
        util::persist::{
            CHANNEL_MANAGER_PERSISTENCE_KEY, CHANNEL_MONITOR_PERSISTENCE_PRIMARY_NAMESPACE,
            KVStoreSync,
        },
    },
    payment::{ConfirmationStatus, PaymentKind},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use warpline_till::{
    SourceError, Sources,
    store::{Store, StoreError},
};

use self::keys::{KeyPath, Keys, Utxo};
use crate::{Closer, store::LdkStore};

/// The recovery's entries are in LDK's table, so a backup omits them together with the channels.
const NAMESPACE: &str = "recovery";
const STATE_KEY: &str = "loss";
const RESERVE_ADDRESS_KEY: &str = "reserve";
const STARTED_KEY: &str = "started";
const UNFINISHED_KEY: &str = "unfinished";
const UNRECOVERED_KEY: &str = "unrecovered";
/// The ratio of the gap limits for receiving and change addresses. Each attempt to open a channel uses two addresses of
/// the wallet, and only some closes use a change address.
const ADDRESSES_PER_CHANGE: u32 = 5;
/// The number of blocks after a loss in which searches are due: four weeks.
const SEARCH_BLOCKS: u32 = 4_032;
/// The number of blocks in which collected coins should be confirmed.
const CONFIRMATION_TARGET_BLOCKS: u32 = 6;

/// Finds and spends outputs that a node has forgotten. All methods block.
#[derive(Clone)]
pub struct Recovery {
    ldk_store: Arc<LdkStore>,
    keys: Arc<Keys>,
    network: Network,
}

/// An output that a search has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    /// Its value.
    pub amount: Amount,
    /// The height of its block; `None` in the mempool.
    pub height: Option<u32>,
    /// Whether a peer has closed a channel to it by force.
    pub is_channel: bool,
}

/// Why a step of a recovery has failed. It can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The bitcoin node or server does not answer, or refuses a transaction.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The Lightning node refuses.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The database cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An entry cannot be read or written.
    #[error("database: {0}")]
    Entry(#[from] io::Error),
    /// An entry is damaged.
    #[error("damaged entry about a recovery: {0}")]
    Damaged(#[from] serde_json::Error),
    /// The seed gives no key, or an index is too high.
    #[error("cannot derive a key: {0}")]
    Key(#[from] bip32::Error),
}

/// The stored progress of a recovery.
#[derive(Default, Serialize, Deserialize)]
struct RecoveryState {
    /// The heights of the first and of the last search.
    searched: Option<(u32, u32)>,
    coins: Vec<Utxo>,
    /// The sweep to the node's wallet, until it confirms.
    collecting: Option<Transaction>,
}

impl RecoveryState {
    fn is_being_swept(&self, coin: &Utxo) -> bool {
        let mut inputs = self.collecting.iter().flat_map(|it| &it.input);
        inputs.any(|input| input.previous_output == coin.outpoint)
    }

    /// Scans back off exponentially, because each costs thousands of requests to a server, or
    /// minutes of Bitcoin Core.
    fn is_due(&self, height: u32) -> bool {
        self.searched.is_none_or(|(first, last)| {
            let age = last.saturating_sub(first);
            age < SEARCH_BLOCKS && height >= last + age.max(1)
        })
    }
}

impl Recovery {
    /// The default gap limit: the number of addresses that a search tries after the last one with
    /// coins.
    pub const ADDRESSES: u32 = 500;

    /// The recovery of the node that has this `seed`, and keeps its data in `store`.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn new(store: Store, seed: &[u8; 64], network: Network) -> Result<Self, RecoveryError> {
        let (ldk_store, keys) = (LdkStore::new(store)?, Keys::new(seed, network)?);
        Ok(Self { ldk_store: Arc::new(ldk_store), keys: Arc::new(keys), network })
    }

    /// Whether no node has ever tried to start with this database.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn is_fresh(&self) -> Result<bool, RecoveryError> {
        let keys = KVStoreSync::list(&*self.ldk_store, "", "")?;
        let has_node = keys.iter().any(|key| key == CHANNEL_MANAGER_PERSISTENCE_KEY);
        Ok(!has_node && read::<bool>(&self.ldk_store, STARTED_KEY)?.is_none())
    }

    /// Makes [`is_fresh`](Self::is_fresh) false. LDK writes nothing if its start fails.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn note_start(&self) -> Result<(), RecoveryError> {
        self.write(STARTED_KEY, &true)
    }

    /// Whether a withdrawal of the node's funds has started, and its result was not reported to the merchant.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn is_unfinished(&self) -> Result<bool, RecoveryError> {
        Ok(read(&self.ldk_store, UNFINISHED_KEY)?.unwrap_or(false))
    }

    /// Sets the answer of [`is_unfinished`](Self::is_unfinished).
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn set_unfinished(&self, is_unfinished: bool) -> Result<(), RecoveryError> {
        self.write(UNFINISHED_KEY, &is_unfinished)
    }

    /// Sets or clears the warning that the node's lost channels were not recovered.
    pub fn set_unrecovered(&self, is_unrecovered: bool) -> Result<(), RecoveryError> {
        self.write(UNRECOVERED_KEY, &is_unrecovered)
    }

    /// Notes that the seed may have money that the node does not know. A search is due then.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn begin(&self) -> Result<(), RecoveryError> {
        let state = read(&self.ldk_store, STATE_KEY)?.unwrap_or_default();
        self.write(STATE_KEY, &RecoveryState { searched: None, ..state })
    }

    /// Whether a search is due at this height: at once after [`begin`](Self::begin), and then after 1, 2, 4, …
    /// blocks, for four weeks. With `u32::MAX`, this tells whether a search will ever be due.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn is_due(&self, height: u32) -> Result<bool, RecoveryError> {
        Ok(read::<RecoveryState>(&self.ldk_store, STATE_KEY)?
            .is_some_and(|state| state.is_due(height)))
    }

    /// Creates a [`Closer`] for the channels that have no monitor in the database.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn closer(&self) -> Result<Closer, RecoveryError> {
        let monitors =
            KVStoreSync::list(&*self.ldk_store, CHANNEL_MONITOR_PERSISTENCE_PRIMARY_NAMESPACE, "")?;
        let known = monitors.iter().filter_map(|key| {
            let (funding, output) = key.split_once('_')?;
            let funding = funding.parse::<Txid>().ok()?;
            Some(ChannelId::v1_from_funding_txid(funding.as_byte_array(), output.parse().ok()?))
        });
        Ok(Closer::new(&self.keys.ldk_seed, self.network, known.collect()))
    }

    /// Looks for the outputs of closed channels, and for coins of the wallet up to `addresses` after the last
    /// one with coins. The node's balance then contains them. If the node runs, pass it: the channels that it
    /// knows would count twice otherwise.
    ///
    /// # Errors
    /// Fails if the sources or the database fail.
    pub fn search(
        &self,
        sources: &Sources,
        addresses: u32,
        node: Option<&Node>,
    ) -> Result<Vec<Found>, RecoveryError> {
        sources.check_network(self.network)?;
        let height = sources.height()?;
        let change = addresses.div_ceil(ADDRESSES_PER_CHANGE);
        let (mut owners, mut coins) = (KeyPath::of_channels().collect::<Vec<_>>(), Vec::new());
        let (mut scanned, mut ends) = ((0, 0), (addresses, change));
        while scanned != ends {
            owners.extend((scanned.0..ends.0).map(KeyPath::Address));
            owners.extend((scanned.1..ends.1).map(KeyPath::Change));
            scanned = ends;
            for coin in self.unspent(sources, std::mem::take(&mut owners))? {
                match coin.owner {
                    KeyPath::Address(index) => ends.0 = ends.0.max(scan_end(index, addresses)),
                    KeyPath::Change(index) => ends.1 = ends.1.max(scan_end(index, change)),
                    KeyPath::Channel(_) | KeyPath::AnchorChannel(_) => {}
                }
                coins.push(coin);
            }
        }
        let old: RecoveryState = read(&self.ldk_store, STATE_KEY)?.unwrap_or_default();
        self.keep_unless_spent(sources, &old.coins, &mut coins)?;
        for amount in node.map(closed_channels).unwrap_or_default() {
            let same = coins.iter().position(|it| it.owner.is_channel() && it.amount == amount);
            if let Some(index) = same {
                coins.swap_remove(index);
            }
        }
        // Servers omit the UTXOs that the pending sweep spends. Keep them, because the mempool can
        // evict the sweep.
        coins.retain(|coin| !old.is_being_swept(coin));
        coins.extend(old.coins.iter().filter(|coin| old.is_being_swept(coin)).cloned());
        let found = |it: &Utxo| Found {
            amount: it.amount,
            height: it.height,
            is_channel: it.owner.is_channel(),
        };
        let found = coins.iter().map(found).collect();
        let searched = Some((old.searched.map_or(height, |(first, _)| first), height));
        self.write(STATE_KEY, &RecoveryState { searched, coins, ..old })?;
        Ok(found)
    }

    /// Moves the found coins to the wallet of `node`, and sends that transaction again if it is lost. Call it
    /// after each block until it returns zero, which is the amount that has not arrived yet. Coins that are
    /// worth less than their fee are forgotten.
    ///
    /// # Errors
    /// Fails if the sources or the database fail.
    pub fn collect(&self, sources: &Sources, node: &Node) -> Result<Amount, RecoveryError> {
        let Some(mut state) = read::<RecoveryState>(&self.ldk_store, STATE_KEY)? else {
            return Ok(Amount::ZERO);
        };
        let sum = |coins: &[Utxo]| coins.iter().map(|coin| coin.amount).sum();
        let to = state.collecting.as_ref().map(|it| it.output[0].script_pubkey.clone());
        if let Some(sent) = &state.collecting {
            if is_confirmed(node, sent.compute_txid()) == Some(true) {
                state.coins =
                    state.coins.iter().filter(|it| !state.is_being_swept(it)).cloned().collect();
            } else if sources.broadcast(sent).is_ok() {
                return Ok(sum(&state.coins));
            } else if is_confirmed(node, sent.compute_txid()).is_some()
                && !sources.unspent(&[sent.output[0].script_pubkey.clone()])?.is_empty()
            {
                // Some servers reject the rebroadcast of a transaction that they have.
                return Ok(sum(&state.coins));
            }
        }
        // Another wallet with the same seed phrase may have spent UTXOs since the search.
        let is_unknown = |coin: &Utxo| !is_in_wallet(node, coin);
        let owners = state.coins.iter().filter(|it| is_unknown(it)).map(|it| it.owner).collect();
        let mut coins = self.unspent(sources, owners)?;
        state.coins.retain(is_unknown);
        self.keep_unless_spent(sources, &state.coins, &mut coins)?;
        state.coins = coins.into_iter().filter(is_unknown).collect();
        let ready: Vec<_> = state.coins.iter().filter(|it| it.height.is_some()).cloned().collect();
        state.collecting = None;
        if !ready.is_empty() {
            let new = || node.onchain_payment().new_address().map(|it| it.script_pubkey());
            let rate = sources.fee_rate(CONFIRMATION_TARGET_BLOCKS)?;
            state.collecting = self.keys.sweep(&ready, to.map_or_else(new, Ok)?, rate)?;
            let stays = |coin: &&Utxo| coin.height.is_none() || state.is_being_swept(coin);
            state.coins = state.coins.iter().filter(stays).cloned().collect();
        }
        // Store the sweep before the broadcast, so that a restart tracks the same transaction.
        self.write(STATE_KEY, &state)?;
        if let Some(sweep) = &state.collecting {
            sources.broadcast(sweep)?;
        }
        Ok(sum(&state.coins))
    }

    /// The address for deposits to the anchor reserve. It is always the same.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn reserve_address(&self, node: &Node) -> Result<Address, RecoveryError> {
        if let Some(address) =
            read::<Address<NetworkUnchecked>>(&self.ldk_store, RESERVE_ADDRESS_KEY)?
        {
            return Ok(address.assume_checked());
        }
        let address = node.onchain_payment().new_address()?;
        self.write(RESERVE_ADDRESS_KEY, &address)?;
        Ok(address)
    }

    fn unspent(&self, sources: &Sources, owners: Vec<KeyPath>) -> Result<Vec<Utxo>, RecoveryError> {
        let (mut scripts, mut by_script) = (Vec::new(), HashMap::new());
        for owner in owners {
            let script = self.keys.script(owner)?;
            if by_script.insert(script.clone(), owner).is_none() {
                scripts.push(script);
            }
        }
        let found = if scripts.is_empty() { Vec::new() } else { sources.unspent(&scripts)? };
        let mut seen = HashSet::new();
        let coins = found.into_iter().filter(|it| seen.insert(it.outpoint)).filter_map(|it| {
            let owner = *by_script.get(&it.output.script_pubkey)?;
            Some(Utxo { outpoint: it.outpoint, amount: it.output.value, height: it.height, owner })
        });
        Ok(coins.collect())
    }

    /// Adds the confirmed `known` coins that `listed` lacks, unless they are spent. Otherwise one incomplete answer
    /// would end a recovery as a success, and leave the coins behind.
    fn keep_unless_spent(
        &self,
        sources: &Sources,
        known: &[Utxo],
        listed: &mut Vec<Utxo>,
    ) -> Result<(), RecoveryError> {
        for coin in known.iter().filter(|coin| coin.height.is_some()) {
            if listed.iter().any(|other| other.outpoint == coin.outpoint) {
                continue;
            }
            let address = Address::from_script(&self.keys.script(coin.owner)?, self.network)
                .expect("each script of the node has an address");
            if !sources.is_spent(coin.outpoint, &address)? {
                listed.push(coin.clone());
            }
        }
        Ok(())
    }

    fn write(&self, key: &str, entry: &impl Serialize) -> Result<(), RecoveryError> {
        Ok(KVStoreSync::write(&*self.ldk_store, NAMESPACE, "", key, serde_json::to_vec(entry)?)?)
    }
}

pub(crate) fn warning(ldk_store: &LdkStore) -> Option<String> {
    let text = "The Lightning node has started without its data. Stop the shop, and run `till recover` for the money in its old channels.";
    read::<bool>(ldk_store, UNRECOVERED_KEY).ok()??.then(|| text.to_owned())
}

/// The found money that no balance of LDK contains, in satoshis.
pub(crate) fn found_sat(ldk_store: &LdkStore, node: &Node) -> u64 {
    let state = read::<RecoveryState>(ldk_store, STATE_KEY).unwrap_or_else(|error| {
        tracing::error!(%error, "the balance lacks recovered money");
        None
    });
    let Some(state) = state else { return 0 };
    let wallet_has_sweep =
        state.collecting.as_ref().is_some_and(|it| is_confirmed(node, it.compute_txid()).is_some());
    let is_uncounted =
        |it: &&Utxo| !(is_in_wallet(node, it) || wallet_has_sweep && state.is_being_swept(it));
    state.coins.iter().filter(is_uncounted).map(|coin| coin.amount.to_sat()).sum()
}

fn read<T: DeserializeOwned>(ldk_store: &LdkStore, key: &str) -> Result<Option<T>, RecoveryError> {
    match KVStoreSync::read(ldk_store, NAMESPACE, "", key) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        entry => Ok(Some(serde_json::from_slice(&entry?)?)),
    }
}

/// The exclusive end of a scan that tries `gap_limit` indexes after `index`.
fn scan_end(index: u32, gap_limit: u32) -> u32 {
    index.saturating_add(1).saturating_add(gap_limit)
}

/// Whether a transaction is in a block; `None` if the node's wallet does not know it.
fn is_confirmed(node: &Node, id: Txid) -> Option<bool> {
    let kind = node.payment(&PaymentId(id.to_byte_array()))?.kind;
    Some(matches!(kind, PaymentKind::Onchain { status: ConfirmationStatus::Confirmed { .. }, .. }))
}

fn is_in_wallet(node: &Node, coin: &Utxo) -> bool {
    !coin.owner.is_channel() && is_confirmed(node, coin.outpoint.txid).is_some()
}

/// The outputs of closed channels that the node spends by itself. LDK Node names only their amounts.
fn closed_channels(node: &Node) -> Vec<Amount> {
    let balances = node.list_balances();
    let immature = balances.lightning_balances.iter().filter_map(|it| match it {
        LightningBalance::ClaimableAwaitingConfirmations { amount_satoshis, .. } => {
            Some(*amount_satoshis)
        }
        _ => None,
    });
    let swept = balances.pending_balances_from_channel_closures.iter().filter_map(|it| match it {
        PendingSweepBalance::PendingBroadcast { amount_satoshis, .. }
        | PendingSweepBalance::BroadcastAwaitingConfirmation { amount_satoshis, .. } => {
            Some(*amount_satoshis)
        }
        PendingSweepBalance::AwaitingThresholdConfirmations { .. } => None,
    });
    immature.chain(swept).map(Amount::from_sat).collect()
}

#[cfg(test)]
mod tests {
    use warpline_harness::{Fault, FaultyProxy};
    use warpline_regtest::Regtest;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_a_spending_transaction_takes_a_found_coin_away() {
        let bitcoin = Regtest::simulate().await.unwrap();
        let servers = bitcoin.servers().await.unwrap();
        let proxy = FaultyProxy::http(servers.http());
        let sources = Sources::servers(&[proxy.url()]).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let store = warpline_till::open_store(folder.path()).unwrap();
        let recovery = Recovery::new(store, &[7; 64], Network::Regtest).unwrap();
        let script = recovery.keys.script(KeyPath::Address(0)).unwrap();
        let address = Address::from_script(&script, Network::Regtest).unwrap();
        bitcoin.pay(&address, Amount::from_sat(50_000));
        bitcoin.mine(1);
        tokio::task::block_in_place(|| {
            let found = recovery.search(&sources, 1, None).unwrap();
            assert_eq!(found.len(), 1);
            let no_outputs = Fault::changed(|outputs| *outputs = serde_json::json!([]));
            proxy.fail("/scripthash/{hash}/utxo", no_outputs);
            assert_eq!(recovery.search(&sources, 1, None).unwrap(), found);

            let state: RecoveryState = read(&recovery.ldk_store, STATE_KEY).unwrap().unwrap();
            let rate = bitcoin::FeeRate::from_sat_per_vb_u32(2);
            let elsewhere = recovery.keys.script(KeyPath::Address(900)).unwrap();
            let sweep = recovery.keys.sweep(&state.coins, elsewhere, rate).unwrap().unwrap();
            sources.broadcast(&sweep).unwrap();
            assert_eq!(recovery.search(&sources, 1, None).unwrap(), []);
        });
    }

    #[test]
    fn the_pauses_between_searches_double_and_end() {
        let (mut state, mut searches) = (RecoveryState::default(), Vec::new());
        for height in 100..20_000 {
            if state.is_due(height) {
                state.searched = Some((100, height));
                searches.push(height - 100);
            }
        }
        assert_eq!(searches, [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024, 2_048, 4_096]);
    }
}
