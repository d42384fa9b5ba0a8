//! Divides the input of a block among the processes of an audit.

use std::ops::Range;

use anyhow::bail;
use warpline_engine::{
    AccessListError, AccessListMode, ExecuteOptions, ExecutionError, InvalidBlock, PartError,
    Strategy, ranges_by_gas,
};
use warpline_replay::{BlockInput, Capture, ParentStateError};

use super::worker::{engine, verify};

/// The input of a process.
pub(super) struct Share {
    /// The capture as the process reads it.
    pub(super) bytes: Vec<u8>,
    /// The length of the state in it, without compression.
    pub(super) state_len: usize,
}

/// The inputs of all processes for a block.
pub(super) struct Division {
    /// The gas of the transaction that uses most.
    pub(super) largest_tx_gas: u64,
    pub(super) whole: Share,
    pub(super) parts: Vec<PartShare>,
    /// `None` if a part failed, or if the block cannot be divided.
    pub(super) join: Option<Share>,
}

/// The input of a part.
pub(super) struct PartShare {
    pub(super) range: Range<usize>,
    pub(super) gas: u64,
    pub(super) share: Share,
}

impl Share {
    fn of(capture: &Capture) -> anyhow::Result<Self> {
        Ok(Self { bytes: capture.encode()?, state_len: capture.state_len() })
    }
}

impl Division {
    /// Divides the block into up to `parts` parts. Executes it to find out what each part reads.
    /// Builds an access list if the capture has none.
    ///
    /// The division has no parts if no access list can describe the block.
    ///
    /// # Errors
    /// If the block is invalid.
    pub(super) fn new(
        mut capture: Capture,
        input: &BlockInput,
        parts: usize,
    ) -> anyhow::Result<Self> {
        let options = ExecuteOptions::from(Strategy::Sequential).access_list(AccessListMode::Build);
        let output = engine(input)?.execute_with(&input.block, &input.parent, options)?;
        let gas = output.gas_of_each();
        let is_own = capture.access_list.is_none();
        let list = capture.access_list.take().or(output.access_list).unwrap_or_default();
        capture.access_list = Some(list.clone());

        let largest_tx_gas = gas.iter().copied().max().unwrap_or_default();
        let whole = Share::of(&capture)?;
        let mut division = Self { largest_tx_gas, whole, parts: Vec::new(), join: None };
        let mut verified = Vec::new();
        for range in ranges_by_gas(&gas, parts) {
            let mut result = None;
            let narrowed = capture.narrowed(&input.origin, range.clone(), |input, state| {
                result = engine(input)
                    .map(|engine| engine.verify_part(&input.block, range.clone(), &list, state))
                    .ok();
            })?;
            match result {
                Some(Ok(part)) => verified.push(part),
                Some(Err(error)) if is_undivided(&error, is_own) => {
                    capture.access_list = capture.access_list.filter(|_| !is_own);
                    let whole = Share::of(&capture)?;
                    return Ok(Self { largest_tx_gas, whole, parts: Vec::new(), join: None });
                }
                // The process of the part will fail in the same way.
                Some(Err(_)) => {}
                None => bail!("cannot start an engine"),
            }
            let gas = gas[range.clone()].iter().sum();
            division.parts.push(PartShare { range, gas, share: Share::of(&narrowed)? });
        }
        if verified.len() == division.parts.len() {
            let narrowed = capture.narrowed(&input.origin, 0..0, |input, state| {
                let Ok(engine) = engine(input) else { return };
                if let Ok(output) = engine.join(&input.block, verified, &list, state) {
                    // The process will find the same difference, if there is one.
                    let _ = verify(input, output, Some(list.clone()));
                }
            })?;
            division.join = Some(Share::of(&narrowed)?);
        }
        Ok(division)
    }
}

/// Whether a block can only be verified as a whole. `is_own` says that its list was built here. Such
/// a list can exceed the limit of the rules, because the block is older than the rules.
fn is_undivided(error: &PartError<ParentStateError>, is_own: bool) -> bool {
    match error {
        PartError::NotExpressible => true,
        PartError::Execution(ExecutionError::InvalidBlock(InvalidBlock::AccessList(
            AccessListError::TooLarge(_),
        ))) => is_own,
        _ => false,
    }
}
