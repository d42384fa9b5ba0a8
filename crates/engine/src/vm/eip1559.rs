//! revm's form of the most common type of transaction (EIP-1559).

use alloy_consensus::{TxEip1559, TxType};
use alloy_primitives::Address;
use revm::context::TxEnv;

/// The same as alloy-evm's `from_recovered_tx`, which also builds and checks a default [`TxEnv`] in each call.
pub(super) fn tx_env(tx: &TxEip1559, caller: Address) -> TxEnv {
    TxEnv {
        tx_type: TxType::Eip1559.into(),
        caller,
        gas_limit: tx.gas_limit,
        gas_price: tx.max_fee_per_gas,
        kind: tx.to,
        value: tx.value,
        data: tx.input.clone(),
        nonce: tx.nonce,
        chain_id: Some(tx.chain_id),
        access_list: tx.access_list.clone(),
        gas_priority_fee: Some(tx.max_priority_fee_per_gas),
        blob_hashes: Vec::new(),
        max_fee_per_blob_gas: 0,
        authorization_list: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use alloy_eips::eip2930::AccessListItem;
    use alloy_evm::FromRecoveredTx;
    use alloy_primitives::{B256, TxKind, U256};

    use super::*;

    #[test]
    fn each_field_is_that_of_alloy_evm() {
        let listed = AccessListItem {
            address: Address::repeat_byte(1),
            storage_keys: vec![B256::repeat_byte(2)],
        };
        let call = TxEip1559 {
            chain_id: 3,
            nonce: 4,
            gas_limit: 5,
            max_fee_per_gas: 6,
            max_priority_fee_per_gas: 7,
            to: TxKind::Call(Address::repeat_byte(8)),
            value: U256::from(9),
            access_list: vec![listed].into(),
            input: vec![10].into(),
        };
        let caller = Address::repeat_byte(11);
        for tx in [call, TxEip1559 { to: TxKind::Create, ..TxEip1559::default() }] {
            assert_eq!(tx_env(&tx, caller), TxEnv::from_recovered_tx(&tx, caller));
        }
    }
}
