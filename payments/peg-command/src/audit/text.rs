//! Prints the proof of reserves for a [treasury](warpline_peg::Treasury) as text.

use std::io;

use warpline_terminal::{BAD, GOOD, Printer, STRONG, Styled};

use super::{
    report::{Report, Treasury},
    statement::{Statement, Supply},
};

pub(super) fn print(printer: &Printer, report: &Report) -> io::Result<()> {
    let Treasury { output, value_sat, sweep, height, is_spent } = report.treasury;
    let spent = if is_spent { ", spent" } else { "" };
    printer.line(format_args!("treasury:    {value_sat} sat in {output}{spent}"))?;
    if let Some(it) = &report.liabilities {
        printer.line(format_args!(
            "liabilities: {} sat at block {} ({} minted + {} not yet credited - {} paid out)",
            it.total_sat, it.block, it.minted_sat, it.uncredited_sat, it.paid_sat
        ))?;
    }
    if let Some(surplus_sat) = report.surplus_sat {
        printer.line(format_args!("surplus:     {surplus_sat} sat"))?;
    }
    match &report.anchor {
        Some(anchor) => printer.line(format_args!(
            "last anchor: block {} ({}), by sweep {sweep} in bitcoin block {height} of {}",
            anchor.block, anchor.hash, report.bitcoin_height
        ))?,
        None => printer.line("last anchor: none before the first sweep")?,
    }
    if let Some(statement) = &report.balances {
        print_accounts(printer, statement)?;
        print_details(printer, statement)?;
    }
    printer.line("")?;
    for problem in &report.problems {
        printer.line(format_args!("{}: {problem}", Styled(BAD, "failed")))?;
    }
    if report.problems.is_empty() {
        printer.line(format_args!("{}: the treasury covers all coins", Styled(GOOD, "passed")))?;
    }
    Ok(())
}

fn print_accounts(printer: &Printer, statement: &Statement) -> io::Result<()> {
    let first = format!("satoshis at block {}", statement.block);
    let titles = ["balance", "deposits", "withdrawals", "owed"].map(|it| format!(" {it:>12}"));
    printer
        .line(format_args!("\n{}", Styled(STRONG, format!("{first:<42}{}", titles.concat()))))?;
    for it in &statement.accounts {
        let amounts = [it.balance_sat, it.deposits_sat, it.withdrawals_sat, it.owed_sat];
        let amounts = amounts.map(|sat| format!(" {sat:>12}")).concat();
        let kind = if it.is_contract { "  contract" } else { "" };
        match it.address {
            Some(address) => printer.line(format_args!("{address}{amounts}{kind}"))?,
            None => printer.line(format_args!(
                "{:<42}{amounts}{kind}  hash {}",
                "unknown address", it.address_hash
            ))?,
        }
    }
    printer.line(format_args!("{:<81} {:>12}\n", "total", statement.owed_sat))
}

fn print_details(printer: &Printer, statement: &Statement) -> io::Result<()> {
    let open = statement.open_withdrawals.iter().map(|it| ("open", it));
    let unpaid = statement.unpaid_withdrawals.iter().map(|it| ("accepted, unpaid", it));
    for (state, it) in open.chain(unpaid) {
        let to = it.to.clone().unwrap_or_else(|| it.script.to_string());
        let (id, sat, sender) = (it.id, it.amount_sat, it.sender);
        printer.line(format_args!("withdrawal {id} ({state}): {sat} sat from {sender} to {to}"))?;
    }
    for it in &statement.uncredited_deposits {
        let (output, sat, to) = (it.output, it.amount_sat, it.address);
        printer.line(format_args!("deposit {output} (swept, not credited): {sat} sat to {to}"))?;
    }
    for it in &statement.unbacked_credits {
        let (sat, to) = (it.amount_sat, it.address);
        printer.line(format_args!("credit without a deposit: {sat} sat to {to}"))?;
    }
    let Some(Supply { minted_wei, burnt_wei, accounts_wei, withdrawals_wei, destroyed_wei }) =
        statement.supply
    else {
        return Ok(());
    };
    printer.line(format_args!(
        "supply in wei: {minted_wei} minted - {burnt_wei} burnt as fees = {accounts_wei} in these \
         accounts + {withdrawals_wei} in withdrawals + {destroyed_wei} destroyed by SELFDESTRUCT"
    ))
}
