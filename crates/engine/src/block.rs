//! The parts that all ways to execute a block share.

pub(crate) mod access_list;
pub(crate) mod admission;
pub(crate) mod allowance;
pub(crate) mod cancel;
pub(crate) mod costs;
pub(crate) mod fees;
pub(crate) mod hints;
pub(crate) mod job;
pub(crate) mod ledger;
pub(crate) mod load;
pub(crate) mod meter;
pub(crate) mod overlay;
pub(crate) mod own_code;
pub(crate) mod position;
pub(crate) mod sinks;
pub(crate) mod step;
