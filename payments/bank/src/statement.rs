//! Exports a shop's ledger as a bank statement (`camt.053` or `camt.054`), for accounting programs.

use std::io::Write;

use bitcoin_hashes::sha256;
use iban::IbanLike as _;
use jiff::{Timestamp, civil::Date};
use rust_decimal::Decimal;
use warpline_money::{Currency, Msat};

use crate::{
    WriteError,
    text::{MAX_ID_CHARS, MAX_TEXT_CHARS, printable},
    xml::Xml,
};

/// The identifier of bitcoin (ISO 24165). Bitcoin has no currency code in ISO 4217, so its amount
/// is given as the quantity of a financial instrument.
const BITCOIN: &str = "4H95J0R2X";
/// The number of decimals that the format allows in a price.
const PRICE_DECIMALS: u32 = 5;

/// Why money has moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A customer has paid.
    Income,
    /// A customer has paid for a remittance, which the shop holds in trust.
    Entrusted,
    /// The shop has forwarded or returned a remittance.
    SentOn,
    /// A customer has money back.
    Refund,
    /// The shop has paid for something.
    Payment,
    /// A network or a provider has kept a part.
    Fee,
}

impl Kind {
    /// The name, and the code in the list of bank transactions of ISO 20022: domain, family and
    /// sub-family.
    const fn codes(self) -> (&'static str, [&'static str; 3]) {
        match self {
            Self::Income => ("income", ["PMNT", "RCDT", "OTHR"]),
            Self::Entrusted => ("entrusted", ["PMNT", "RCDT", "OTHR"]),
            Self::SentOn => ("sent on", ["PMNT", "ICDT", "OTHR"]),
            Self::Refund => ("refund", ["PMNT", "ICDT", "OTHR"]),
            Self::Payment => ("payment", ["PMNT", "ICDT", "OTHR"]),
            Self::Fee => ("fee", ["PMNT", "MDOP", "CHRG"]),
        }
    }

    const fn is_credit(self) -> bool {
        matches!(self, Self::Income | Self::Entrusted)
    }
}

/// A movement of money.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// When the money has moved.
    pub at: Timestamp,
    /// Why it has moved.
    pub kind: Kind,
    /// The amount in bitcoin. It is zero if money in the currency of the account has moved.
    pub bitcoin: Msat,
    /// The amount in the currency of the account. A negative one reverses an entry of this kind.
    pub value: Decimal,
    /// The price of one bitcoin in the currency of the account.
    pub per_bitcoin: Decimal,
    /// The identifier of the invoice or the transfer, of at most 35 characters.
    pub document: String,
    /// The order number.
    pub order: Option<String>,
    /// What identifies the payment in its network, for example a payment hash.
    pub payment: String,
}

impl Entry {
    /// The change of the balance.
    fn change(&self) -> Decimal {
        if self.kind.is_credit() { self.value } else { -self.value }
    }

    const fn is_debit(&self) -> bool {
        self.kind.is_credit() == self.value.is_sign_negative()
    }

    /// What identifies the entry. Accounting programs use it to leave out entries that they have
    /// already.
    fn reference(&self) -> String {
        let (name, _) = self.kind.codes();
        let hash = sha256::Hash::hash(format!("{} {}", self.document, self.payment).as_bytes());
        let hash = hash.to_string();
        format!("{}{}", &name[..1], &hash[..MAX_ID_CHARS - 3])
    }
}

/// The movements of a period, and the balance before them.
#[derive(Clone, Debug, PartialEq)]
pub struct Statement {
    /// The number of the account in the accounting program, of at most 34 characters.
    pub account: String,
    /// The currency of the account.
    pub currency: Currency,
    /// The first moment of the period.
    pub since: Timestamp,
    /// The last moment of the period.
    pub until: Timestamp,
    /// When the statement was made.
    pub created_at: Timestamp,
    /// The balance before the first entry.
    pub opening: Decimal,
    /// The movements in the period, in order.
    pub entries: Vec<Entry>,
}

/// The days of a [`Statement`] in its owner's calendar.
#[derive(Clone, Debug)]
pub struct BookingDays {
    pub first: Date,
    pub last: Date,
    /// One for each entry.
    pub entries: Vec<Date>,
}

impl Statement {
    /// The balance after the last entry.
    pub fn closing(&self) -> Decimal {
        self.opening + self.entries.iter().map(Entry::change).sum::<Decimal>()
    }

    /// Writes the entries and the balances as `camt.053.001.08`.
    ///
    /// # Errors
    /// Fails if an amount is too large or has too many decimals, or if `output` fails.
    pub fn write(&self, days: &BookingDays, output: impl Write) -> Result<(), WriteError> {
        Xml::message(output, "camt.053.001.08", "BkToCstmrStmt", |xml| {
            self.write_header(xml)?;
            xml.element("Stmt", |xml| {
                self.write_account(xml)?;
                self.write_balance(xml, "OPBD", self.opening, days.first)?;
                self.write_balance(xml, "CLBD", self.closing(), days.last)?;
                self.write_entries(xml, &days.entries)
            })
        })
    }

    /// Writes the entries without balances as `camt.054.001.08`.
    ///
    /// # Errors
    /// Fails if an amount is too large or has too many decimals, or if `output` fails.
    pub fn write_notification(
        &self,
        days: &BookingDays,
        output: impl Write,
    ) -> Result<(), WriteError> {
        Xml::message(output, "camt.054.001.08", "BkToCstmrDbtCdtNtfctn", |xml| {
            self.write_header(xml)?;
            xml.element("Ntfctn", |xml| {
                self.write_account(xml)?;
                self.write_entries(xml, &days.entries)
            })
        })
    }

