//! Parts of the audit log for customers and authorities.
//!
//! Auditors save [seals](crate::Seal) to detect rewrites.

use std::collections::BTreeSet;

use bitcoin::hashes::{Hash as _, sha256};
use redb::ReadTransaction;
use serde_json::{Map, Value, json};

use super::{AuditError, ENTRIES, Seal, append, check::check_lines, stored, time};
use crate::{
    ledger::Ledger,
    store::{self, StoreError},
};

/// The columns of the table. `others` contains all other fields.
const COLUMNS: [&str; 11] = [
    "entry", "time", "event", "satoshis", "to", "order", "invoice", "transfer", "by", "key",
    "reason",
];
/// The fields that identify a customer.
const SUBJECTS: [&str; 4] = ["to", "order", "invoice", "transfer"];

/// The format of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// A table for people.
    Csv,
    /// The entries themselves, which can be checked.
    JsonLines,
}

/// The wanted entries.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    /// An order number, a destination, or the identifier of an invoice or a transfer.
    pub(crate) about: Option<String>,
    /// Unix seconds.
    pub(crate) since: u64,
    /// Unix seconds.
    pub(crate) until: u64,
}

struct Entry {
    /// The seal before this entry.
    before: Seal,
    line: String,
    fields: Map<String, Value>,
}

impl Entry {
    fn text(&self, field: &str) -> &str {
        self.fields.get(field).and_then(Value::as_str).unwrap_or_default()
    }

    fn hash(&self) -> sha256::Hash {
        sha256::Hash::hash(self.line.as_bytes())
    }
}

impl Selection {
    /// Returns the predicate for the selected entries. It includes all entries about a matching
    /// invoice or transfer.
    fn filter(&self, read: &ReadTransaction) -> Result<impl Fn(&Entry) -> bool, StoreError> {
        let (since, until) = (time(self.since), time(self.until));
        let mut related = BTreeSet::new();
        if let Some(about) = &self.about {
            for entry in entries(read)? {
                let entry = entry?;
                if SUBJECTS.iter().any(|field| entry.text(field) == about) {
                    related.extend(["invoice", "transfer"].map(|it| entry.text(it).to_owned()));
                }
            }
            related.remove("");
        }
        Ok(move |entry: &Entry| {
            let is_related =
                ["invoice", "transfer"].iter().any(|it| related.contains(entry.text(it)));
            let time = entry.text("time");
            *since <= *time && *time <= *until && (self.about.is_none() || is_related)
        })
    }
}

/// The entries of the log, one at a time.
fn entries(
    read: &ReadTransaction,
) -> Result<impl Iterator<Item = Result<Entry, StoreError>>, StoreError> {
    let mut seal = Seal::empty();
    Ok(read.open_table(ENTRIES)?.range_owned(..)?.map(move |entry| {
        let (number, entry) = entry?;
        let (hash, line) = entry.value();
        let before = std::mem::replace(&mut seal, stored(number.value(), hash));
        let fields = store::decode(line, "audit log")?;
        Ok(Entry { before, line: String::from_utf8_lossy(line).into_owned(), fields })
    }))
}

impl Ledger {
    pub(crate) fn check_audit_log(
        &self,
        noted: &[Seal],
    ) -> Result<Result<Seal, AuditError>, StoreError> {
        let (read, mut failure) = (self.store.read()?, Ok(()));
        let lines = entries(&read)?.map_while(|it| it.map_err(|error| failure = Err(error)).ok());
        let lines = [seal(Seal::empty())].into_iter().chain(lines.map(|it| it.line));
        let checked = check_lines(lines.chain([seal(super::seal(&read)?)]), noted);
        failure.map(|()| checked)
    }

    /// Exports a part of the audit log. The log records the hash of the file, and the label of the `key`.
    pub(crate) async fn export_audit_log(
        &self,
        selection: &Selection,
        format: Format,
        key: &str,
    ) -> Result<String, StoreError> {
        let (file, count) = {
            let read = self.store.read()?;
            let is_wanted = selection.filter(&read)?;
            match format {
                Format::Csv => table(&read, is_wanted)?,
                Format::JsonLines => lines(&read, is_wanted)?,
            }
        };
        let details = json!({
            "about": selection.about,
            "entries": count,
            "key": key,
            "sha256": sha256::Hash::hash(file.as_bytes()),
        });
        let now = self.now().time;
        self.store.write(move |it| append(it, now, "audit log exported", details)).await?;
        Ok(file)
    }
}

fn seal(seal: Seal) -> String {
    json!({ "seal": seal.to_string() }).to_string()
}

/// Exports the wanted entries as JSON lines, and returns their number. From the first wanted entry
/// on, each other entry appears as its hash, so that an auditor can recompute every later seal.
fn lines(
    read: &ReadTransaction,
    is_wanted: impl Fn(&Entry) -> bool,
) -> Result<(String, usize), StoreError> {
    let (mut file, mut count) = (String::new(), 0);
    let mut add = |line: &str| file.extend([line, "\n"]);
    for entry in entries(read)? {
        let entry = entry?;
        if is_wanted(&entry) {
            if count == 0 {
                add(&seal(entry.before));
            }
            count += 1;
            add(&entry.line);
        } else if count > 0 {
            add(&json!(entry.hash().to_string()).to_string());
        }
    }
    let end = seal(super::seal(read)?);
    if count == 0 {
        add(&end);
    }
    add(&end);
    Ok((file, count))
}

