//! Orders for a bank (`pain.001.001.09`), and their identifiers.
//!
//! The order for a list of payments has the identifier `list-PAYMENTS.DETAILS`. The first hash covers the ids, accounts
//! and amounts. The second covers the payer, the date, names, addresses and texts. A bank refuses an identifier that it
//! has seen, so the same list is not paid twice. The first hash needs only the list, so the reconciliation recognises
//! the order in a statement. The second one changes if the payer corrects a refused order.
//!
//! An order with payments inside and outside SEPA has two blocks, whose identifiers end with `-1` and `-2`.

use std::io::Write;

use bitcoin_hashes::{HashEngine as _, sha256};
use jiff::{Timestamp, civil::Date};
use rust_decimal::Decimal;

use crate::{
    account::BankAccount,
    sepa::{is_in_eea, is_sepa},
    transfers::{BankTransfers, Checked},
    xml::{WriteError, Xml},
};

/// The start of the identifier of a list.
pub(crate) const LIST_ID_PREFIX: &str = "list-";
/// The id suffix of each `PmtInf` block, and whether its payments go by SEPA.
const BLOCKS: [(&str, bool); 2] = [("-1", true), ("-2", false)];

/// A bank can refuse a transfer, because the order lacks a postal address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingAddress {
    /// The transfer with this identifier crosses a border outside the European Economic Area.
    #[error(
        "transfer `{0}` crosses a border outside the European Economic Area, so banks need the payer's postal address"
    )]
    Payer(String),
    /// The transfer with this identifier crosses a border outside the European Economic Area, and does not go by SEPA.
    #[error("transfer `{0}` goes abroad without SEPA, so banks need the receiver's postal address")]
    Receiver(String),
}

/// Splits an identifier from a bank's file into the order, and whether the block goes by SEPA. The order is
/// in lower case, and lacks the second hash.
pub(crate) fn split_id(id: &str) -> (String, Option<bool>) {
    let block =
        BLOCKS.iter().find_map(|(suffix, is_sepa)| Some((id.strip_suffix(suffix)?, *is_sepa)));
    let order = block.map_or(id, |(order, _)| order).to_lowercase();
    let order = match order.split_once('.') {
        Some((payments, _)) if payments.starts_with(LIST_ID_PREFIX) => payments.to_owned(),
        _ => order,
    };
    (order, block.map(|(_, is_sepa)| is_sepa))
}

/// The first hexadecimal digits of the hash of some texts, which contain no line breaks.
fn hash(texts: impl Iterator<Item = String>, digits: usize) -> String {
    let mut engine = sha256::Hash::engine();
    texts.for_each(|text| engine.input(format!("{text}\n").as_bytes()));
    sha256::Hash::from_engine(engine).to_string().chars().take(digits).collect()
}

fn canonical_text(account: &BankAccount) -> String {
    let own = [&account.name, account.number(), account.bic.as_deref().unwrap_or_default()];
    let address = account.address.iter().flat_map(|address| address.parts());
    own.into_iter().chain(address).collect::<Vec<_>>().join("|")
}

impl BankTransfers {
    fn sorted(&self) -> Vec<&Checked> {
        let mut list: Vec<_> = self.list.iter().collect();
        list.sort_by_key(|transfer| &transfer.id);
        list
    }

    /// The part of the order's identifier that depends only on the payments.
    pub(crate) fn list_id(&self) -> String {
        let code = self.currency.code();
        let line = |it: &Checked| format!("{}|{}|{} {code}", it.id, it.to.number(), it.amount);
        format!("{LIST_ID_PREFIX}{}", hash(self.sorted().into_iter().map(line), 16))
    }

    /// The identifier of an order with this content. The order of the transfers does not matter. Without
    /// `pay_on`, the identifier is the same on each day.
    pub fn order_id(&self, from: &BankAccount, pay_on: Option<Date>) -> String {
        let payer = [canonical_text(from), pay_on.map(|day| day.to_string()).unwrap_or_default()];
        let list =
            self.sorted().into_iter().flat_map(|it| [canonical_text(&it.to), it.text.clone()]);
        format!("{}.{}", self.list_id(), hash(payer.into_iter().chain(list), 8))
    }

    fn goes_by_sepa(&self, from: &BankAccount, transfer: &Checked) -> bool {
        [from, &transfer.to].iter().all(|account| is_sepa(account.number(), self.currency))
    }

