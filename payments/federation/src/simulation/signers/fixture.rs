//! A peg with one operator, whose node shows whatever a test wants.

use std::{ops::RangeInclusive, sync::Arc};

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::SolCall as _;
use bitcoin::{
    Amount, Network,
    key::{Keypair, Secp256k1, XOnlyPublicKey},
};
use parking_lot::Mutex;
use warpline_chain::{BlockSignature, CreditSource as _, Credits, PEG_ADDRESS, PegRules as _};
use warpline_coin::outbox::OutboxError;
use warpline_coin::{ChainNodeError, satoshis, wei};
use warpline_peg::{Anchor, Facts, Group, Limits, Sweep, Terms, Version};
use warpline_primitives::Key;

use crate::{
    Acceptance, AddressBook, Description, FirstTreasury, Follower, Notice, Operator, PegConfig,
    certificate::Certificate,
    chain::{
        contract::{acceptCall, withdrawCall},
        source::{ChainBlock, ChainSource},
    },
    error::OperatorError,
    simulation::{
        bitcoin_network::{Bitcoin, Bitcoind},
        ledger::{Block, CHAIN_ID, Transaction},
    },
};

pub(super) const USER: Address = Address::repeat_byte(61);
pub(super) const SEQUENCER: u8 = 2;

fn key(byte: u8) -> Keypair {
    Keypair::from_seckey_slice(&Secp256k1::new(), &[byte; 32]).unwrap()
}

pub(super) fn public(byte: u8) -> XOnlyPublicKey {
    key(byte).x_only_public_key().0
}

#[derive(Debug, Default)]
pub(super) struct Node {
    /// By number. They need not be one branch.
    pub(super) blocks: Vec<Arc<Block>>,
    /// A function of the contract, with the answer that the node invents.
    pub(super) lie: Option<([u8; 4], Vec<u8>)>,
    pub(super) hides_credits: bool,
    pub(super) served_blocks: usize,
}

impl Drop for Node {
    /// Drops the newest block first. Each block owns its parent, so the default order would free
    /// the whole branch recursively, and overflow the stack.
    fn drop(&mut self) {
        while self.blocks.pop().is_some() {}
    }
}

impl Node {
    fn by_hash(&self, hash: &[u8; 32]) -> &Block {
        self.blocks.iter().rfind(|it| it.hash == hash).unwrap()
    }
}

impl ChainSource for Mutex<Node> {
    fn chain_id(&self) -> Result<u64, ChainNodeError> {
        Ok(CHAIN_ID)
    }

    fn newest(&self) -> Result<Anchor, ChainNodeError> {
        Ok(self
            .lock()
            .blocks
            .last()
            .map(|it| Anchor { block: it.number(), hash: it.hash.0 })
            .unwrap())
    }

    fn blocks(&self, numbers: RangeInclusive<u64>) -> Result<Vec<ChainBlock>, ChainNodeError> {
        let mut node = self.lock();
        let blocks = numbers.map_while(|number| {
            let block = node.blocks.get(usize::try_from(number).unwrap())?;
            let withdrawals =
                if node.hides_credits { Vec::new() } else { block.withdrawals.clone() };
            Some(ChainBlock { header: block.header.clone(), withdrawals })
        });
        let blocks: Vec<_> = blocks.collect();
        node.served_blocks += blocks.len();
        Ok(blocks)
    }

    fn have_acceptances(&self, blocks: &[B256]) -> Result<Vec<bool>, ChainNodeError> {
        Ok(blocks.iter().map(|it| self.lock().by_hash(it).has_acceptance()).collect())
    }

    fn call(&self, input: Bytes, at: &Anchor) -> Result<Bytes, ChainNodeError> {
        let node = self.lock();
        Ok(match &node.lie {
            Some((selector, answer)) if input.starts_with(selector) => answer.clone().into(),
            _ => node.by_hash(&at.hash).call(input).unwrap(),
        })
    }

    fn slot(&self, slot: U256, at: &Anchor) -> Result<U256, ChainNodeError> {
        Ok(self.lock().by_hash(&at.hash).state.storage.get(&slot).copied().unwrap_or_default())
    }

