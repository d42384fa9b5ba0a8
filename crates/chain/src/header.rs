//! The rules for a header that depend only on the parent header and the fork schedule.
//!
//! Cheap checks come first. Roots, bloom and gas used can only be checked after execution.

use std::fmt;

use alloy_consensus::{Header, constants::MAXIMUM_EXTRA_DATA_SIZE};
use alloy_eips::eip4844::DATA_GAS_PER_BLOB;
use alloy_hardforks::{EthereumHardfork, EthereumHardforks};
use alloy_primitives::{B64, B256, Bytes, U256};

use crate::ChainSpec;

/// The extra data of the first blocks of the DAO fork.
const DAO_EXTRA_DATA: &[u8] = b"dao-hard-fork";

/// The number of blocks with [`DAO_EXTRA_DATA`].
const DAO_EXTRA_DATA_BLOCKS: u64 = 10;

/// The gas limit may change by less than the parent's limit divided by this number.
const GAS_LIMIT_BOUND_DIVISOR: u64 = 1024;

/// The smallest gas limit.
const MIN_GAS_LIMIT: u64 = 5000;

/// The largest gas limit (EIP-1985).
const MAX_GAS_LIMIT: u64 = i64::MAX.unsigned_abs();

fn too_early(fork: EthereumHardfork, before: EthereumHardfork) -> String {
    if fork == before {
        return format!("{fork} is active, and this version lacks its rules: update Warpline");
    }
    format!("{fork} is active before {before}")
}

/// A header field that only some forks have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderField {
    /// The base fee, since London (EIP-1559).
    BaseFee,
    /// The withdrawals root, since Shanghai (EIP-4895).
    WithdrawalsRoot,
    /// The blob gas used, since Cancun (EIP-4844).
    BlobGasUsed,
    /// The excess blob gas, since Cancun (EIP-4844).
    ExcessBlobGas,
    /// The root of the parent beacon block, since Cancun (EIP-4788).
    ParentBeaconBlockRoot,
    /// The hash of the execution requests, since Prague (EIP-7685).
    RequestsHash,
    /// The hash of the block access list, since Amsterdam (EIP-7928).
    BlockAccessListHash,
    /// The slot number, since Amsterdam (EIP-7843).
    SlotNumber,
}

impl fmt::Display for HeaderField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BaseFee => "base fee",
            Self::WithdrawalsRoot => "withdrawals root",
            Self::BlobGasUsed => "blob gas used",
            Self::ExcessBlobGas => "excess blob gas",
            Self::ParentBeaconBlockRoot => "parent beacon block root",
            Self::RequestsHash => "requests hash",
            Self::BlockAccessListHash => "block access list hash",
            Self::SlotNumber => "slot number",
        })
    }
}

