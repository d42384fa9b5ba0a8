//! Reads the lists of `pay-list` and `sponsor`.

use std::{collections::BTreeMap, path::Path};

use alloy_primitives::Address;
use anyhow::{Context as _, bail, ensure};
use warpline_input::table::{self, Encoding, Layout};
use warpline_limits::FileLimit;

use super::money::Denomination;
use crate::pay::destination::account;

/// A list for `sponsor`. Its amounts have no effect.
const ACCOUNTS: Layout<'_> = Layout {
    columns: &[&["account"], &["amount"], &["name"], &["currency"]],
    required: &["account"],
    account: "account",
    amount: "amount",
    has_decimals: true,
    is_unit: &|word| word.len() <= 8 && !word.contains(char::is_lowercase),
    is_payment: |cells| {
        let mut words =
            cells.iter().flat_map(|cell| cell.split(|mark: char| !mark.is_alphanumeric()));
        words.any(|word| word.contains("0x") || word.to_lowercase().parse::<Address>().is_ok())
    },
};

#[derive(Debug, PartialEq)]
pub(super) struct Row {
    pub(super) number: usize,
    pub(super) to: Address,
    pub(super) units: u64,
    pub(super) name: String,
}

pub(super) fn read_accounts(
    path: &Path,
    encoding: Option<&'static Encoding>,
) -> anyhow::Result<Vec<Address>> {
    let name = || path.display().to_string();
    let file = FileLimit::LIST.read(path).with_context(name)?;
    let mut accounts = Vec::new();
    let add = |row: &table::Row<'_>| -> anyhow::Result<()> {
        if !row.is_total {
            row.refuse_all_unknown()?;
            accounts
                .push(account(row.cell("account")).with_context(|| format!("row {}", row.number))?);
        }
        Ok(())
    };
    ACCOUNTS.read(&file, encoding, add).with_context(name)?;
    Ok(accounts)
}

pub(super) fn read_payments(
    path: &Path,
    encoding: Option<&'static Encoding>,
    money: &Denomination,
) -> anyhow::Result<Vec<Row>> {
    parse(&FileLimit::LIST.read(path)?, encoding, money)
}