    fn certificates(&self, _: u64) -> Result<Vec<Certificate>, ChainNodeError> {
        Ok(Vec::new())
    }

    fn last_missing_block(&self) -> Result<u64, ChainNodeError> {
        Ok(0)
    }

    fn tend(&self, _: &Key) -> Vec<String> {
        Vec::new()
    }

    fn transact(&self, _: &Key, _: Bytes) -> Result<B256, OutboxError> {
        unreachable!("the tests put transactions into blocks themselves")
    }

    fn accounts(
        &self,
        accounts: &[Address],
        at: &Anchor,
    ) -> Result<Vec<(u64, U256)>, ChainNodeError> {
        Ok(self.lock().by_hash(&at.hash).state.accounts(accounts))
    }

    fn balance(&self, account: Address) -> Result<Amount, ChainNodeError> {
        Ok(satoshis(self.lock().blocks.last().unwrap().state.balance(account)))
    }
}

pub(super) struct Fixture {
    pub(super) description: Description,
    pub(super) bitcoin: Arc<Mutex<Bitcoin>>,
    pub(super) node: Arc<Mutex<Node>>,
    pub(super) operator: Operator,
    /// Makes blocks and transactions unique.
    serial: usize,
}

impl Fixture {
    /// A peg whose operators have funded the treasury with 1,000,000 satoshis, and whose user has
    /// the credit for a deposit of 500,000.
    pub(super) fn new(version: Version) -> Self {
        let config = PegConfig {
            network: Network::Regtest,
            confirmations: 1,
            operators: Group::new(1, vec![public(1)]).unwrap(),
            emergency: Group::new(1, vec![public(100)]).unwrap(),
            treasury: None,
        };
        let (mut bitcoin, value) = (Bitcoin::new(), Amount::from_sat(1_000_000));
        let description = Description::new(config, version);
        let output = bitcoin.pay(description.peg().treasury_address().script_pubkey(), value);
        bitcoin.mine();
        let description =
            description.with_treasury(FirstTreasury { output, value, height: bitcoin.height() });
        let bitcoin = Arc::new(Mutex::new(bitcoin));
        let node = Arc::new(Mutex::new(Node::default()));
        node.lock().blocks.push(Block::genesis(&description.genesis(CHAIN_ID)));
        let operator = operator(&description, &bitcoin, &node);
        let mut fixture = Self { description, bitcoin, node, operator, serial: 0 };
        fixture.deposit(USER.into(), 500_000);
        fixture.settle();
        fixture
    }

    /// The operator after the loss of its disk.
    pub(super) fn wiped(&self) -> Operator {
        operator(&self.description, &self.bitcoin, &self.node)
    }

    pub(super) fn restart(&mut self) {
        self.operator = self.wiped().with_saved(self.operator.saved());
    }

    pub(super) fn head(&self) -> Arc<Block> {
        Arc::clone(self.node.lock().blocks.last().unwrap())
    }

    /// Lets the node show the branch that ends with `head`.
    pub(super) fn show(&self, head: &Arc<Block>) {
        let mut blocks: Vec<_> = head.branch().cloned().collect();
        blocks.reverse();
        self.node.lock().blocks = blocks;
    }

    /// Replaces the blocks after `ancestor` with a longer branch.
    pub(super) fn fork(&mut self, ancestor: &Arc<Block>) {
        let length = self.head().number() - ancestor.number() + 1;
        self.show(ancestor);
        self.grow(length);
    }

    pub(super) fn grow(&mut self, blocks: u64) {
        (0..blocks).for_each(|_| self.make(&[], |_| {}, |_| {}));
    }

    /// Adds a block. `cheat` changes its credits, and `tamper` changes the signed block.
    pub(super) fn make(
        &mut self,
        transactions: &[Transaction],
        cheat: impl FnOnce(&mut Credits),
        tamper: impl FnOnce(&mut Block),
    ) {
        let (parent, source) = (self.head(), &self.operator.bitcoin);
        source.update().unwrap();
        let mut credits = source.next(&parent.header);
        cheat(&mut credits);
        self.serial += 1;
        let mut block = parent.child(self.serial as u64, transactions, credits, source.upgrade());
        if source.needs_signature(block.number()) {
            let digest = BlockSignature::digest(&block.header, &block.withdrawals);
            let signature = BlockSignature(source.sign(block.number(), digest).unwrap());
            block.withdrawals.extend(signature.withdrawals());
        }
        tamper(&mut block);
        self.node.lock().blocks.push(block.seal());
    }

