//! Users who deposit, pay each other, withdraw and cancel.

use alloy_primitives::{Address, U256, address};
use alloy_sol_types::SolCall as _;
use bitcoin::Amount;
use rand::{
    RngExt as _,
    seq::{IndexedMutRandom as _, IndexedRandom as _, IteratorRandom as _},
};
use warpline_chain::PEG_ADDRESS;
use warpline_peg::Terms;

use super::{
    ledger::{Status, Transaction},
    oracle::WEI_PER_SAT,
    world::{MACHINES, USER_KEY, World, public_key},
};
use crate::{
    Notice,
    chain::contract::{cancelCall, withdrawCall},
};

/// The users' accounts. The last one belongs to the secret key 1, so it can sign forced
/// withdrawals.
pub(super) const USERS: [Address; 3] = [
    Address::repeat_byte(0xa1),
    Address::repeat_byte(0xa2),
    address!("7E5F4552091A69125d5DfCb7b8C2659029395Bdf"),
];
/// A withdrawal's fee limit. It covers the usual bitcoin fee rate, but not the highest simulated
/// one.
pub(super) const MAX_FEE_SAT: u64 = 3_000;
pub(super) const MIN_WITHDRAWAL_SAT: u64 = 5_000;

/// The recipient and the refund key, from which the user's deposit address derives.
pub(super) fn terms(user: Address) -> Terms {
    Terms { recipient: user.into_array(), owner: public_key(USER_KEY) }
}

impl World {
    /// Lets a user act on what some node shows.
    pub(super) fn run_user(&mut self) {
        let [user, other] = [(); 2].map(|()| *USERS.choose(&mut self.rng).unwrap());
        let [node, client] = [(); 2].map(|()| self.rng.random_range(0..MACHINES));
        let Some(head) = self.head_of(node, client) else { return };
        let part = head.state.balance(user) / U256::from(self.rng.random_range(1..=3_u64));
        match self.rng.random_range(0..12) {
            0..2 => self.deposit(user),
            2..4 if !part.is_zero() => {
                self.event_log.add("work transfers", 1);
                self.send(Transaction { from: user, to: other, value: part, ..Default::default() });
            }
            4..9 => self.withdraw(user, part),
            9 => {
                let requests = head.state.requests.iter().enumerate();
                let open = requests.filter(|(_, it)| it.status == Status::Open);
                if let Some((id, request)) = open.choose(&mut self.rng) {
                    let input = cancelCall { id: U256::from(id) }.abi_encode().into();
                    let from = request.sender;
                    self.send(Transaction { from, to: PEG_ADDRESS, input, ..Default::default() });
                }
            }
            _ => {}
        }
    }

    /// Asks a single operator for an address, and pays to it, or to the one that the user got first.
    pub(super) fn deposit(&mut self, user: Address) {
        let signer = self.signers.choose_mut(&mut self.rng).unwrap();
        let Some(operator) = &signer.operator else { return };
        let Ok((address, _)) = operator.notice(&Notice { terms: terms(user), paid: None }) else {
            return;
        };
        let first = self.first_addresses.entry(user).or_insert_with(|| address.clone());
        let address = if self.rng.random_ratio(1, 3) { first.clone() } else { address };
        let value = Amount::from_sat(self.rng.random_range(20_000..1_000_000));
        let output = self.bitcoin.lock().pay(address.script_pubkey(), value);
        self.event_log.note(format_args!("  {user:#} deposits {value} in {output}"));
        signer.registered_deposits.push(output);
        self.oracle.deposits.insert(output, user);
    }

    /// Withdraws the whole satoshis of `wei` to a new bitcoin address.
    pub(super) fn withdraw(&mut self, from: Address, wei: U256) {
        let satoshis = wei / WEI_PER_SAT;
        if satoshis < U256::from(MIN_WITHDRAWAL_SAT) {
            return;
        }
        let script = [&[0, 20][..], &self.rng.random::<[u8; 20]>()].concat().into();
        let max_fee = if self.setup.version.rules().skips_peg_outs {
            *[700, MAX_FEE_SAT, satoshis.to::<u64>() / 2].choose(&mut self.rng).unwrap()
        } else {
            MAX_FEE_SAT
        };
        let input = withdrawCall { script, maxFee: max_fee }.abi_encode().into();
        self.event_log.note(format_args!("  {from:#} withdraws {satoshis} sat"));
        let value = satoshis * WEI_PER_SAT;
        self.send(Transaction { from, to: PEG_ADDRESS, value, input, ..Default::default() });
    }
}