    /// The postal addresses that an order `from` an account lacks. The payer's is named at most once.
    /// Some banks add their own customer's address, so such an order can still be written.
    pub fn missing_addresses(&self, from: &BankAccount) -> Vec<MissingAddress> {
        let needs_address = |transfer: &&Checked| {
            let (here, there) = (from.country(), transfer.to.country());
            here != there && !(is_in_eea(here) && is_in_eea(there))
        };
        let cross_border = || self.list.iter().filter(needs_address);
        let payer = cross_border().next().filter(|_| from.address.is_none());
        let receivers =
            cross_border().filter(|it| it.to.address.is_none() && !self.goes_by_sepa(from, it));
        let payer = payer.map(|it| MissingAddress::Payer(it.id.clone()));
        payer
            .into_iter()
            .chain(receivers.map(|it| MissingAddress::Receiver(it.id.clone())))
            .collect()
    }

    /// Writes an order for a bank as `pain.001.001.09`: pay the whole list `from` an account on a day.
    /// Its `id`, such as the [`order_id`](Self::order_id), has at most 33 characters that banks accept.
    /// It must not end with `-1` or `-2`.
    ///
    /// # Errors
    /// Fails if an amount is too large, or if `output` fails.
    pub fn write(
        &self,
        id: &str,
        from: &BankAccount,
        created_at: Timestamp,
        pay_on: Date,
        output: impl Write,
    ) -> Result<(), WriteError> {
        Xml::message(output, "pain.001.001.09", "CstmrCdtTrfInitn", |xml| {
            xml.element("GrpHdr", |xml| {
                xml.text("MsgId", id)?;
                xml.text("CreDtTm", &format!("{created_at:.0}"))?;
                xml.text("NbOfTxs", &self.list.len().to_string())?;
                xml.text("CtrlSum", &self.total().to_string())?;
                xml.text("InitgPty/Nm", &from.name)
            })?;
            for (suffix, is_sepa) in BLOCKS {
                let block = self.list.iter().filter(|it| self.goes_by_sepa(from, it) == is_sepa);
                let block: Vec<_> = block.collect();
                if block.is_empty() {
                    continue;
                }
                let suffix = if block.len() == self.list.len() { "" } else { suffix };
                xml.element("PmtInf", |xml| {
                    xml.text("PmtInfId", &format!("{id}{suffix}"))?;
                    self.write_block(xml, from, pay_on, &block, is_sepa)
                })?;
            }
            Ok(())
        })
    }

    fn write_block<W: Write>(
        &self,
        xml: &mut Xml<W>,
        from: &BankAccount,
        pay_on: Date,
        block: &[&Checked],
        is_sepa: bool,
    ) -> Result<(), WriteError> {
        // `SLEV` leaves the charges to the rules of SEPA. Elsewhere the payment is not urgent, and each side
        // pays its own bank.
        let (level, charges) = if is_sepa { ("SEPA", "SLEV") } else { ("NURG", "SHAR") };
        xml.text("PmtMtd", "TRF")?;
        // No batch booking, so that the statement lists each payment.
        xml.text("BtchBookg", "false")?;
        xml.text("NbOfTxs", &block.len().to_string())?;
        xml.text("CtrlSum", &block.iter().map(|it| it.amount).sum::<Decimal>().to_string())?;
        xml.text("PmtTpInf/SvcLvl/Cd", level)?;
        xml.text("ReqdExctnDt/Dt", &pay_on.to_string())?;
        from.write(xml, "Dbtr")?;
        match &from.bic {
            Some(bic) => xml.text("DbtrAgt/FinInstnId/BICFI", bic)?,
            None => xml.text("DbtrAgt/FinInstnId/Othr/Id", "NOTPROVIDED")?,
        }
        xml.text("ChrgBr", charges)?;
        block.iter().try_for_each(|transfer| self.write_transfer(xml, transfer))
    }

    fn write_transfer<W: Write>(
        &self,
        xml: &mut Xml<W>,
        transfer: &Checked,
    ) -> Result<(), WriteError> {
        let Checked { id, to, amount, text } = transfer;
        xml.element("CdtTrfTxInf", |xml| {
            xml.text("PmtId/EndToEndId", id)?;
            xml.element("Amt", |xml| xml.amount("InstdAmt", *amount, self.currency))?;
            if let Some(bic) = &to.bic {
                xml.text("CdtrAgt/FinInstnId/BICFI", bic)?;
            }
            to.write(xml, "Cdtr")?;
            if text.is_empty() { Ok(()) } else { xml.text("RmtInf/Ustrd", text) }
        })
    }
}
