//! What a sale contains, with its tax and its tip.

use std::collections::BTreeMap;

use rust_decimal::{Decimal, RoundingStrategy::MidpointAwayFromZero};
use serde_json::{Map, Value, json};
use warpline_money::{AmountError, Price, Unit};

use crate::web::office::{
    context::{OfficeContext, OfficeError},
    text::{own_price, whole},
};

/// The maximum quantity of one item.
pub(super) const MAX_COUNT: u32 = 999;

/// The decimals to which the point of sale rounds. Fractions of a satoshi cannot be paid on-chain.
pub(super) fn decimals(unit: Unit) -> u32 {
    match unit {
        Unit::Satoshi => 0,
        Unit::Bitcoin => 8,
        Unit::Currency(_) => unit.decimals(),
    }
}

struct Line {
    /// `None` for the amount of the keypad.
    title: Option<String>,
    count: u32,
    /// The unit price, including tax.
    price: Decimal,
    tax_percent: Decimal,
}

impl Line {
    fn sum(&self) -> Decimal {
        self.price * Decimal::from(self.count)
    }
}

pub(super) struct Cart {
    unit: Unit,
    lines: Vec<Line>,
    tip_percent: u32,
}

impl Cart {
    /// Reads the form of the point of sale.
    pub(super) fn read(context: &OfficeContext) -> Result<Self, OfficeError> {
        let (preferences, unit) = (context.shop().preferences(), context.shop().config().currency);
        let ids: Vec<_> = preferences.items.iter().map(|item| (item.id(), item)).collect();
        let mut lines = Vec::new();
        for (name, count) in context.fields.iter().filter(|(name, _)| name.starts_with("item-")) {
            let Some(count @ 1..) = whole(count, "the number of an item", 0..=MAX_COUNT)? else {
                continue;
            };
            let found = ids.iter().find(|(id, item)| id == name && item.price.unit() == unit);
            let changed = || OfficeError::invalid("an item has changed meanwhile: check the sale");
            let (_, item) = found.ok_or_else(changed)?;
            let tax_percent = item.tax_percent.unwrap_or(preferences.tax_percent);
            lines.push(Line {
                title: Some(item.title.clone()),
                count,
                price: item.price.amount(),
                tax_percent,
            });
        }
        let typed = context.field("amount");
        if !typed.chars().all(|it| "0.,".contains(it)) {
            let price =
                own_price(context.shop(), typed.trim_end_matches(['.', ',']), "the amount")?
                    .amount();
            lines.push(Line { title: None, count: 1, price, tax_percent: preferences.tax_percent });
        }
        if lines.is_empty() {
            return Err(OfficeError::invalid("type an amount, or choose an item"));
        }
        let tip_percent = whole(context.field("tip"), "the tip", 0..=100)?.unwrap_or(0);
        Ok(Self { unit, lines, tip_percent })
    }

    fn rounded(&self, amount: Decimal) -> Decimal {
        amount.round_dp_with_strategy(decimals(self.unit), MidpointAwayFromZero)
    }

    fn goods(&self) -> Decimal {
        self.lines.iter().map(Line::sum).sum()
    }

    /// A tip carries no tax.
    fn tip(&self) -> Decimal {
        self.rounded(self.goods() * Decimal::from(self.tip_percent) / Decimal::ONE_HUNDRED)
    }

    pub(super) fn total(&self) -> Result<Price, AmountError> {
        Price::new(self.goods() + self.tip(), self.unit)
    }

    /// Each rate of tax with the tax that the prices include. It is rounded once for each rate.
    fn taxes(&self) -> Vec<(Decimal, Decimal)> {
        let mut sums = BTreeMap::<Decimal, Decimal>::new();
        for line in self.lines.iter().filter(|line| !line.tax_percent.is_zero()) {
            *sums.entry(line.tax_percent).or_default() += line.sum();
        }
        let included =
            |(rate, sum)| (rate, self.rounded(sum * rate / (Decimal::ONE_HUNDRED + rate)));
        sums.into_iter().map(included).collect()
    }

    /// The metadata of the invoice, from which the receipt and the books take these amounts.
    pub(super) fn metadata(&self) -> Map<String, Value> {
        let line = |it: &Line| {
            let (price, tax) = (it.price.to_string(), it.tax_percent.to_string());
            json!({ "title": it.title, "count": it.count, "price": price, "taxPercent": tax })
        };
        let taxes = self.taxes();
        let tax = |(rate, tax): &(Decimal, Decimal)| json!({ "percent": rate.to_string(), "amount": tax.to_string() });
        let sale = json!({
            "cart": self.lines.iter().map(line).collect::<Vec<_>>(),
            "taxes": taxes.iter().map(tax).collect::<Vec<_>>(),
            "tip": self.tip().to_string(),
        });
        let named = self.lines.iter().filter_map(|it| match (it.count, &it.title) {
            (_, None) => {
                (self.lines.len() > 1).then(|| format!("{} {}", it.price, self.unit.code()))
            }
            (1, Some(title)) => Some(title.clone()),
            (count, Some(title)) => Some(format!("{count} × {title}")),
        });
        let description = named.collect::<Vec<_>>().join(", ");
        let included: Decimal = taxes.iter().map(|(_, tax)| tax).sum();
        let members = [
            Some(("posData", sale)),
            (!taxes.is_empty()).then(|| ("taxIncluded", json!(included.to_string()))),
            (!description.is_empty()).then(|| ("itemDesc", json!(description))),
        ];
        members.into_iter().flatten().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
