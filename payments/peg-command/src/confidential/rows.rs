//! Reads the CSV files of `pay-list` and `sponsor`.
//!
//! A row has an account, an amount and a name. An unquoted (*bare*) amount such as `12,50` would be split into two
//! cells, so the reader refuses rows where that may have happened.

use std::{collections::BTreeMap, path::Path};

use alloy_primitives::Address;
use anyhow::{Context as _, bail, ensure};
use warpline_bank::TableRow;
use warpline_limits::FileLimit;

use super::money::Denomination;
use crate::pay::destination::account;

const COLUMNS: [&str; 3] = ["account", "amount", "name"];

#[derive(Debug, PartialEq)]
pub(super) struct Row {
    pub(super) number: usize,
    pub(super) to: Address,
    pub(super) units: u64,
    pub(super) name: String,
}

pub(super) fn read_accounts(file: &Path) -> anyhow::Result<Vec<Address>> {
    let read = || map_rows(&FileLimit::LIST.read(file)?, 1, |_, [(_, to), ..]| account(to));
    read().with_context(|| file.display().to_string())
}

pub(super) fn read(file: &[u8], money: &Denomination) -> anyhow::Result<Vec<Row>> {
    let mut seen = BTreeMap::new();
    let rows = map_rows(file, 2, |row, [(_, to), (amount_at, amount), (name_at, name)]| {
        let number = row.number;
        let may_be_split = amount_at.abs_diff(name_at) == 1
            && [amount_at, name_at].iter().all(|at| row.is_bare.get(*at) != Some(&false));
        let [left, right] = if amount_at < name_at { [amount, name] } else { [name, amount] };
        ensure!(
            !may_be_split || !can_be_one_amount(left, right, money),
            "`{left},{right}` could be one amount: put an amount with a comma into quotation marks, and start a name with a letter"
        );
        let to = account(to)?;
        if let Some(earlier) = seen.insert(to, number) {
            bail!("row {earlier} has the same account: join the two");
        }
        Ok(Row {
            number,
            to,
            units: money.parse(amount)?,
            name: name.replace(char::is_control, " "),
        })
    })?;
    ensure!(!rows.is_empty(), "the list has no payment");
    Ok(rows)
}

/// Whether the comma between two cells could mark decimals or thousands, as in `12,50 €` or `3,100.50`.
fn can_be_one_amount(left: &str, right: &str, money: &Denomination) -> bool {
    let (digits, rest) =
        right.split_at(right.find(|it: char| !it.is_ascii_digit()).unwrap_or(right.len()));
    let is_word =
        rest.starts_with(char::is_alphabetic) && money.parse(&format!("1 {rest}")).is_err();
    let is_amount = |end| money.parse(&format!("{left},{digits}{end}")).is_ok();
    // The amount parser rejects the grouping of `3100,500`, but the writer may still have meant one number.
    let is_group = digits.len() == 3 && left.bytes().all(|it| it.is_ascii_digit());
    !left.is_empty()
        && !digits.is_empty()
        && !is_word
        && (is_group || is_amount("") || is_amount(".00"))
}

/// Gives `read` each row, and the position and the cell of each of [`COLUMNS`]. The first `required` columns must exist.
fn map_rows<T>(
    file: &[u8],
    required: usize,
    mut read: impl FnMut(&TableRow, [(usize, &str); 3]) -> anyhow::Result<T>,
) -> anyhow::Result<Vec<T>> {
    let column = |cell: &str| COLUMNS.iter().position(|it| cell.eq_ignore_ascii_case(it));
    let table = warpline_bank::read_table(file, |it| column(it).is_some())?;
    let (headings, lines) = table.split_first().context("the file is empty")?;
    let mut positions = [None; 3];
    for (position, heading) in headings.cells.iter().enumerate().filter(|(_, it)| !it.is_empty()) {
        let known = column(heading).with_context(|| {
            format!(
                "{:?} is no heading: use `account`, `amount` and optionally `name`",
                &heading[..heading.floor_char_boundary(50)]
            )
        })?;
        ensure!(
            positions[known].replace(position).is_none(),
            "the column {heading:?} appears twice"
        );
    }
    ensure!(
        !positions[..required].contains(&None),
        "the list needs the columns `{}`",
        COLUMNS[..required].join("` and `")
    );
    let mut read_row = |row @ TableRow { cells, .. }: &TableRow| {
        let has_extra_cell = cells
            .iter()
            .enumerate()
            .any(|(position, it)| !it.is_empty() && !positions.contains(&Some(position)));
        ensure!(
            !has_extra_cell,
            "a cell has no heading: put an amount with a comma into quotation marks"
        );
        let known @ [.., (_, name)] = positions
            .map(|it| it.map_or((0, ""), |at| (at, cells.get(at).map_or("", String::as_str))));
        ensure!(!name.contains("0x"), "the name contains an account: check its quotation marks");
        read(row, known)
    };
    // Skip title lines above the headings, unless they contain an account.
    lines
        .iter()
        .filter(|row| row.number > headings.number || row.cells.concat().contains("0x"))
        .map(|row| read_row(row).with_context(|| format!("row {}", row.number)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_whole_or_refused() {
        let to = Address::repeat_byte(0x11);
        let read = |text: &str| {
            read(
                text.replace('@', &to.to_string()).as_bytes(),
                &Denomination { symbol: "EURC".to_owned(), decimals: 2 },
            )
        };
        for text in [
            "account,amount\n@,1234.5",
            "account,amount,name\n@,1234.50,123",
            "account,amount,name\n@,\"1,234.50\",3M",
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
                assert!(
                    format!("{error:#}").contains("could be one amount"),
                    "{amount}: {error:#}"
                );
            }
        }
        for (text, cause) in [
            ("@,5", "no heading"),
            ("account,amount,bonus\n@,5,1", "no heading"),
            ("account,amount\n@,12,50", "quotation marks"),
            ("account,amount,name\n@,12,50", "quotation marks"),
            ("account,amount,name\n@,5,\"A\n@,6,B", "quotation marks"),
            ("account,amount\n@,5\n@,6", "same account"),
            ("account,amount\n", "no payment"),
        ] {
            assert!(format!("{:#}", read(text).unwrap_err()).contains(cause), "{text}");
        }
    }
}
