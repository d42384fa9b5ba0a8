//! Finds misdirected payments: compares the creditor accounts in a [booking](crate::read::Booking) with those that the
//! payer has ordered. `Allocation::known` has the payments that were matched with the booking.

use std::collections::{BTreeMap, BTreeSet};

use super::{findings::Ordered, index::Allocation};
use crate::read::Booking;

/// The payments of a debit that went to other accounts than ordered, with these accounts.
pub(super) fn other_accounts<'b>(
    booking: &'b Booking,
    allocation: &Allocation,
    payments: &[Ordered],
) -> BTreeMap<usize, &'b str> {
    let (mut named, mut unidentified) = (BTreeMap::new(), BTreeMap::new());
    let own = booking.receiver.as_ref().map(|account| (&booking.movement.payment, account));
    for (id, account) in booking.receivers.iter().map(|(id, it)| (id, it)).chain(own) {
        match id {
            Some(id) => named.insert(id.to_lowercase(), account.as_str()),
            None => unidentified.insert(normalize(account), account.as_str()),
        };
    }
    let ordered: BTreeSet<_> =
        allocation.known.iter().map(|(at, _)| normalize(&payments[*at].account)).collect();
    // Creditor accounts without payment ids are evidence only if the booking has one for each
    // payment.
    let unexpected = unidentified.iter().find(|(it, _)| is_iban(it) && !ordered.contains(*it));
    let unexpected = unexpected.filter(|_| booking.receivers.len() >= allocation.known.len());
    let only = booking.receiver.as_deref().filter(|_| allocation.known.len() == 1);
    let other = |at: usize| {
        let Ordered { id, account, .. } = &payments[at];
        let unmatched = unexpected.filter(|_| !unidentified.contains_key(&normalize(account)));
        let shown = named.get(&id.to_lowercase()).copied().or(only);
        let shown = shown.or(unmatched.map(|(_, it)| *it))?;
        differ(shown, account).then_some((at, shown))
    };
    allocation.known.iter().filter_map(|(at, _)| other(*at)).collect()
}

fn normalize(account: &str) -> String {
    account.chars().filter(char::is_ascii_alphanumeric).map(|it| it.to_ascii_uppercase()).collect()
}

/// Whether a number has the form of an IBAN, and no hidden digits.
fn is_iban(account: &str) -> bool {
    let number = normalize(account);
    matches!(number.as_bytes(), [b'A'..=b'Z', b'A'..=b'Z', b'0'..=b'9', b'0'..=b'9', ..])
        && number.len() >= 15
        && !number.contains("XXXX")
        && !account.contains('*')
}

/// Whether two numbers cannot mean one account. A bank can show the national number for an IBAN, add zeros
/// or its own code, or hide digits.
fn differ(one: &str, other: &str) -> bool {
    let is_within = |national: &str, iban: &str| {
        let (iban, mut parts) = (normalize(iban), national.split(|it: char| !it.is_ascii_digit()));
        parts.all(|part| iban.contains(part.trim_start_matches('0')))
    };
    match (is_iban(one), is_iban(other)) {
        (true, true) => normalize(one) != normalize(other),
        (true, false) => !is_within(other, one),
        (false, true) => !is_within(one, other),
        (false, false) => {
            let digits = [one, other].map(|it| it.replace(|it: char| !it.is_ascii_digit(), ""));
            let [one, other] = digits.each_ref().map(|it| it.trim_start_matches('0'));
            !one.ends_with(other) && !other.ends_with(one)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_has_several_spellings() {
        let iban = "DE89370400440532013000";
        for (one, other, expected) in [
            (iban, "de89 3704 0044 0532 0130 00", false),
            (iban, "532013000/37040044", false),
            (iban, "DE89**************3000", false),
            ("1234-5678", "0012345678", false),
            (iban, "DE89370400440532013001", true),
            (iban, "532013001", true),
            ("1234-5678", "1234-5679", true),
        ] {
            assert_eq!([differ(one, other), differ(other, one)], [expected; 2], "{one} {other}");
        }
    }
}