/// A header is not a valid child of its parent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The parent hash is not the hash of the parent.
    #[error("parent hash: expected {expected}, found {found}")]
    ParentHash {
        /// The parent's hash.
        expected: B256,
        /// The parent hash in the header.
        found: B256,
    },
    /// The number is not the parent's number plus one.
    #[error("block number: expected the one after {parent}, found {found}")]
    Number {
        /// The parent's number.
        parent: u64,
        /// The header's number.
        found: u64,
    },
    /// The timestamp is not later than the parent's timestamp.
    #[error("timestamp {found} is not after the parent's {parent}")]
    Timestamp {
        /// The parent's timestamp in seconds.
        parent: u64,
        /// The header's timestamp in seconds.
        found: u64,
    },
    /// The extra data is too long.
    #[error("extra data of {found} bytes, at most {max} are allowed")]
    ExtraDataLength {
        /// The limit in bytes.
        max: usize,
        /// The length of the extra data.
        found: usize,
    },
    /// One of the first ten blocks of the DAO fork lacks the extra data of the fork.
    #[error("expected the extra data of the DAO fork, found {found}")]
    DaoExtraData {
        /// The extra data in the header.
        found: Bytes,
    },
    /// The block has the extra data of the DAO fork, but this chain does not follow the fork.
    #[error("extra data of the DAO fork, which this chain does not follow")]
    DaoExtraDataRefused,
    /// A fork is active before a fork that it builds on. The rules for such a block are undefined.
    /// Either the fork schedule is wrong, or a proof-of-work block comes too late.
    ///
    /// If `fork` and `before` are the same, this program does not implement the fork.
    #[error("{}", too_early(*fork, *before))]
    ForkTooEarly {
        /// The active fork.
        fork: EthereumHardfork,
        /// The earlier fork, which is not active yet.
        before: EthereumHardfork,
    },
    /// The gas limit is outside the range that is allowed for all blocks.
    #[error("gas limit {found} is not within {min}..={max}")]
    GasLimitBounds {
        /// The smallest gas limit.
        min: u64,
        /// The largest gas limit.
        max: u64,
        /// The header's gas limit.
        found: u64,
    },
    /// The gas limit differs too much from the parent's gas limit.
    #[error("gas limit {found} is {step} or more away from the parent's {parent}")]
    GasLimitStep {
        /// The parent's gas limit. It is doubled for the first London block.
        parent: u64,
        /// The smallest difference that is not allowed.
        step: u64,
        /// The header's gas limit.
        found: u64,
    },
    /// The gas used exceeds the gas limit.
    #[error("gas used {used} exceeds the gas limit {limit}")]
    GasUsed {
        /// The gas limit.
        limit: u64,
        /// The gas used.
        used: u64,
    },
    /// The difficulty is wrong.
    #[error("difficulty: expected {expected}, found {found}")]
    Difficulty {
        /// The difficulty that follows from the parent.
        expected: U256,
        /// The header's difficulty.
        found: U256,
    },
    /// The nonce is not zero after the merge (EIP-3675).
    #[error("nonce {found} after the merge")]
    Nonce {
        /// The header's nonce.
        found: B64,
    },
    /// The block has ommers after the merge (EIP-3675).
    #[error("ommers hash {found} after the merge")]
    OmmersHash {
        /// The header's ommers hash.
        found: B256,
    },
    /// The header lacks a field that the fork requires.
    #[error("the {0} is missing")]
    FieldMissing(HeaderField),
    /// The header has a field that the fork does not have.
    #[error("the {0} does not belong to this fork")]
    FieldForbidden(HeaderField),
    /// The base fee is wrong (EIP-1559).
    #[error("base fee: expected {expected}, found {found}")]
    BaseFee {
        /// The base fee that follows from the parent, in wei per gas.
        expected: u64,
        /// The header's base fee, in wei per gas.
        found: u64,
    },
    /// The blob gas used exceeds the limit, or is not a multiple of the blob gas of one blob.
    #[error("blob gas used {found} is not a multiple of {step} up to {max}")]
    BlobGasUsed {
        /// The limit of a block.
        max: u64,
        /// The blob gas of one blob.
        step: u64,
        /// The header's blob gas used.
        found: u64,
    },
    /// The excess blob gas is wrong (EIP-4844, EIP-7918).
    #[error("excess blob gas: expected {expected}, found {found}")]
    ExcessBlobGas {
        /// The excess blob gas that follows from the parent.
        expected: u64,
        /// The header's excess blob gas.
        found: u64,
    },
}

impl ChainSpec {
    /// Checks `header` against its `parent`, which must be valid.
    ///
    /// This does not check proof of work: see [`Ethash`](crate::Ethash). Roots, bloom and gas used
    /// must be checked after execution.
    ///
    /// # Errors
    /// The first broken rule.
    pub fn validate_header(&self, header: &Header, parent: &Header) -> Result<(), HeaderError> {
        self.validate_header_values(header, parent)?;
        let expected = parent.hash_slow();
        if header.parent_hash != expected {
            return Err(HeaderError::ParentHash { expected, found: header.parent_hash });
        }
        Ok(())
    }