fn parse(
    file: &[u8],
    encoding: Option<&'static Encoding>,
    money: &Denomination,
) -> anyhow::Result<Vec<Row>> {
    let is_unit =
        |word: &str| !word.contains(char::is_numeric) && money.parse(&format!("1 {word}")).is_ok();
    let layout = Layout { required: &["account", "amount"], is_unit: &is_unit, ..ACCOUNTS };
    let mut rows = Vec::new();
    let mut row_by_account = BTreeMap::new();
    let mut sum = 0_u64;
    layout.read(file, encoding, |row| -> anyhow::Result<()> {
        let number = row.number;
        let location = || format!("row {number}");
        let [amount, name, currency] =
            ["amount", "name", "currency"].map(|column| row.cell(column));
        ensure!(
            is_unit(currency),
            "row {number}: the currency is {currency:?}, but the pool holds {}",
            money.symbol
        );
        let units =
            money.parse(amount).with_context(|| format!("row {number}: the amount {amount:?}"))?;
        if row.is_total {
            return Ok(row.check_total(money.format(units), money.format(sum))?);
        }
        row.refuse_all_unknown()?;
        ensure!(
            !name.contains("0x"),
            "row {number}: the name contains an account: check its quotation marks"
        );
        let to = account(row.cell("account")).with_context(location)?;
        if let Some(earlier) = row_by_account.insert(to, number) {
            bail!("row {number}: row {earlier} has the same account: join the two");
        }
        sum = sum.saturating_add(units);
        rows.push(Row { number, to, units, name: name.replace(char::is_control, " ") });
        Ok(())
    })?;
    ensure!(!rows.is_empty(), "the list has no payment");
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_unknown_column_with_content_is_refused() {
        let money = Denomination { symbol: "EURC".to_owned(), decimals: 2 };
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("list.csv");
        let count_rows = |heading: &str, cell: &str| {
            let to = Address::repeat_byte(0x11);
            std::fs::write(&path, format!("account;amount;{heading}\n{to};5;{cell}")).unwrap();
            let paid = read_payments(&path, None, &money).map(|rows| rows.len());
            let sponsored = read_accounts(&path, None).map(|accounts| accounts.len());
            [paid, sponsored].map(|count| count.map_err(|error| format!("{error:#}")))
        };
        for cell in ["50 EURC", "(50.00)", "10%", "50 Fr.", "yes"] {
            for error in count_rows("Sent", cell).map(Result::unwrap_err) {
                assert!(error.contains("the column `Sent` may concern"), "{error}");
                assert!(error.contains("start its heading with `#`"), "{error}");
            }
            assert_eq!(count_rows("#Sent", cell), [Ok(1), Ok(1)]);
        }
        assert_eq!(count_rows("Sent", ""), [Ok(1), Ok(1)]);
    }

    #[test]
    fn a_list_is_read_whole_or_refused() {
        let to = Address::repeat_byte(0x11);
        let read = |text: &str| {
            let money = Denomination { symbol: "EURC".to_owned(), decimals: 2 };
            parse(text.replace('@', &to.to_string()).as_bytes(), None, &money)
        };
        for text in [
            "account,amount\n@,1234.5",
            "account,amount,name\n@,1234.50,123",
            "account,amount,name\n@,\"1,234.50\",3M",
            "sep=|\nAccount|Amount (EUR)|#Team|Currency\n@|1234.50|Sales|EURC\nTotal|1234.50",
            "account,name,amount\n@,Worker 1,1234.50",
            "\u{feff}May\r\n\r\nName;Amount;Account;\r\nA;1.234,50 €;@;",
        ] {
            assert_eq!(
                Vec::from_iter(read(text).unwrap().iter().map(|it| (it.to, it.units))),
                [(to, 123_450)]
            );
        }
        for text in [
            "account;amount;name\n@;3100;123",
            "account,amount,name\n@,\"3100\",12",
            "account,name,amount\n@,\"7\",3100",
        ] {
            assert_eq!(read(text).unwrap()[0].units, 310_000, "{text}");
        }
        for amount in [
            "3,100.50",
            "3,100",
            "3, 100.5 EURC",
            "€3,100.50",
            "1.200,50€",
            "1 200,5",
            "12,50EUR",
            "3,100.-",
            "3100,500",
        ] {
            for headings in ["account,amount,name", "account,name,amount"] {
                let error = read(&format!("{headings}\n@,{amount}")).expect_err(amount);
                assert!(format!("{error:#}").contains("can be one amount"), "{amount}: {error:#}");
            }
        }
        for (text, cause) in [
            ("@,5", "not among its headings"),
            ("@;5\naccount,amount\n@,6", "above the headings"),
            ("account,amount\n@,6\n#1;@;5", "another separator"),
            ("account,amount\n@,5\nSubtotal,5", "seems to be a subtotal"),
            ("account;amount;Prämie\n@;5;1,234", "may concern"),
            ("account,amount,bonus\n@,5.00,1", "may concern"),
            ("account;amount;Prämie\n@;5;1,50", "may concern"),
            ("#team,account,amount\n\"Sales,@,5\n\"Ops\",@,7", "quotation mark is not closed"),
            ("name,account,amount\n#N/A,,\nBo,@,7", "row 2: a formula"),
            ("account,amount,currency\n@,5,USD", "but the pool holds EURC"),
            ("account,amount (USD)\n@,5", "not among its headings"),
            ("account;amount\n@;1,234", "row 2: the amount \"1,234\": this can mean two"),
            ("account,amount\n@,5\nTotal,6", "the total is 6.00 EURC"),
            ("account,amount\n@,12,50", "quotation marks"),
            ("account,amount,name\n@,12,50", "quotation marks"),
            ("account,amount,name\n@,5,\"A\n@,6,B", "quotation mark is not closed"),
            ("account,amount\n@,5\n@,6", "same account"),
            ("account,amount\n", "no payment"),
        ] {
            assert!(format!("{:#}", read(text).unwrap_err()).contains(cause), "{text}");
        }
    }
}
