//! The token of a confidential [pool](warpline_coin::confidential::Pool), and its amounts as people write them.

use alloy_primitives::{Address, U256, utils::format_units};
use alloy_sol_types::sol;
use anyhow::{Context as _, bail, ensure};
use warpline_coin::{
    ChainNode, ChainNodeError,
    confidential::{MAX_UNITS, Pool},
    issued::IssuedMoney,
};
use warpline_money::{Currency, Price, Unit};

sol! {
    function symbol() returns (string);
}

pub(super) fn open_pool(
    node: &ChainNode,
    address: Address,
) -> anyhow::Result<(Pool, Denomination)> {
    match Pool::open(node, address) {
        Ok(pool) => Denomination::of(node, pool.token).map(|money| (pool, money)),
        Err(error @ ChainNodeError::Connection { .. }) => Err(error.into()),
        Err(_) => bail!("{address} is no confidential pool on this chain: check --pool and --rpc"),
    }
}

pub(super) fn require_version_2(pool: &Pool) -> anyhow::Result<()> {
    ensure!(
        pool.version >= 2,
        "a pool of version 1 cannot do this: `warpline confidential deploy` makes one that can"
    );
    Ok(())
}

/// Parses and formats the amounts of a token.
pub(super) struct Denomination {
    pub(super) symbol: String,
    pub(super) decimals: u8,
}

impl Denomination {
    pub(super) fn of(node: &ChainNode, token: Address) -> anyhow::Result<Self> {
        node.require(token)?;
        let at = node.newest()?.hash;
        let (symbol, decimals) = (
            node.view(token, &symbolCall {}, at)?,
            node.view(token, &IssuedMoney::decimalsCall {}, at)?,
        );
        Ok(Self { symbol: symbol.replace(char::is_control, ""), decimals })
    }

    pub(super) fn format_number(&self, units: u64) -> String {
        format_units(units, self.decimals).unwrap_or_default()
    }

    pub(super) fn format(&self, units: u64) -> String {
        format!("{} {}", self.format_number(units), self.symbol)
    }

    /// Reads an amount. It can name the symbol, or the currency whose code is part of the symbol.
    pub(super) fn parse(&self, text: &str) -> anyhow::Result<u64> {
        let (symbol, text) = (self.symbol.to_uppercase(), text.trim().to_uppercase());
        let number = text.strip_suffix(&symbol).or(text.strip_prefix(&symbol)).unwrap_or(&text);
        let currency =
            (0..symbol.len()).find_map(|at| Currency::from_code(symbol.get(at..at + 3)?));
        // The parser needs a currency. CHW (ISO 4217) is the placeholder, because it has two decimals and no currency sign.
        let unit = Unit::Currency(currency.unwrap_or(Currency::CHW));
        // The error must name the token, and not the placeholder or the units of the parser's examples.
        let price = Price::read(number, Some(unit)).map_err(|it| {
            anyhow::anyhow!(
                it.to_string().replace("CHW", &self.symbol).replace(" EUR` or `500 sat", "")
            )
        })?;
        ensure!(
            price.unit() == unit,
            "the amount is in {}, but the pool holds {}",
            price.unit().code(),
            self.symbol
        );
        let amount = price.amount().normalize();
        let zeros = u32::from(self.decimals)
            .checked_sub(amount.scale())
            .with_context(|| format!("{} has {} decimals", self.symbol, self.decimals))?;
        let units = U256::from(amount.mantissa())
            .saturating_mul(U256::from(10).saturating_pow(U256::from(zeros)))
            .saturating_to();
        ensure!(units <= MAX_UNITS, "a pool holds at most {}", self.format(MAX_UNITS));
        Ok(units)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_in_the_tokens_own_unit() {
        let read = |symbol: &str, text| {
            Denomination { symbol: symbol.to_owned(), decimals: 6 }.parse(text).ok()
        };
        for text in ["1234.5", "1.234,50 €", "1,234.50 teur", "EUR 1 234,5"] {
            assert_eq!(read("TEUR", text), Some(1_234_500_000), "{text}");
        }
        for text in ["1.234", "5 USD", "-5", "0", "", "300000000"] {
            assert_eq!(read("TEUR", text), None, "{text}");
        }
        assert_eq!(["5,5", "5 €"].map(|it| read("X", it)), [Some(5_500_000), None]);
    }
}