    fn send(&mut self, value: U256, input: Vec<u8>) {
        let (id, input) = (self.serial, input.into());
        let transaction =
            Transaction { id, from: USER, to: PEG_ADDRESS, value, input, ..Default::default() };
        self.make(&[transaction], |_| {}, |_| {});
    }

    pub(super) fn deposit(&mut self, recipient: [u8; 20], amount_sat: u64) {
        let notice = Notice { terms: Terms { recipient, owner: public(50) }, paid: None };
        let script = self.operator.notice(&notice).unwrap().0.script_pubkey();
        self.bitcoin.lock().pay(script, Amount::from_sat(amount_sat));
        self.bitcoin.lock().mine();
        self.grow(1);
    }

    /// Requests a withdrawal, and returns the proposal to accept it. All earlier ones must be accepted.
    pub(super) fn request(&mut self, amount_sat: u64) -> Acceptance {
        let position = self.head().state.requests.len() as u64;
        let script = [&[0x00, 0x14][..], &[9; 20]].concat().into();
        self.send(
            wei(Amount::from_sat(amount_sat)),
            withdrawCall { script, maxFee: 5_000 }.abi_encode(),
        );
        Acceptance { position, ids: vec![position] }
    }

    /// Returns whether the contract takes the signature.
    pub(super) fn submit(&mut self, acceptance: &Acceptance, signature: Bytes) -> bool {
        let call = acceptCall { ids: acceptance.ids.clone(), signatures: vec![signature] };
        self.send(U256::ZERO, call.abi_encode());
        self.head().has_acceptance()
    }

    /// Requests a withdrawal, and lets the operator accept it. Returns the signature.
    pub(super) fn withdraw(&mut self, amount_sat: u64) -> Bytes {
        let acceptance = self.request(amount_sat);
        let signature = self.operator.accept(&acceptance).unwrap();
        assert!(self.submit(&acceptance, signature.clone()));
        signature
    }

    /// A sweep with all deposits and accepted withdrawals.
    pub(super) fn plan(&self) -> Sweep {
        let anchor = self.operator.newest().unwrap();
        let Facts { treasury, peg_outs, usual_fee_rate, .. } =
            self.operator.policy_inputs(&anchor, &[]).unwrap().facts;
        let peg_ins = self.operator.bitcoin.history().waiting(0);
        Sweep { treasury, peg_ins, peg_outs, anchor, fee_rate: usual_fee_rate }
    }

    /// Puts the next sweep into the mempool.
    pub(super) fn sweep(&self) -> Result<Sweep, OperatorError> {
        let sweep = self.plan();
        let mut unsigned = sweep.build(self.operator.bitcoin.peg())?;
        unsigned.add(public(1), self.operator.sign(&sweep)?)?;
        self.operator.bitcoin.node().send(&unsigned.complete()?)?;
        Ok(sweep)
    }

    /// Confirms the next sweep, and adds the block with its credits.
    pub(super) fn settle(&mut self) {
        self.sweep().unwrap();
        self.bitcoin.lock().mine();
        self.grow(1);
    }

    pub(super) fn check(&self) -> Result<(), OperatorError> {
        self.operator.follow_chain(|| false)
    }
}

fn operator(
    description: &Description,
    bitcoin: &Arc<Mutex<Bitcoin>>,
    node: &Arc<Mutex<Node>>,
) -> Operator {
    let mut follower =
        Follower::in_memory(description, Bitcoind::new(bitcoin), Vec::new()).unwrap();
    if description.has_makers() {
        follower = follower.with_maker_key(key(SEQUENCER)).unwrap();
    }
    let addresses = AddressBook::in_memory(Default::default());
    Operator::with_chain_source(
        key(1),
        Arc::new(follower),
        Arc::clone(node) as _,
        addresses,
        Limits::default(),
    )
}
