//! A pool on the engine. Users have numbers: 0 is the issuer and the auditor.

use alloy_consensus::{Header, Signed, TxLegacy, transaction::Recovered};
use alloy_primitives::{Address, B256, Signature, TxKind, U256, aliases::U48, keccak256};
use alloy_sol_types::{SolCall, SolValue as _, sol};
use warpline_chain::{ChainSpec, EthereumHardfork};
use warpline_coin::{
    confidential::{Contract, Holding, MAX_UNITS, ViewKey, registration},
    issued::IssuedMoney,
};
use warpline_contracts::{CONFIDENTIAL_MONEY, issued_money};
use warpline_engine::{Engine, EngineConfig, Ethereum};
use warpline_primitives::{Key, MemoryState, RecoveredBlock, StateSource as _};

sol! {
    function approve(address spender, uint256 amount);
}

/// When the precompile starts, in Unix seconds.
pub(crate) const FORK: u64 = 1_000_000;
/// What each user has deposited at the start.
pub(crate) const START: u64 = 1 << 24;

pub(crate) fn signer(user: u8) -> Key {
    Key::new(keccak256([user]))
}

pub(crate) fn account(user: u8) -> Address {
    signer(user).address
}

pub(crate) fn key(user: u8) -> ViewKey {
    ViewKey::new(&[user; 64])
}

pub(crate) struct World {
    pub(crate) engine: Engine,
    pub(crate) state: MemoryState,
    pub(crate) time: u64,
    pub(crate) token: Address,
    pub(crate) pool: Address,
}

impl World {
    pub(crate) fn new(chain_id: u64, users: u8) -> Self {
        Self::with_code(&CONFIDENTIAL_MONEY.bytecode, chain_id, users)
    }

    pub(crate) fn with_code(pool_code: &[u8], chain_id: u64, users: u8) -> Self {
        let chain = ChainSpec::at_fork(EthereumHardfork::Cancun, chain_id)
            .with_confidential_time(FORK)
            .unwrap();
        let (engine, [token, pool]) = (
            Engine::new(Ethereum::new(chain), EngineConfig::with_threads(2)).unwrap(),
            [0, 1].map(|it| account(0).create(it)),
        );
        let mut world = Self { engine, state: MemoryState::default(), time: FORK, token, pool };
        let arguments = (token, registration(&key(0)), MAX_UNITS, MAX_UNITS).abi_encode_params();
        for code in [issued_money("Euro", "EUR", 2, false).into(), [pool_code, &arguments].concat()]
        {
            assert_eq!(world.execute(&world.block([(0, TxKind::Create, code)])), [true]);
        }
        assert!(world.call(0, token, &IssuedMoney::allowCall { account: pool }));
        (1..=users).for_each(|user| world.join(user, &key(user)));
        world
    }

    pub(crate) fn join(&mut self, user: u8, key: &ViewKey) {
        let Self { token, pool, .. } = *self;
        assert!(self.call(0, token, &IssuedMoney::allowCall { account: account(user) }));
        assert!(self.call(
            0,
            token,
            &IssuedMoney::issueCall { to: account(user), amount: U256::from(MAX_UNITS) }
        ));
        assert!(self.call(user, token, &approveCall { spender: pool, amount: U256::MAX }));
        assert!(self.call(user, pool, &Contract::registerCall { keyAndProof: registration(key) }));
        assert!(self.call(user, pool, &Contract::depositCall { amount: U48::from(START) }));
    }

    /// Each user can have one of the calls.
    pub(crate) fn block(
        &self,
        calls: impl IntoIterator<Item = (u8, TxKind, Vec<u8>)>,
    ) -> RecoveredBlock {
        let sign = |(user, to, input): (u8, TxKind, Vec<u8>)| {
            let nonce = self.state.account(account(user)).unwrap().map_or(0, |it| it.nonce);
            let call = TxLegacy {
                nonce,
                to,
                input: input.into(),
                gas_limit: if to.is_create() { 8_000_000 } else { 1_000_000 },
                ..TxLegacy::default()
            };
            Recovered::new_unchecked(
                Signed::new_unchecked(call, Signature::test_signature(), B256::ZERO).into(),
                account(user),
            )
        };
        let header = Header {
            number: 1,
            timestamp: self.time,
            gas_limit: 1 << 30,
            base_fee_per_gas: Some(0),
            excess_blob_gas: Some(0),
            parent_beacon_block_root: Some(B256::ZERO),
            ..Header::default()
        };
        RecoveredBlock {
            header,
            hash: B256::ZERO,
            transactions: calls.into_iter().map(sign).collect(),
            ommers: Vec::new(),
            withdrawals: None,
        }
    }

    /// Returns whether each transaction has succeeded.
    pub(crate) fn execute(&mut self, block: &RecoveredBlock) -> Vec<bool> {
        let (output, reference) = (
            self.engine.execute(block, &self.state).unwrap(),
            self.engine.execute_reference(block, &self.state).unwrap(),
        );
        assert_eq!((&output.receipts, &output.state), (&reference.receipts, &reference.state));
        self.state.apply(&output.state);
        output.receipts.iter().map(|it| it.status()).collect()
    }

    pub(crate) fn call(&mut self, user: u8, to: Address, call: &impl SolCall) -> bool {
        self.execute(&self.block([(user, to.into(), call.abi_encode())]))[0]
    }

    /// What `holdingOf` would return.
    pub(crate) fn stored(&self, user: u8) -> Vec<u8> {
        let first: U256 =
            keccak256((account(user), CONFIDENTIAL_MONEY.slot("holdings")).abi_encode()).into();
        (0..11)
            .flat_map(|it| {
                self.state.storage(self.pool, first + U256::from(it)).unwrap().to_be_bytes::<32>()
            })
            .collect()
    }

    pub(crate) fn holding(&self, user: u8) -> Holding {
        Holding::read(&self.stored(user)).unwrap()
    }

    pub(crate) fn payment(&self, from: u8, to: u8, units: u64) -> Option<Contract::payCall> {
        let proven =
            key(from).pay(&self.holding(from), key(to).public(), key(0).public(), units)?;
        Some(Contract::payCall {
            to: account(to),
            tag: B256::ZERO,
            copy: proven.copy.map(B256::new),
            proof: proven.proof.into(),
        })
    }

    pub(crate) fn withdrawal(&self, user: u8, units: u64) -> Option<Contract::withdrawCall> {
        let proven = key(user).withdraw(&self.holding(user), units)?;
        Some(Contract::withdrawCall {
            amount: U48::from(units),
            copy: proven.copy.map(B256::new),
            proof: proven.proof.into(),
        })
    }
}