    /// As [`validate_header`](Self::validate_header), but without the check of the parent hash.
    pub(crate) fn validate_header_values(
        &self,
        header: &Header,
        parent: &Header,
    ) -> Result<(), HeaderError> {
        if parent.number.checked_add(1) != Some(header.number) {
            return Err(HeaderError::Number { parent: parent.number, found: header.number });
        }
        let is_equal = header.timestamp == parent.timestamp;
        let is_earlier = header.timestamp < parent.timestamp && self.dev_rules().is_none();
        if is_earlier || (is_equal && !self.allows_equal_timestamps()) {
            let (parent, found) = (parent.timestamp, header.timestamp);
            return Err(HeaderError::Timestamp { parent, found });
        }
        self.validate_forks(header)?;
        self.validate_fields(header)?;
        self.validate_extra_data(header)?;
        self.validate_gas(header, parent)?;
        self.validate_seal(header, parent)?;
        self.validate_blob_gas(header, parent)
    }

    /// Checks that the merge comes after London and before Shanghai.
    ///
    /// The schedule cannot show this, because it activates London by block number, the merge by
    /// total difficulty, and Shanghai by time.
    fn validate_forks(&self, header: &Header) -> Result<(), HeaderError> {
        if let Some(fork) = self.unknown_fork_at(header) {
            return Err(HeaderError::ForkTooEarly { fork, before: fork });
        }
        let (paris, london) = (EthereumHardfork::Paris, EthereumHardfork::London);
        let merged = self.is_merged(header.number);
        if merged && !self.is_london_active_at_block(header.number) {
            return Err(HeaderError::ForkTooEarly { fork: paris, before: london });
        }
        if !merged && self.is_shanghai_active_at_timestamp(header.timestamp) {
            let fork = EthereumHardfork::Shanghai;
            return Err(HeaderError::ForkTooEarly { fork, before: paris });
        }
        Ok(())
    }

    /// Checks that the header has exactly the fields of its fork.
    fn validate_fields(&self, header: &Header) -> Result<(), HeaderError> {
        let active = |fork| {
            let condition = self.ethereum_fork_activation(fork);
            condition.active_at_timestamp_or_number(header.timestamp, header.number)
        };
        let london = active(EthereumHardfork::London);
        let shanghai = active(EthereumHardfork::Shanghai);
        let cancun = active(EthereumHardfork::Cancun);
        let prague = active(EthereumHardfork::Prague);
        let lists = self.block_access_lists_at(header.timestamp);
        let has_slot = header.slot_number.is_some();
        let slot = self.slot_numbers_at(header.timestamp)
            || has_slot && active(EthereumHardfork::Amsterdam);
        let fields = [
            (HeaderField::BaseFee, header.base_fee_per_gas.is_some(), london),
            (HeaderField::WithdrawalsRoot, header.withdrawals_root.is_some(), shanghai),
            (HeaderField::BlobGasUsed, header.blob_gas_used.is_some(), cancun),
            (HeaderField::ExcessBlobGas, header.excess_blob_gas.is_some(), cancun),
            (HeaderField::ParentBeaconBlockRoot, header.parent_beacon_block_root.is_some(), cancun),
            (HeaderField::RequestsHash, header.requests_hash.is_some(), prague),
            (HeaderField::BlockAccessListHash, header.block_access_list_hash.is_some(), lists),
            (HeaderField::SlotNumber, has_slot, slot),
        ];
        for (field, present, required) in fields {
            match (present, required) {
                (false, true) => return Err(HeaderError::FieldMissing(field)),
                (true, false) => return Err(HeaderError::FieldForbidden(field)),
                _ => {}
            }
        }
        Ok(())
    }

