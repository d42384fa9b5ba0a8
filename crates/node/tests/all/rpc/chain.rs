//! Chains for the tests.

use std::{fs, path::Path, sync::Arc};

use alloy_consensus::BlockHeader as _;
use alloy_primitives::Bloom;
use warpline_chain::{ChainConfig, EthereumHardforks as _, Genesis};
use warpline_engine::{Engine, EngineConfig, Ethereum, ExecuteOptions, Strategy};
use warpline_node::{
    Chain, ChainOptions, ChainReader, IncomingBlock, Sequencer, SequencerConfig,
    event::{self, EventSender},
};
use warpline_primitives::{CommitObserver, Receipt, RecoveredBlock};
use warpline_replay::{ChainFile, TransactionRoots, decode_block, pre_byzantium_receipts};
use warpline_storage::{Database, Durability, ExecutedBlock, GenesisBlock};

use crate::disk::Disk;

/// A chain, and everything that a node needs to serve it.
pub(crate) struct Served {
    pub(crate) reader: ChainReader,
    pub(crate) chain: ChainConfig,
    pub(crate) engine: Engine,
    pub(crate) events: EventSender,
    /// If there is none, only tests add blocks.
    pub(crate) sequencer: Option<Sequencer>,
}

pub(crate) struct Executed {
    pub(crate) block: RecoveredBlock,
    pub(crate) receipts: Vec<Receipt>,
}

impl Served {
    /// Creates a chain from a genesis file.
    pub(crate) fn new(genesis: &[u8]) -> Self {
        warpline_testkit::set_deadline();
        Self::on(Disk::default(), genesis)
    }

    /// As [`new`](Self::new), on the given disk.
    pub(crate) fn on(disk: Disk, genesis: &[u8]) -> Self {
        let parsed = Genesis::from_json(genesis).unwrap();
        let first = GenesisBlock {
            config: genesis.into(),
            header: parsed.header(Default::default()),
            state: parsed.changes(),
            is_forked: false,
        };
        let reader = ChainReader::new(Database::on_backend(disk, &first).unwrap()).unwrap();
        let chain = parsed.chain().clone();
        let vm = Ethereum::new(Arc::clone(chain.rules_at_genesis()));
        let engine = Engine::new(vm, EngineConfig::with_threads(1)).unwrap();
        Self { reader, chain, engine, events: event::channel(64), sequencer: None }
    }

    /// Imports the chain of the conformance tests.
    pub(crate) fn conformance(folder: &Path) -> Self {
        Self::new(&fs::read(folder.join("genesis.json")).unwrap()).with_blocks(folder)
    }

    /// Imports the blocks of the conformance tests, and starts a sequencer.
    pub(crate) fn with_blocks(self, folder: &Path) -> Self {
        let mut chain = self.open();
        for raw in ChainFile::open(folder.join("chain.rlp")).unwrap() {
            let rlp = raw.unwrap().rlp;
            let block = decode_block(&rlp, self.chain.rules_at_genesis()).unwrap();
            chain.import(IncomingBlock { block, encoded_len: Some(rlp.len()) }).unwrap();
        }
        // The conversations expect that the gas limit approaches this one.
        let config = SequencerConfig { gas_limit: Some(60_000_000), ..SequencerConfig::default() };
        self.sequenced(chain, config)
    }

    /// Opens the chain. Only the result may add blocks.
    pub(crate) fn open(&self) -> Chain {
        let (database, config) = (self.reader.database(), self.chain.clone());
        let options = ChainOptions::default();
        Chain::with_engine(database, config, self.engine.clone(), options).unwrap()
    }

    /// Lets a sequencer own `chain`.
    pub(crate) fn sequenced(self, mut chain: Chain, config: SequencerConfig) -> Self {
        chain.announce_to(self.events.clone());
        let reader = chain.reader().clone();
        let (sequencer, _) = Sequencer::start(chain, config).unwrap();
        Self { reader, sequencer: Some(sequencer), ..self }
    }

    /// Executes a block on the head and appends it. If the state root is zero, the header is
    /// completed.
    pub(crate) fn append(&self, mut block: RecoveredBlock) -> Executed {
        let view = self.reader.database().view().unwrap();
        let parent = view.head().clone();
        let spec = self.chain.rules_after(parent.header.number, parent.total_difficulty);
        let state = view.state();
        let mut trie = state.trie();
        let has_roots = !spec.is_byzantium_active_at_block(block.header.number);
        let mut roots = TransactionRoots::new(trie.clone());
        let mut options = ExecuteOptions::from(Strategy::Sequential);
        if has_roots {
            options = options.observed_by(&mut roots as &mut dyn CommitObserver);
        }
        let engine = self.engine.with_vm(Ethereum::new(spec));
        let output = engine.execute_with(&block, &state, options).unwrap();
        trie.apply(&output.state).unwrap();
        let updates = trie.commit();
        if block.header.state_root.is_zero() {
            let blooms = output.receipts.iter().map(|receipt| *receipt.logs_bloom());
            block.header.logs_bloom = blooms.fold(Bloom::ZERO, |all, bloom| all | bloom);
            block.header.state_root = updates.root;
            block.hash = block.header.hash_slow();
        }
        assert_eq!(block.header.state_root(), updates.root, "block {}", block.header.number);
        let receipts = match has_roots {
            true => pre_byzantium_receipts(&output.receipts, roots.roots().unwrap()),
            false => output.receipts,
        };
        let mut writer = self.reader.database().writer().unwrap();
        let executed = ExecutedBlock {
            block: &block,
            total_difficulty: parent.total_difficulty + block.header.difficulty,
            receipts: &receipts,
            state: &output.state,
            trie: &updates,
            access_list: output.access_list.as_ref(),
        };
        writer.append(&[executed]).unwrap();
        writer.commit(Durability::Deferred).unwrap();
        self.reader.reload().unwrap();
        Executed { block, receipts }
    }

    /// Removes all blocks after `number`.
    pub(crate) fn revert_to(&self, number: u64) {
        let mut writer = self.reader.database().writer().unwrap();
        writer.revert_to(number).unwrap();
        writer.commit(Durability::Deferred).unwrap();
        self.reader.reload().unwrap();
    }
}
