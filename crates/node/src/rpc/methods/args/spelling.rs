//! Spellings of arguments that anvil accepts and Geth refuses. Only a development node accepts them.
//!
//! A number may be a JSON number or a decimal string, and bytes may lack `0x`.

use alloy_primitives::U256;
use serde::de::Error as _;
use serde_json::value::RawValue;

use super::{Argument, ArgumentError, Arguments, RpcError, Slot};
use crate::DevOptions;

/// Returns `params` in their strict form, if `error` is about an argument.
pub(crate) fn after<A: Arguments>(error: &RpcError, params: Option<&str>) -> Option<String> {
    matches!(error, RpcError::Argument { .. }).then(|| A::respelled(params))?
}

pub(in crate::rpc::methods) fn number(json: &str) -> Option<String> {
    let digits = json.trim_matches('"');
    let number = digits.parse::<u64>().ok().filter(|_| !digits.starts_with('+'))?;
    Some(format!("\"{number:#x}\""))
}

pub(super) fn bytes(json: &str) -> Option<String> {
    let rest = json.strip_prefix('"').filter(|rest| !rest.starts_with("0x"))?;
    Some(format!("\"0x{rest}"))
}

/// Applies each function to the value at its position.
pub(super) fn list(values: &[&RawValue], respell: &[fn(&str) -> Option<String>]) -> String {
    let values = values.iter().map(|value| value.get()).zip(respell);
    let values: Vec<_> =
        values.map(|(json, respell)| respell(json).unwrap_or_else(|| json.into())).collect();
    format!("[{}]", values.join(","))
}

/// A [`Slot`] that anvil may read as another one: it takes digits without `0x` for decimal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DevSlot {
    hexadecimal: Option<U256>,
    decimal: Option<U256>,
}

impl Argument for DevSlot {
    fn parse(json: &str) -> Result<Self, ArgumentError> {
        let digits = json.trim().trim_matches('"');
        let is_decimal = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
        let decimal = U256::from_str_radix(digits, 10).ok().filter(|_| is_decimal);
        match Slot::parse(json) {
            Ok(slot) => Ok(Self { hexadecimal: Some(slot.number), decimal }),
            Err(_) if decimal.is_some() => Ok(Self { hexadecimal: None, decimal }),
            Err(error) => Err(error),
        }
    }
}

impl DevSlot {
    /// The slot as a node with these options reads it. `None` stands for a node that is not for development.
    pub(crate) fn number(self, options: Option<&DevOptions>) -> Result<U256, RpcError> {
        let number = match options {
            Some(options) if options.follows_anvil => self.decimal.or(self.hexadecimal),
            Some(_) => self.hexadecimal.or(self.decimal),
            None => self.hexadecimal,
        };
        let problem =
            || serde_json::Error::custom("expected a string of at most 32 hexadecimal bytes");
        number.ok_or_else(|| RpcError::Argument { index: 1, problem: problem().into() })
    }
}