/// The wanted entries as a table, and their number.
fn table(
    read: &ReadTransaction,
    is_wanted: impl Fn(&Entry) -> bool,
) -> Result<(String, usize), StoreError> {
    let (mut table, mut count) = (csv::Writer::from_writer(Vec::new()), 0);
    let heads = COLUMNS.into_iter().chain(["others", "sha256"]);
    // Writing to memory cannot fail, and all rows have the same length.
    let _ = table.write_record(heads);
    for entry in entries(read)? {
        let entry = entry?;
        if !is_wanted(&entry) {
            continue;
        }
        let (hash, mut others) = (entry.hash(), entry.fields);
        let mut cell = |column: &str| match others.remove(column) {
            Some(Value::String(text)) => escape_formula(&text),
            Some(value) => value.to_string(),
            None => String::new(),
        };
        let mut row: Vec<_> = COLUMNS.iter().map(|column| cell(column)).collect();
        row.push(if others.is_empty() { String::new() } else { Value::Object(others).to_string() });
        row.push(hash.to_string());
        let _ = table.write_record(row);
        count += 1;
    }
    Ok((String::from_utf8(table.into_inner().unwrap_or_default()).unwrap_or_default(), count))
}

/// Prevents CSV injection: quotes a text that a spreadsheet would run as a formula. Customers
/// control some of these texts.
pub(crate) fn escape_formula(text: &str) -> String {
    match text.starts_with(['=', '+', '-', '@', '\t', '\r']) {
        true => format!("'{text}"),
        false => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use bitcoin::Network;
    use redb::{ReadableTable as _, WriteTransaction};

    use super::{super::check, *};
    use crate::{Clock, KeyInfo, Permission, Rates, Shop, ShopConfig, open_store};

    const ALL: Selection = Selection { about: None, since: 0, until: u64::MAX };

    /// A shop with four entries in its log: its settings and three keys.
    async fn shop(directory: &std::path::Path) -> Shop {
        let config = ShopConfig::new(Network::Regtest, "http://localhost");
        let (clock, rates) = (Clock::new(|| 4_000_000_000), Rates::fixed(50_000.into()));
        let store = open_store(directory).unwrap();
        let shop = Shop::open(config, store, clock, rates, None).await.unwrap();
        for label in ["one", "two", "three"] {
            shop.create_key(KeyInfo::new(label, &Permission::ALL)).await.unwrap();
        }
        shop
    }

    /// Changes the log behind the shop's back.
    async fn tamper(
        shop: &Shop,
        change: impl FnOnce(&WriteTransaction) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<Seal, AuditError> {
        let noted = shop.seal().unwrap();
        shop.store().write(change).await.unwrap();
        shop.check_audit_log(&[noted]).unwrap()
    }

    fn remove(transaction: &WriteTransaction, entry: u64) -> Result<(), StoreError> {
        transaction.open_table(ENTRIES)?.remove(entry)?;
        Ok(())
    }

    #[tokio::test]
    async fn changes_of_the_database_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let shop = shop(directory.path()).await;
        assert_eq!(tamper(&shop, |_| Ok(())).await.unwrap().entries, 4);
        let forge = |it: &WriteTransaction| {
            let mut entries = it.open_table(ENTRIES)?;
            let (hash, line) =
                entries.get(3)?.map(|it| (it.value().0, it.value().1.to_vec())).unwrap();
            let line = String::from_utf8(line).unwrap().replace("two", "new");
            entries.insert(3, (hash, line.as_bytes()))?;
            Ok(())
        };
        let noted = shop.seal().unwrap();
        assert_eq!(tamper(&shop, forge).await, Err(AuditError::Rewritten(noted)));
        let changed = AuditError::Changed { first: 1, last: 4 };
        assert_eq!(shop.check_audit_log(&[]).unwrap(), Err(changed), "no seal was noted");
    }

    #[tokio::test]
    async fn a_removed_entry_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let shop = shop(directory.path()).await;
        assert_eq!(
            tamper(&shop, |it| remove(it, 2)).await,
            Err(AuditError::Changed { first: 2, last: 2 })
        );
    }

    #[tokio::test]
    async fn a_log_without_its_end_is_shorter_than_a_noted_seal() {
        let directory = tempfile::tempdir().unwrap();
        let shop = shop(directory.path()).await;
        assert_eq!(
            tamper(&shop, |it| remove(it, 4)).await,
            Err(AuditError::CutOff { noted: 4, found: 3 })
        );
        assert_eq!(shop.check_audit_log(&[]).unwrap().unwrap().entries, 3, "no seal was noted");
        // The log grows again, but not to the same seal.
        let noted = shop.seal().unwrap();
        shop.create_key(KeyInfo::new("other", &[])).await.unwrap();
        assert!(shop.check_audit_log(&[noted]).unwrap().is_ok());
    }

    #[tokio::test]
    async fn an_export_is_in_the_log() {
        let directory = tempfile::tempdir().unwrap();
        let shop = shop(directory.path()).await;
        let table = shop.ledger().export_audit_log(&ALL, Format::Csv, "one").await.unwrap();
        assert_eq!(table.lines().count(), 5);
        let hash = sha256::Hash::hash(table.as_bytes()).to_string();
        let lines = shop.ledger().export_audit_log(&ALL, Format::JsonLines, "one").await.unwrap();
        assert!(lines.contains(&hash), "{lines}");
        assert_eq!(check(lines.lines(), &[]).unwrap().entries, 5);
        // A row names the hash of its line.
        let line = lines.lines().nth(1).unwrap();
        assert!(table.contains(&sha256::Hash::hash(line.as_bytes()).to_string()));
    }
}
