//! The elements of `camt.053` that matter here, in all versions.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};
use jiff::civil::Date;
use quick_xml::{
    DeError, Reader,
    de::{Deserializer, EntityResolver},
    escape::resolve_predefined_entity,
    events::{BytesText, Event},
};
use serde::Deserialize;

use crate::ReadError;

#[derive(Deserialize)]
struct Document {
    #[serde(rename = "BkToCstmrStmt")]
    message: Message,
}

#[derive(Deserialize)]
struct Message {
    #[serde(rename = "Stmt")]
    statements: Vec<Statement>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Statement {
    pub(crate) id: String,
    pub(crate) acct: Account,
    #[serde(default)]
    pub(crate) bal: Vec<Balance>,
    #[serde(default)]
    pub(crate) ntry: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Account {
    id: AccountId,
    pub(crate) ccy: Option<String>,
}

impl Account {
    pub(crate) fn number(&self) -> &str {
        let other = || self.id.other.as_ref().map(|other| &other.id);
        self.id.iban.as_ref().or_else(other).map_or("", String::as_str)
    }
}

#[derive(Deserialize)]
struct AccountId {
    #[serde(rename = "IBAN")]
    iban: Option<String>,
    #[serde(rename = "Othr")]
    other: Option<Other>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Other {
    id: String,
}

#[derive(Deserialize)]
pub(crate) struct Amount {
    #[serde(rename = "@Ccy")]
    pub(crate) currency: String,
    #[serde(rename = "$text", default)]
    pub(crate) value: String,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
pub(crate) enum Direction {
    #[serde(rename = "CRDT")]
    Credit,
    #[serde(rename = "DBIT")]
    Debit,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Balance {
    tp: BalanceType,
    pub(crate) amt: Amount,
    pub(crate) cdt_dbt_ind: Direction,
}

impl Balance {
    /// Whether the balance has one of these codes.
    pub(crate) fn is(&self, codes: &[&str]) -> bool {
        self.tp.code.code().is_some_and(|code| codes.contains(&code))
    }
}

#[derive(Deserialize)]
struct BalanceType {
    #[serde(rename = "CdOrPrtry")]
    code: Code,
}

/// A code of the standard, or one of the bank. Older versions write some codes as plain text.
#[derive(Deserialize)]
struct Code {
    #[serde(rename = "$text")]
    text: Option<String>,
    #[serde(rename = "Cd")]
    standard: Option<String>,
    #[serde(rename = "Prtry")]
    own: Option<String>,
}

impl Code {
    fn code(&self) -> Option<&str> {
        self.standard.as_ref().or(self.text.as_ref()).or(self.own.as_ref()).map(|it| it.trim())
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Entry {
    pub(crate) amt: Amount,
    pub(crate) cdt_dbt_ind: Direction,
    sts: Code,
    bookg_dt: Option<Day>,
    pub(crate) acct_svcr_ref: Option<String>,
    #[serde(default)]
    ntry_dtls: Vec<EntryDetails>,
    pub(crate) addtl_ntry_inf: Option<String>,
}

impl Entry {
    /// Whether the balance contains the entry.
    pub(crate) fn is_booked(&self) -> bool {
        self.sts.code() == Some("BOOK")
    }

    pub(crate) fn day(&self) -> Option<Date> {
        let Day { dt, dt_tm } = self.bookg_dt.as_ref()?;
        dt.as_ref().or(dt_tm.as_ref())?.get(..10)?.parse().ok()
    }

    /// The payments in the entry. Banks can book several at once.
    pub(crate) fn details(&self) -> impl Iterator<Item = &Details> {
        self.ntry_dtls.iter().flat_map(|details| &details.tx_dtls)
    }

    /// The identifier of an order whose payments the bank has booked as one sum.
    pub(crate) fn order(&self) -> Option<&str> {
        let batch = self.ntry_dtls.iter().find_map(|details| details.btch.as_ref());
        let batch = batch.and_then(|batch| batch.pmt_inf_id.as_ref().or(batch.msg_id.as_ref()));
        let refs = || self.details().find_map(|it| it.refs.as_ref()?.pmt_inf_id.as_ref());
        batch.or_else(refs).map(String::as_str)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Day {
    dt: Option<String>,
    dt_tm: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EntryDetails {
    btch: Option<Batch>,
    #[serde(default)]
    tx_dtls: Vec<Details>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Batch {
    msg_id: Option<String>,
    pmt_inf_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Details {
    refs: Option<References>,
    amt: Option<Amount>,
    pub(crate) cdt_dbt_ind: Option<Direction>,
    amt_dtls: Option<AmountDetails>,
    rmt_inf: Option<Remittance>,
    rtr_inf: Option<Return>,
}

impl Details {
    /// The amount in a currency. Older versions have it in another place. A bank can keep a charge from a returned
    /// payment. Then this is the amount before the charge.
    pub(crate) fn amount(&self, currency: &str) -> Option<&Amount> {
        let details = self.amt_dtls.as_ref();
        let returned =
            details.filter(|_| self.rtr_inf.is_some()).and_then(|it| it.instd_amt.as_ref());
        let moved = details.and_then(|it| it.tx_amt.as_ref()).map(|it| &it.amt);
        let mut amounts = returned.map(|it| &it.amt).into_iter().chain(&self.amt).chain(moved);
        amounts.find(|amount| amount.currency == currency)
    }

    pub(crate) fn reference(&self) -> Option<&str> {
        self.refs.as_ref()?.acct_svcr_ref.as_deref()
    }

    pub(crate) fn payment(&self) -> Option<&str> {
        self.refs.as_ref()?.end_to_end_id.as_deref().filter(|id| *id != "NOTPROVIDED")
    }

    pub(crate) fn reason(&self) -> Option<&str> {
        self.rtr_inf.as_ref()?.rsn.as_ref()?.code()
    }

    pub(crate) fn text(&self) -> impl Iterator<Item = &str> {
        self.rmt_inf.iter().flat_map(|info| &info.ustrd).map(String::as_str)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct References {
    acct_svcr_ref: Option<String>,
    end_to_end_id: Option<String>,
    pmt_inf_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AmountDetails {
    instd_amt: Option<TransactionAmount>,
    tx_amt: Option<TransactionAmount>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TransactionAmount {
    amt: Amount,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Remittance {
    #[serde(default)]
    ustrd: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Return {
    rsn: Option<Code>,
}

/// Reads the statements of a file in any encoding.
pub(crate) fn parse(file: &[u8]) -> Result<Vec<Statement>, ReadError> {
    let text = decode(file)?;
    check_details(&text)?;
    let mut parser = Deserializer::from_str_with_resolver(&text, NoEntities);
    Ok(Document::deserialize(&mut parser)?.message.statements)
}

/// Limits the elements that may be empty, but take hundreds of bytes in memory.
fn check_details(text: &str) -> Result<(), DeError> {
    let max = 16_384 + text.len() / 128;
    // An end tag starts with a slash, so its name is empty here.
    let names =
        text.split('<').filter_map(|tag| tag.split(['>', '/', ' ', '\t', '\r', '\n']).next());
    let mut details = names.filter(|name| name.ends_with("TxDtls") || name.ends_with("NtryDtls"));
    match details.nth(max) {
        None => Ok(()),
        Some(_) => Err(DeError::Custom(format!(
            "too many `NtryDtls` and `TxDtls`: the limit is {max} in {} bytes",
            text.len()
        ))),
    }
}

fn decode(file: &[u8]) -> Result<Cow<'_, str>, ReadError> {
    let encoding = match Encoding::for_bom(file) {
        Some((encoding, _)) => encoding,
        None => declared(file)?,
    };
    let (text, _, is_damaged) = encoding.decode(file);
    if is_damaged { Err(ReadError::Encoding(encoding.name().to_owned())) } else { Ok(text) }
}

/// The encoding that the first line of a file names.
fn declared(file: &[u8]) -> Result<&'static Encoding, ReadError> {
    let Ok(Event::Decl(declaration)) = Reader::from_reader(file).read_event() else {
        return Ok(UTF_8);
    };
    let Some(Ok(name)) = declaration.encoding() else { return Ok(UTF_8) };
    Encoding::for_label(name.as_bytes()).ok_or_else(|| ReadError::Encoding(name.to_string()))
}

/// Refuses document type definitions. Their entities can read other files, or fill the memory.
struct NoEntities;

#[derive(Debug, thiserror::Error)]
#[error("document type definitions are not allowed")]
struct Definition;

impl EntityResolver for NoEntities {
    type Error = Definition;

    fn capture(&mut self, _: BytesText<'_>) -> Result<(), Definition> {
        Err(Definition)
    }

    fn resolve(&self, entity: &str) -> Option<&str> {
        resolve_predefined_entity(entity)
    }
}
