//! The elements of `camt.052`, `camt.053` and `camt.054` that matter here, in all versions.
//!
//! The fields have the names of ISO 20022's XML tags.

use jiff::civil::Date;
use serde::Deserialize;

#[derive(Deserialize)]
pub(crate) struct Message {
    #[serde(rename = "GrpHdr", default)]
    pub(crate) header: Header,
    #[serde(rename = "Stmt", alias = "Rpt", alias = "Ntfctn")]
    pub(crate) statements: Vec<Statement>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Header {
    #[serde(default)]
    pub(crate) cre_dt_tm: String,
    pub(crate) msg_pgntn: Option<Page>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Page {
    pg_nb: String,
    last_pg_ind: String,
}

impl Page {
    /// Whether other pages have more entries.
    pub(crate) fn is_one_of_several(&self) -> bool {
        self.pg_nb.trim().parse().is_ok_and(|number: u32| number > 1)
            || matches!(self.last_pg_ind.trim(), "false" | "0")
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Statement {
    pub(crate) id: String,
    pub(crate) stmt_pgntn: Option<Page>,
    pub(crate) acct: Account,
    #[serde(default)]
    pub(crate) bal: Vec<Balance>,
    #[serde(default)]
    pub(crate) ntry: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Account {
    #[serde(default)]
    id: AccountId,
    pub(crate) ccy: Option<String>,
}

impl Account {
    pub(crate) fn number(&self) -> &str {
        let other = || self.id.other.as_ref().map(|other| &other.id);
        self.id.iban.as_ref().or_else(other).map_or("", |it| it.trim())
    }
}

#[derive(Default, Deserialize)]
struct AccountId {
    #[serde(rename = "IBAN")]
    iban: Option<String>,
    #[serde(rename = "Othr", alias = "PrtryAcct")]
    other: Option<Other>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Other {
    #[serde(default)]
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
        let code = self.tp.code.as_ref().and_then(Code::code).or(self.tp.plain.as_deref());
        code.is_some_and(|code| codes.contains(&code))
    }

    /// Whether the balance is that of a page.
    pub(crate) fn is_intermediate(&self) -> bool {
        self.tp.sub_type.as_ref().and_then(Code::code) == Some("INTM")
    }
}

#[derive(Deserialize)]
struct BalanceType {
    #[serde(rename = "CdOrPrtry")]
    code: Option<Code>,
    /// The place of the code in version 01.
    #[serde(rename = "Cd")]
    plain: Option<String>,
    #[serde(rename = "SubTp")]
    sub_type: Option<Code>,
}

/// A code of the standard, or one of the bank. Older versions write some codes as plain text.
#[derive(Deserialize)]
pub(crate) struct Code {
    #[serde(rename = "$text")]
    text: Option<String>,
    #[serde(rename = "Cd")]
    standard: Option<String>,
    #[serde(rename = "Prtry")]
    proprietary: Option<String>,
}

impl Code {
    pub(crate) fn code(&self) -> Option<&str> {
        self.standard
            .as_ref()
            .or(self.text.as_ref())
            .or(self.proprietary.as_ref())
            .map(|it| it.trim())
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
    amt_dtls: Option<Box<AmountDetails>>,
    /// Version 01 has no `NtryDtls` around this field and the next one.
    #[serde(default)]
    btch: Vec<Batch>,
    #[serde(default)]
    tx_dtls: Vec<Details>,
    pub(crate) addtl_ntry_inf: Option<String>,
}

impl Entry {
    /// Whether the balance contains the entry.
    pub(crate) fn is_booked(&self) -> bool {
        self.sts.code() == Some("BOOK")
    }

    pub(crate) fn day(&self) -> Option<Date> {
        let Day { dt, dt_tm } = self.bookg_dt.as_ref()?;
        dt.as_ref().or(dt_tm.as_ref())?.trim().get(..10)?.parse().ok()
    }

    /// The payments in the entry. Banks can book several at once.
    pub(crate) fn details(&self) -> impl Iterator<Item = &Details> {
        self.ntry_dtls.iter().flat_map(|details| &details.tx_dtls).chain(&self.tx_dtls)
    }

    fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.ntry_dtls.iter().filter_map(|details| details.btch.as_ref()).chain(&self.btch)
    }

    /// The identifiers of the order that has caused the entry: first those of its blocks (`PmtInfId`),
    /// then those of its file (`MsgId`).
    pub(crate) fn orders(&self) -> impl Iterator<Item = &str> {
        let refs = || self.details().filter_map(|it| it.refs.as_ref());
        let blocks = self.batches().map(|it| &it.pmt_inf_id).chain(refs().map(|it| &it.pmt_inf_id));
        let files = self.batches().map(|it| &it.msg_id).chain(refs().map(|it| &it.msg_id));
        blocks.chain(files).filter_map(|id| provided(id.as_deref()))
    }

    /// Whether the entry says that it contains several payments.
    pub(crate) fn is_batch(&self) -> bool {
        let counts = self.batches().filter_map(|it| it.nb_of_txs.as_ref()?.trim().parse().ok());
        counts.fold(0, u64::saturating_add) > 1 || self.details().nth(1).is_some()
    }

    /// The amount in the order, without charges and before a change of the currency.
    pub(crate) fn instructed(&self) -> Option<&Amount> {
        let mut batches = self.batches();
        let total = batches.next().filter(|_| batches.next().is_none());
        let instructed = self.amt_dtls.as_ref().and_then(|it| it.instd_amt.as_ref());
        instructed.map(|it| &it.amt).or(total.and_then(|it| it.ttl_amt.as_ref()))
    }
}

/// Filters out the placeholders that banks write for a missing id.
pub(crate) fn provided(id: Option<&str>) -> Option<&str> {
    id.map(str::trim).filter(|id| !matches!(*id, "" | "NOTPROVIDED" | "NONREF"))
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
    nb_of_txs: Option<String>,
    ttl_amt: Option<Amount>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Details {
    refs: Option<References>,
    amt: Option<Amount>,
    pub(crate) cdt_dbt_ind: Option<Direction>,
    amt_dtls: Option<Box<AmountDetails>>,
    rltd_pties: Option<Box<Parties>>,
    rmt_inf: Option<Remittance>,
    rtr_inf: Option<Return>,
}

impl Details {
    /// The payment's amount in `currency`, from `Amt` or, as in older versions, from `AmtDtls`. For a return, the
    /// instructed amount comes first, because the bank may have deducted a charge.
    pub(crate) fn amount(&self, currency: &str) -> Option<&Amount> {
        let returned = self.instructed().filter(|_| self.is_return());
        let details = self.amt_dtls.iter().flat_map(|it| [&it.tx_amt, &it.cntr_val_amt]);
        let moved = details.flatten().map(|it| &it.amt);
        let mut amounts = returned.into_iter().chain(&self.amt).chain(moved);
        amounts.find(|amount| amount.currency == currency)
    }

    /// The amount in the order, without charges and before a change of the currency.
    pub(crate) fn instructed(&self) -> Option<&Amount> {
        Some(&self.amt_dtls.as_ref()?.instd_amt.as_ref()?.amt)
    }

    /// The amount of a payment that the bank has made in another currency.
    pub(crate) fn foreign(&self, currency: &str) -> Option<&Amount> {
        let moved = self.amt_dtls.iter().flat_map(|it| &it.tx_amt).map(|it| &it.amt);
        moved.chain(&self.amt).find(|amount| amount.currency != currency)
    }

    pub(crate) const fn is_return(&self) -> bool {
        self.rtr_inf.is_some()
    }

    /// The number of the receiver's account.
    pub(crate) fn receiver(&self) -> Option<&str> {
        provided(Some(self.rltd_pties.as_ref()?.cdtr_acct.as_ref()?.number()))
    }

    pub(crate) fn reference(&self) -> Option<&str> {
        self.refs.as_ref()?.acct_svcr_ref.as_deref()
    }

    /// The payment's `EndToEndId`.
    pub(crate) fn payment(&self) -> Option<&str> {
        provided(self.refs.as_ref()?.end_to_end_id.as_deref())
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
struct Parties {
    cdtr_acct: Option<Account>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct References {
    msg_id: Option<String>,
    acct_svcr_ref: Option<String>,
    end_to_end_id: Option<String>,
    pmt_inf_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AmountDetails {
    instd_amt: Option<TransactionAmount>,
    tx_amt: Option<TransactionAmount>,
    cntr_val_amt: Option<TransactionAmount>,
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
