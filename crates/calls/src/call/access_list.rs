//! The access list of a call (EIP-2930).
//!
//! A list makes some instructions cheaper, so a call with a list may get further than without one.
//! The call is therefore repeated with the list of the previous run until the list no longer grows.

use alloy_consensus::Header;
use alloy_eips::eip2930::AccessList;
use alloy_rpc_types_eth::TransactionRequest;
use revm_inspectors::access_list::AccessListInspector;
use warpline_engine::{Engine, Inspection};
use warpline_primitives::StateSource;

use super::{CallError, CallOptions, CallStyle, Called, Caller, on_source};

/// A call with its access list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedCall {
    /// The accounts and slots that the call uses. Sender, callee, precompiles and authorities are
    /// listed only with slots.
    pub access_list: AccessList,
    /// The result of the call with that list.
    pub called: Called,
}

/// Finds the access list of a call that [`call`](super::call) would execute.
///
/// # Errors
/// As [`call`](super::call).
pub fn create_access_list<S: StateSource>(
    engine: &Engine,
    header: &Header,
    source: &S,
    request: &TransactionRequest,
    options: CallOptions<'_>,
) -> Result<ListedCall, CallError<S::Error>> {
    CallStyle::Geth.create_access_list(engine, header, source, request, options)
}

impl CallStyle {
    /// Finds the access list of a call in this style.
    ///
    /// # Errors
    /// As [`call`](super::call).
    pub fn create_access_list<S: StateSource>(
        self,
        engine: &Engine,
        header: &Header,
        source: &S,
        request: &TransactionRequest,
        options: CallOptions<'_>,
    ) -> Result<ListedCall, CallError<S::Error>> {
        let given = request.access_list.clone().unwrap_or_default();
        let request = TransactionRequest { access_list: Some(given.clone()), ..request.clone() };
        on_source(source, |source| {
            let inspector = AccessListInspector::new(given);
            let (mut caller, mut tx) =
                Caller::begin(engine, header, source, options, (&request, self), inspector)?;
            loop {
                let called = Called::from(caller.execute(tx.clone(), Inspection::Effects)?.result);
                let inspector = caller.parts().1;
                let access_list = inspector.access_list();
                // The loop ends: each round starts with the previous list, so the list only grows, and
                // gas bounds its length.
                // anvil stops at the first failure.
                let gives_up = self == Self::Anvil && !called.is_success();
                if access_list == tx.access_list || gives_up {
                    return Ok(ListedCall { access_list, called });
                }
                *inspector = AccessListInspector::new(access_list.clone());
                tx.access_list = access_list;
            }
        })
    }
}
