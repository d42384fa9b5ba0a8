//! The rules for executions that only read ahead, and whose results are thrown away.

use revm::{context::CfgEnv, context_interface::cfg::GasId};

/// Removes the rules that would end an execution only because its values are guessed or outdated.
///
/// - Nonces are not checked, because earlier transactions of the sender may not be executed.
/// - A new account or slot costs as much as an existing one. A guess takes each unknown one for new, so it would run out
///   of gas after a fraction of the transaction's reads.
///
/// Reads keep their price, so the transaction's gas limit still bounds their number.
pub(crate) fn relax_for_reading_ahead<Spec>(cfg: &mut CfgEnv<Spec>) {
    cfg.disable_nonce_check = true;
    let overwrite = cfg.gas_params.sstore_reset_without_cold_load_cost();
    cfg.gas_params.override_gas([
        (GasId::new_account_cost(), 0),
        (GasId::new_account_state_gas(), 0),
        (GasId::sstore_set_without_load_cost(), overwrite),
        (GasId::sstore_set_state_gas(), 0),
    ]);
}