    fn validate_extra_data(&self, header: &Header) -> Result<(), HeaderError> {
        let found = header.extra_data.len();
        if found > MAXIMUM_EXTRA_DATA_SIZE {
            return Err(HeaderError::ExtraDataLength { max: MAXIMUM_EXTRA_DATA_SIZE, found });
        }
        let follows = self.ethereum_fork_activation(EthereumHardfork::Dao).block_number();
        let marked = |dao: u64| {
            let since = header.number.checked_sub(dao);
            since.is_some_and(|blocks| blocks < DAO_EXTRA_DATA_BLOCKS)
        };
        let mark = header.extra_data.as_ref() == DAO_EXTRA_DATA;
        if follows.is_some_and(marked) && !mark {
            return Err(HeaderError::DaoExtraData { found: header.extra_data.clone() });
        }
        if self.refused_dao().is_some_and(marked) && mark {
            return Err(HeaderError::DaoExtraDataRefused);
        }
        Ok(())
    }

    /// Checks a gas limit without regard to the parent of its block.
    ///
    /// # Errors
    /// [`HeaderError::GasLimitBounds`] if no block can have this limit.
    pub fn validate_gas_limit(found: u64) -> Result<(), HeaderError> {
        if (MIN_GAS_LIMIT..=MAX_GAS_LIMIT).contains(&found) {
            return Ok(());
        }
        let (min, max) = (MIN_GAS_LIMIT, MAX_GAS_LIMIT);
        Err(HeaderError::GasLimitBounds { min, max, found })
    }

    fn validate_gas(&self, header: &Header, parent: &Header) -> Result<(), HeaderError> {
        let found = header.gas_limit;
        let highest = if self.dev_rules().is_some() { MAX_GAS_LIMIT } else { u64::MAX };
        Self::validate_gas_limit(found.min(highest))?;
        if header.gas_used > found {
            return Err(HeaderError::GasUsed { limit: found, used: header.gas_used });
        }
        if self.is_for_development() || self.op_stack().is_some() {
            return Ok(());
        }
        // Since London, the gas target is half the limit. To keep the target, the limit doubles in
        // the first London block (EIP-1559).
        let begins = self.is_london_active_at_block(header.number)
            && !self.is_london_active_at_block(parent.number);
        let parent_limit = parent.gas_limit.saturating_mul(if begins { 2 } else { 1 });
        let step = parent_limit / GAS_LIMIT_BOUND_DIVISOR;
        if found.abs_diff(parent_limit) >= step {
            return Err(HeaderError::GasLimitStep { parent: parent_limit, step, found });
        }
        match (self.next_base_fee(parent), header.base_fee_per_gas) {
            (Some(expected), Some(found)) if expected != found => {
                Err(HeaderError::BaseFee { expected, found })
            }
            _ => Ok(()),
        }
    }

    /// Checks the difficulty. After the merge, also checks that the nonce is zero and there are no
    /// ommers (EIP-3675).
    fn validate_seal(&self, header: &Header, parent: &Header) -> Result<(), HeaderError> {
        let expected = self.next_difficulty(parent, header.timestamp);
        if header.difficulty != expected {
            return Err(HeaderError::Difficulty { expected, found: header.difficulty });
        }
        if !self.is_merged(header.number) {
            return Ok(());
        }
        if !header.nonce.is_zero() {
            return Err(HeaderError::Nonce { found: header.nonce });
        }
        if !header.ommers_hash_is_empty() {
            return Err(HeaderError::OmmersHash { found: header.ommers_hash });
        }
        Ok(())
    }

    fn validate_blob_gas(&self, header: &Header, parent: &Header) -> Result<(), HeaderError> {
        let params = self.blob_params_at(header.timestamp).filter(|_| self.op_stack().is_none());
        let Some(params) = params else { return Ok(()) };
        let found = header.blob_gas_used.unwrap_or_default();
        let max = params.max_blob_count.saturating_mul(DATA_GAS_PER_BLOB);
        if found > max || !found.is_multiple_of(DATA_GAS_PER_BLOB) {
            return Err(HeaderError::BlobGasUsed { max, step: DATA_GAS_PER_BLOB, found });
        }
        match (self.next_excess_blob_gas(parent, header.timestamp), header.excess_blob_gas) {
            (Some(expected), Some(found)) if expected != found => {
                Err(HeaderError::ExcessBlobGas { expected, found })
            }
            _ => Ok(()),
        }
    }
}
