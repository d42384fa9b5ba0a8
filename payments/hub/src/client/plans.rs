//! Stores how the shop pays each [order](warpline_till::Order).

use std::collections::{BTreeSet, HashMap};

use alloy_primitives::{B256, U256};
use bitcoin::hashes::{Hash as _, sha256};
use parking_lot::Mutex;
use redb::{ReadableTable as _, TableDefinition};
use serde::{Deserialize, Serialize};
use warpline_coin::{
    SignedTransaction,
    outbox::{Intent, IntentStore, StoreFault},
};
use warpline_money::Msat;
use warpline_till::store::{self, Store, StoreError};

use crate::{api, swap::in_wei};

const NAME: &str = "orders by the hub";
const PLANS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);

/// How the shop pays an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Plan {
    /// The hub pays the Lightning invoice, and gets locked coins.
    Hub(api::Order),
    /// A transaction pays an account on the chain.
    Payment(Intent),
}

impl Plan {
    fn intent(self) -> Option<Intent> {
        match self {
            Self::Hub(_) => None,
            Self::Payment(intent) => Some(intent),
        }
    }
}

pub(super) struct Plans {
    store: Store,
    /// The orders in flight, and the highest fee of each.
    pub(super) open: Mutex<HashMap<sha256::Hash, Msat>>,
    /// The nonces and the orders of all direct payments. Plans stay after their end, so the outbox needs this index.
    nonces: Mutex<BTreeSet<(u64, B256)>>,
}

impl Plans {
    pub(super) fn open(store: Store) -> Result<Self, StoreError> {
        let nonces = store.write_blocking(|transaction| {
            let mut nonces = BTreeSet::new();
            for row in transaction.open_table(PLANS)?.iter()? {
                let (id, plan) = row?;
                // A damaged plan fails its own order, and no other.
                let intent = store::decode(plan.value(), NAME).ok().and_then(Plan::intent);
                nonces.extend(intent.map(|it| (it.signed.nonce, id.value().into())));
            }
            Ok(nonces)
        })?;
        Ok(Self { store, open: Mutex::default(), nonces: Mutex::new(nonces) })
    }

    pub(super) fn plan(&self, id: sha256::Hash) -> Result<Option<Plan>, StoreError> {
        store::get(&self.store.read()?.open_table(PLANS)?, NAME, id.to_byte_array())
    }

    /// Stores a plan durably, or removes it.
    pub(super) fn set(&self, id: sha256::Hash, plan: Option<Plan>) -> Result<(), StoreError> {
        let id = id.to_byte_array();
        if let Some(Plan::Payment(intent)) = &plan {
            self.nonces.lock().insert((intent.signed.nonce, id.into()));
        }
        self.store.write_blocking(move |transaction| {
            let mut table = transaction.open_table(PLANS)?;
            match plan {
                Some(plan) => store::put(&mut table, NAME, id, &plan),
                None => Ok(table.remove(id).map(drop)?),
            }
        })
    }

    /// Whether an order has this transaction.
    pub(super) fn contains(&self, signed: &SignedTransaction) -> Result<bool, StoreError> {
        let payments = self.payments(signed.nonce)?;
        Ok(payments.iter().flat_map(|(_, it)| it.versions()).any(|it| it.hash == signed.hash))
    }

    fn payment(&self, id: B256) -> Result<Option<Intent>, StoreError> {
        Ok(self.plan(sha256::Hash::from_byte_array(id.0))?.and_then(Plan::intent))
    }

    fn payments(&self, from_nonce: u64) -> Result<Vec<(B256, Intent)>, StoreError> {
        let nonces = self.nonces.lock();
        let ids = nonces.range((from_nonce, B256::ZERO)..).map(|(_, id)| *id);
        ids.filter_map(|id| self.payment(id).map(|it| Some((id, it?))).transpose()).collect()
    }
}

impl IntentStore for Plans {
    fn pending(&self, from_nonce: u64) -> Result<Vec<(B256, Intent)>, StoreFault> {
        Ok(self.payments(from_nonce)?)
    }

    fn get(&self, id: B256) -> Result<Option<Intent>, StoreFault> {
        Ok(self.payment(id)?)
    }

    fn replace(&self, id: B256, intent: Intent) -> Result<bool, StoreFault> {
        Ok(self.store.write_blocking(move |transaction| {
            let mut table = transaction.open_table(PLANS)?;
            let stored = store::get(&table, NAME, id.0)?.and_then(Plan::intent);
            if !stored.is_some_and(|it| intent.follows(&it)) {
                return Ok(false);
            }
            store::put(&mut table, NAME, id.0, &Plan::Payment(intent)).map(|()| true)
        })?)
    }

    fn may_own(&self, hash: B256) -> Result<bool, StoreFault> {
        let payments = self.payments(0)?;
        Ok(payments
            .iter()
            .flat_map(|(_, intent)| intent.versions())
            .all(|version| version.hash != hash))
    }

    /// After a restart, the budget is zero until the shop asks for the order again.
    fn budget(&self, id: B256) -> Result<U256, StoreFault> {
        let max_fee = self.open.lock().get(&sha256::Hash::from_byte_array(id.0)).copied();
        Ok(in_wei(max_fee.unwrap_or(Msat::ZERO)))
    }
}
