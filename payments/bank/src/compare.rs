//! Which transfers of a list have arrived, according to the statements of the bank.

use std::collections::BTreeMap;

use rust_decimal::Decimal;

use crate::{
    check::{Ordered, Outcome, check},
    read::{BankStatement, Movement, Report},
    tally::Source,
    transfers::{BankTransfers, Checked},
};

/// The result of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison<'p, 'm> {
    /// The movements, first those that have left the account.
    pub movements: Vec<(&'m Movement, Outcome)>,
    /// The transfers that are not complete, with the amounts that the receivers still have to get. An
    /// amount is negative if the bank has paid too much.
    pub open: BTreeMap<&'p str, Decimal>,
}

impl BankTransfers {
    /// The transfers as the input of [`BankFiles::check`](crate::BankFiles::check), which then finds
    /// all orders that [`write`](Self::write) makes for them.
    pub fn ordered(&self) -> Vec<Ordered> {
        let order = self.list_id();
        let ordered = |Checked { id, to, amount, .. }: &Checked| Ordered {
            order: Some(order.clone()),
            ..Ordered::new(id.clone(), to.number().to_owned(), *amount, self.currency)
        };
        self.list.iter().map(ordered).collect()
    }

    /// Compares the transfers with all statements since they were ordered. The order of the statements
    /// does not matter. [`BankFiles::check`](crate::BankFiles::check) also knows refusals, pending entries
    /// and payments from an account in another currency.
    pub fn compare<'m>(&self, statements: &'m [BankStatement]) -> Comparison<'_, 'm> {
        let report = |statement: &BankStatement| Report {
            id: statement.id.clone(),
            account: statement.account.clone(),
            currency: statement.currency,
            source: Source::Statement,
            created_at: String::new(),
            bookings: statement.movements.iter().cloned().map(Into::into).collect(),
            defect: None,
        };
        let reports: Vec<_> = statements.iter().map(report).collect();
        let checked = check(&reports, &[], &self.ordered());
        let movements = checked.outcomes.into_iter();
        let movements =
            movements.map(|((it, at), outcome)| (&statements[it].movements[at], outcome));
        // Cap the amount, because the statements can contain a return without its debit.
        let open = self.amounts().zip(checked.payments);
        let open = open.map(|((id, amount), found)| (id, amount.min(amount + found.change)));
        let open = open.filter(|(_, open)| !open.is_zero()).collect();
        Comparison { movements: movements.collect(), open }
    }
}