    fn write_header<W: Write>(&self, xml: &mut Xml<W>) -> Result<(), WriteError> {
        let times = [self.since, self.until, self.created_at];
        let [since, until, created] = times.map(Timestamp::as_second);
        xml.element("GrpHdr", |xml| {
            xml.text("MsgId", &format!("{since}-{until}-{created}"))?;
            xml.text("CreDtTm", &self.created_at.to_string())
        })
    }

    fn write_account<W: Write>(&self, xml: &mut Xml<W>) -> Result<(), WriteError> {
        let compact = |time: Timestamp| time.strftime("%Y%m%dT%H%M%S");
        xml.text("Id", &format!("{}-{}", compact(self.since), compact(self.until)))?;
        xml.text("CreDtTm", &self.created_at.to_string())?;
        xml.element("FrToDt", |xml| {
            xml.text("FrDtTm", &self.since.to_string())?;
            xml.text("ToDtTm", &self.until.to_string())
        })?;
        xml.element("Acct", |xml| {
            match self.account.parse::<iban::Iban>() {
                Ok(iban) => xml.text("Id/IBAN", iban.electronic_str())?,
                Err(_) => xml.text("Id/Othr/Id", &printable(&self.account))?,
            }
            xml.text("Ccy", self.currency.code())?;
            // Some programs cannot read an account without a bank.
            xml.text("Svcr/FinInstnId/Othr/Id", "NOTPROVIDED")
        })
    }

    fn write_balance<W: Write>(
        &self,
        xml: &mut Xml<W>,
        code: &str,
        amount: Decimal,
        day: Date,
    ) -> Result<(), WriteError> {
        xml.element("Bal", |xml| {
            xml.text("Tp/CdOrPrtry/Cd", code)?;
            self.write_amount(xml, amount, amount < Decimal::ZERO)?;
            xml.text("Dt/Dt", &day.to_string())
        })
    }

    fn write_amount<W: Write>(
        &self,
        xml: &mut Xml<W>,
        amount: Decimal,
        is_debit: bool,
    ) -> Result<(), WriteError> {
        xml.amount("Amt", amount, self.currency)?;
        xml.text("CdtDbtInd", if is_debit { "DBIT" } else { "CRDT" })
    }

    fn write_entries<W: Write>(&self, xml: &mut Xml<W>, days: &[Date]) -> Result<(), WriteError> {
        assert_eq!(days.len(), self.entries.len(), "each entry has a day");
        self.entries.iter().zip(days).try_for_each(|(entry, day)| {
            let reference = entry.reference();
            let (name, [domain, family, sub_family]) = entry.kind.codes();
            xml.element("Ntry", |xml| {
                self.write_amount(xml, entry.value, entry.is_debit())?;
                if entry.value.is_sign_negative() {
                    xml.text("RvslInd", "true")?;
                }
                xml.text("Sts/Cd", "BOOK")?;
                xml.text("BookgDt/Dt", &day.to_string())?;
                xml.text("ValDt/Dt", &day.to_string())?;
                xml.text("AcctSvcrRef", &reference)?;
                xml.element("BkTxCd", |xml| {
                    xml.element("Domn", |xml| {
                        xml.text("Cd", domain)?;
                        xml.element("Fmly", |xml| {
                            xml.text("Cd", family)?;
                            xml.text("SubFmlyCd", sub_family)
                        })
                    })?;
                    xml.text("Prtry/Cd", name)
                })?;
                xml.element("NtryDtls/TxDtls", |xml| self.write_details(xml, entry, &reference))?;
                let bitcoin = entry.bitcoin;
                let text = match bitcoin {
                    Msat::ZERO => name.to_owned(),
                    _ => {
                        let rate = entry.per_bitcoin;
                        format!("{name}: {bitcoin} at {rate} {}", self.currency.code())
                    }
                };
                xml.text("AddtlNtryInf", &text)
            })
        })
    }

    fn write_details<W: Write>(
        &self,
        xml: &mut Xml<W>,
        entry: &Entry,
        reference: &str,
    ) -> Result<(), WriteError> {
        xml.element("Refs", |xml| {
            xml.text("AcctSvcrRef", reference)?;
            xml.text("EndToEndId", &entry.document)
        })?;
        self.write_amount(xml, entry.value, entry.is_debit())?;
        xml.element("RmtInf", |xml| {
            let (name, _) = entry.kind.codes();
            let order = entry.order.as_ref().map(|order| format!("{name} order {order}"));
            for text in [order.as_deref().unwrap_or(name), &entry.payment] {
                let text: Vec<_> = printable(text).chars().collect();
                for part in text.chunks(MAX_TEXT_CHARS) {
                    xml.text("Ustrd", &part.iter().collect::<String>())?;
                }
            }
            Ok(())
        })?;
        xml.text("RltdDts/TxDtTm", &entry.at.to_string())?;
        if entry.bitcoin == Msat::ZERO {
            return Ok(());
        }
        xml.element("RltdPric/Prtry", |xml| {
            xml.text("Tp", "BTC")?;
            xml.price("Pric", entry.per_bitcoin.round_dp(PRICE_DECIMALS), self.currency)
        })?;
        xml.text("RltdQties/Qty/Unit", &entry.bitcoin.in_bitcoin().to_string())?;
        xml.element("FinInstrmId/OthrId", |xml| {
            xml.text("Id", BITCOIN)?;
            xml.text("Tp/Prtry", "ISO 24165")
        })
    }
}
