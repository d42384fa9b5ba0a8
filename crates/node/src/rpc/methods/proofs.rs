//! `eth_getProof`: proofs of accounts and slots against a state root (EIP-1186).

use alloy_eips::BlockId;
use alloy_primitives::Address;
use alloy_rpc_types_eth::{EIP1186AccountProofResponse, EIP1186StorageProof};
use alloy_serde::JsonStorageKey;
use warpline_storage::StorageError;
use warpline_trie::{AccountProof, SlotProof, StateTrie};

use super::{
    Argument, ArgumentError, Call, Json, Registry, RpcError, args::Slot, blocks::resolve, state,
};

/// Maximum number of slots in one call.
const MAX_SLOTS: usize = 1024;

pub(super) fn register(methods: &mut Registry) {
    methods.heavy("eth_getProof", proof);
}

#[derive(Debug)]
struct Slots(Vec<Slot>);

impl Argument for Slots {
    fn parse(json: &str) -> Result<Self, ArgumentError> {
        let Json(slots) = Json::<Vec<Slot>>::parse(json)?;
        let found = slots.len();
        if found > MAX_SLOTS {
            return Err(ArgumentError::TooManySlots { found, max: MAX_SLOTS });
        }
        Ok(Self(slots))
    }
}

/// Returns the trie after a block. If the node imitates anvil, the trie includes later changes by
/// methods such as `anvil_setBalance`, although proofs then lead to another root than the block's.
fn trie(call: &Call, block: Option<BlockId>) -> Result<StateTrie, RpcError> {
    let view = call.written_view()?;
    if call.node.follows_anvil() {
        return Ok(state::state(call, block)?.edited_trie()?);
    }
    let number = resolve(&view, block)?;
    call.check_history(&view, number)?;
    Ok(view.stored().state_at(number)?.until(call.deadline.at()).trie())
}

fn proof(
    call: &Call,
    (address, Slots(requested), block): (Address, Slots, Option<BlockId>),
) -> Result<EIP1186AccountProofResponse, RpcError> {
    let numbers: Vec<_> = requested.iter().map(|slot| slot.number).collect();
    let proof = trie(call, block)?.proof(address, &numbers).map_err(StorageError::from)?;
    let AccountProof { address, account, storage_root, nodes, slots } = proof;
    let account = account.unwrap_or_default();
    let storage_proof = requested.iter().zip(slots).map(|(requested, proof)| {
        let SlotProof { slot, value, nodes } = proof;
        // The response writes each slot in the same form as the request.
        let key = match requested.is_hash {
            true => JsonStorageKey::Hash(slot.into()),
            false => JsonStorageKey::Number(slot),
        };
        EIP1186StorageProof { key, value, proof: nodes }
    });
    Ok(EIP1186AccountProofResponse {
        address,
        balance: account.balance,
        code_hash: account.code_hash,
        nonce: account.nonce,
        storage_hash: storage_root,
        account_proof: nodes,
        storage_proof: storage_proof.collect(),
    })
}
