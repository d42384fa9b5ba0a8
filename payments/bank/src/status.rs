//! Status reports (`pain.002`, from version 03): the bank accepts or rejects an order (`pain.001`),
//! a `PmtInf` block of it, or single payments.

use rust_decimal::Decimal;
use serde::Deserialize;

use crate::{
    format::{Code, Header, provided},
    text::short,
};

/// The reasons for which a bank refuses a repetition (`ExternalStatusReason1Code`).
const DUPLICATE_CODES: [&str; 8] = ["AM05", "DU01", "DU02", "DU03", "DU04", "DU05", "DUPL", "RF01"];

/// What a bank has decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The bank is processing the payment.
    Accepted,
    /// The money has left the account.
    Settled,
    Refused,
    /// The bank has rejected a duplicate. The original may have been paid.
    Duplicate,
}

/// A decision about a payment, or about all payments of an order or a block.
#[derive(Clone, Debug)]
pub(crate) struct Status {
    /// When the bank has made the report, as in the file.
    pub(crate) created_at: String,
    /// The identifier of the order's file.
    pub(crate) order: String,
    pub(crate) block: Option<String>,
    pub(crate) payment: Option<String>,
    /// The sum of the order or the block.
    pub(crate) sum: Option<Decimal>,
    pub(crate) verdict: Verdict,
    /// The code of the reason, and the bank's explanation.
    pub(crate) reason: String,
}

#[derive(Deserialize)]
pub(crate) struct Message {
    #[serde(rename = "GrpHdr", default)]
    header: Header,
    #[serde(rename = "OrgnlGrpInfAndSts")]
    order: Level,
    #[serde(rename = "OrgnlPmtInfAndSts", default)]
    blocks: Vec<Level>,
}

/// An order, a block or a payment.
#[derive(Deserialize)]
struct Level {
    #[serde(rename = "OrgnlMsgId", alias = "OrgnlPmtInfId", alias = "OrgnlEndToEndId")]
    id: Option<String>,
    #[serde(rename = "OrgnlCtrlSum")]
    sum: Option<String>,
    #[serde(rename = "GrpSts", alias = "PmtInfSts", alias = "TxSts")]
    status: Option<String>,
    #[serde(rename = "StsRsnInf", default)]
    reasons: Vec<Reason>,
    #[serde(rename = "TxInfAndSts", default)]
    payments: Vec<Level>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Reason {
    rsn: Option<Code>,
    #[serde(default)]
    addtl_inf: Vec<String>,
}

impl Level {
    fn reason(&self) -> Option<String> {
        let words = self.reasons.iter().flat_map(|Reason { rsn, addtl_inf }| {
            rsn.iter().filter_map(Code::code).chain(addtl_inf.iter().map(|it| it.trim()))
        });
        Some(short(&words.collect::<Vec<_>>().join(" "))).filter(|it| !it.is_empty())
    }

    /// The status of this level, and whether the file states one. A missing status or reason is that of the
    /// level above.
    fn status(&self, parent: &Status) -> (Status, bool) {
        let reason = self.reason().unwrap_or_else(|| parent.reason.clone());
        let verdict = match self.status.as_deref().map(str::trim) {
            Some("RJCT" | "CANC") => Verdict::Refused,
            Some("ACSC" | "ACCC") => Verdict::Settled,
            Some(_) => Verdict::Accepted,
            None => parent.verdict,
        };
        let is_repeated = reason.split(' ').any(|word| DUPLICATE_CODES.contains(&word));
        let verdict =
            if verdict == Verdict::Refused && is_repeated { Verdict::Duplicate } else { verdict };
        let sum = self.sum.as_ref().and_then(|sum| Decimal::from_str_exact(sum.trim()).ok());
        let is_stated = self.status.is_some() || verdict != Verdict::Accepted;
        (Status { verdict, reason, sum, ..parent.clone() }, is_stated)
    }

    fn id(&self) -> Option<String> {
        provided(self.id.as_deref()).map(short)
    }
}

/// The decisions in a report. Those about payments come before those about their blocks and the order.
pub(crate) fn read(message: &Message) -> Vec<Status> {
    let file = Status {
        created_at: short(&message.header.cre_dt_tm),
        order: message.order.id().unwrap_or_default(),
        block: None,
        payment: None,
        sum: None,
        verdict: Verdict::Accepted,
        reason: String::new(),
    };
    let (order, has_order) = message.order.status(&file);
    let mut statuses = Vec::new();
    for level in &message.blocks {
        let (block, has_block) = level.status(&Status { block: level.id(), ..order.clone() });
        for level in &level.payments {
            // Use an empty id for a missing one. `None` would apply the status to the whole block.
            let payment = Some(level.id().unwrap_or_default());
            let (status, is_stated) = level.status(&Status { payment, ..block.clone() });
            statuses.extend(is_stated.then_some(status));
        }
        statuses.extend(has_block.then_some(block));
    }
    statuses.extend(has_order.then_some(order));
    statuses
}
