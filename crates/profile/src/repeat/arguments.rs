//! Finds the words of a call's input that another user might choose differently.

use alloy_dyn_abi::{DynSolType, Specifier as _};
use alloy_json_abi::Function;
use alloy_primitives::{Address, U256};
use warpline_analysis::layout::printable;

/// Upper bound on the visited parts of an input. Offsets may point to the same data many times.
const MAX_PARTS: usize = 1_024;

/// One word of the input.
#[derive(Clone, Debug)]
pub(super) struct Argument {
    /// The name of the parameter that contains the word.
    pub(super) name: String,
    /// In bytes, from the start of the selector.
    pub(super) offset: usize,
    pub(super) word: U256,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Address,
    Number,
    /// Fixed bytes, or the start of a string.
    Text,
}

impl Argument {
    pub(super) fn address(&self) -> Option<Address> {
        (self.kind == Kind::Address).then(|| Address::from_word(self.word.into()))
    }
}

/// Whether a word is too long for an amount, and too short for a hash.
pub(super) fn looks_like_address(word: U256) -> bool {
    (129..=160).contains(&word.bit_len())
}

/// The arguments in `input`. Without a `function`, their sizes decide their kinds.
pub(super) fn of(input: &[u8], function: Option<&Function>) -> Vec<Argument> {
    let mut reader = Reader { input, name: String::new(), found: Vec::new(), parts: 0 };
    let mut at = 4;
    if let Some(function) = function {
        for (index, parameter) in function.inputs.iter().enumerate() {
            reader.name = match &*parameter.name {
                "" => format!("argument {}", index + 1),
                name => printable(name),
            };
            let Some(next) = parameter.resolve().ok().and_then(|it| reader.member(&it, 4, at))
            else {
                break;
            };
            at = next;
        }
    }
    while let Some(word) = reader.word(at).filter(|_| function.is_none() && at < 32 * MAX_PARTS) {
        reader.name = format!("argument {}", at / 32 + 1);
        reader.add(at, if looks_like_address(word) { Kind::Address } else { Kind::Number });
        at += 32;
    }
    reader.found
}

/// Walks the encoding of "Contract ABI Specification" in Solidity's manual.
struct Reader<'i> {
    input: &'i [u8],
    name: String,
    found: Vec<Argument>,
    parts: usize,
}

impl Reader<'_> {
    fn word(&self, at: usize) -> Option<U256> {
        Some(U256::from_be_bytes::<32>(*self.input.get(at..)?.first_chunk()?))
    }

    fn add(&mut self, offset: usize, kind: Kind) {
        self.found.extend(self.word(offset).map(|word| Argument {
            name: self.name.clone(),
            offset,
            word,
            kind,
        }));
    }

    /// Reads the member at `at` of the tuple or list at `start`. Returns the position of the next member.
    fn member(&mut self, kind: &DynSolType, start: usize, at: usize) -> Option<usize> {
        if !kind.is_dynamic() {
            return self.value(kind, at);
        }
        self.value(kind, start.checked_add(self.word(at)?.saturating_to())?)?;
        Some(at + 32)
    }

    fn value(&mut self, kind: &DynSolType, at: usize) -> Option<usize> {
        self.parts += 1;
        let first = self.word(at).filter(|_| self.parts <= MAX_PARTS)?.saturating_to::<usize>();
        match kind {
            DynSolType::Address => self.add(at, Kind::Address),
            // Shorter numbers are mostly enums.
            DynSolType::Uint(16..) | DynSolType::Int(16..) => self.add(at, Kind::Number),
            DynSolType::FixedBytes(2..) => self.add(at, Kind::Text),
            DynSolType::String | DynSolType::Bytes if first >= 2 => self.add(at + 32, Kind::Text),
            DynSolType::Array(item) => {
                return (0..first).try_fold(at + 32, |next, _| self.member(item, at + 32, next));
            }
            DynSolType::FixedArray(item, count) => {
                return (0..*count).try_fold(at, |next, _| self.member(item, at, next));
            }
            DynSolType::Tuple(members) | DynSolType::CustomStruct { tuple: members, .. } => {
                return members.iter().try_fold(at, |next, it| self.member(it, at, next));
            }
            _ => {}
        }
        Some(at + 32)
    }
}
