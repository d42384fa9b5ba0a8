//! Queries of the node's UTXO set. They need no index and no old blocks.

use bitcoin::{Amount, OutPoint, ScriptBuf, TxOut, Txid};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{BitcoinNode, BitcoinNodeError};

#[derive(Deserialize)]
struct ScanResult {
    success: bool,
    unspents: Vec<Utxo>,
}

#[derive(Deserialize)]
struct Utxo {
    txid: Txid,
    vout: u32,
    #[serde(rename = "scriptPubKey")]
    script: ScriptBuf,
    #[serde(with = "bitcoin::amount::serde::as_btc")]
    amount: Amount,
    height: u32,
}

impl BitcoinNode {
    /// The unspent outputs of `scripts` in blocks, with the heights of these blocks. On the main network,
    /// this takes minutes.
    ///
    /// # Errors
    /// Fails if the node does not answer within an hour, or runs another scan.
    pub fn scan(
        &self,
        scripts: &[ScriptBuf],
    ) -> Result<Vec<(OutPoint, TxOut, u32)>, BitcoinNodeError> {
        const METHOD: &str = "scantxoutset";
        let descriptors: Vec<_> = scripts.iter().map(|it| format!("raw({it:x})")).collect();
        let node = Self { rpc: (*self.long_timeout_rpc).clone(), ..self.clone() };
        let ScanResult { success: true, unspents } =
            node.call(METHOD, json!(["start", descriptors]))?
        else {
            return Err(BitcoinNodeError::Format(METHOD));
        };
        let unpack = |Utxo { txid, vout, script, amount, height }| {
            (OutPoint::new(txid, vout), TxOut { value: amount, script_pubkey: script }, height)
        };
        Ok(unspents.into_iter().map(unpack).collect())
    }

    /// Whether an output exists in a block or in the mempool, and no transaction there spends it.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn is_unspent(&self, outpoint: OutPoint) -> Result<bool, BitcoinNodeError> {
        let output: Value = self.call("gettxout", json!([outpoint.txid, outpoint.vout, true]))?;
        Ok(!output.is_null())
    }
}
