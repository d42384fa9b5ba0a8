//! Finds the inputs in files, directories and archives.

use std::{path::PathBuf, sync::Arc, vec};

use warpline_chain::{ChainConfig, ChainSpec};

use crate::{
    BlockInput, Capture, ChainTest, InputError, Origin, SavedBlock,
    documents::{Document, Documents},
    error::unusable,
    format::{self, Decoded, Rules},
};

/// An item of [`Inputs`].
#[derive(Clone, Debug)]
pub enum Input {
    /// A block that is ready for execution.
    Block(Box<BlockInput>),
    /// A case of a blockchain test.
    ChainTest(Box<ChainTest>),
    /// A JSON document of unknown format in a directory or archive. If the caller names such a
    /// document itself, that is an error.
    Skipped(Origin),
}

/// An item of [`Captures`].
#[derive(Clone, Debug)]
pub enum Captured {
    /// An unprocessed block with its origin.
    Block(Origin, Box<Capture>),
    /// A case of a blockchain test.
    ChainTest(Box<ChainTest>),
    /// A JSON document of unknown format: see [`Input::Skipped`].
    Skipped(Origin),
}

impl Captured {
    fn into_input(self) -> Result<Input, InputError> {
        Ok(match self {
            Self::Block(origin, capture) => Input::Block(Box::new(capture.into_input(origin)?)),
            Self::ChainTest(test) => Input::ChainTest(test),
            Self::Skipped(origin) => Input::Skipped(origin),
        })
    }
}

/// An iterator over the inputs in files, directories and archives.
///
/// Directories are read recursively and in the order of names. Files can be compressed with gzip or
/// zstd. The format of a file is detected from its contents. After an error in a file, archive
/// member or case, the iterator continues with the next one.
pub struct Inputs(Captures);

impl Inputs {
    /// Reads the inputs in `paths`. A snapshot or witness gets the rules of the [built-in chain](ChainSpec::by_id) with
    /// its chain id, or those of mainnet if neither the file nor a transaction has an id.
    pub fn open(paths: impl IntoIterator<Item = impl Into<PathBuf>>) -> Self {
        Self(Captures::open(paths))
    }

    /// Reads inputs of `chain`; a block of another chain is an error. Without a chain, this is [`open`](Self::open).
    pub fn of_chain(
        paths: impl IntoIterator<Item = impl Into<PathBuf>>,
        chain: Option<ChainConfig>,
    ) -> Self {
        Self(Captures::of_chain(paths, chain))
    }
}

impl Iterator for Inputs {
    type Item = Result<Input, InputError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(|captured| captured.and_then(Captured::into_input))
    }
}

/// An iterator like [`Inputs`] that returns blocks unprocessed. Use it to convert or save blocks.
pub struct Captures {
    rules: Rules,
    documents: Documents,
    /// The rest of the current document.
    rest: vec::IntoIter<Result<Captured, InputError>>,
}

impl Captures {
    /// Reads the inputs in `paths`. A snapshot or witness gets the rules of the [built-in chain](ChainSpec::by_id) with
    /// its chain id, or those of mainnet if neither the file nor a transaction has an id.
    pub fn open(paths: impl IntoIterator<Item = impl Into<PathBuf>>) -> Self {
        Self::of_chain(paths, None)
    }

    /// As [`Inputs::of_chain`]. The rules of `chain` also replace those in a capture.
    pub fn of_chain(
        paths: impl IntoIterator<Item = impl Into<PathBuf>>,
        chain: Option<ChainConfig>,
    ) -> Self {
        Self::with_rules(paths, Rules::of(chain))
    }

    /// Reads the inputs in `paths`. Snapshots and witnesses use the rules of `chain`. Captures
    /// contain their own chain rules.
    pub fn with_chain(
        paths: impl IntoIterator<Item = impl Into<PathBuf>>,
        chain: Arc<ChainSpec>,
    ) -> Self {
        Self::with_rules(paths, Rules::Fixed(chain))
    }

    fn with_rules(paths: impl IntoIterator<Item = impl Into<PathBuf>>, rules: Rules) -> Self {
        Self { rules, documents: Documents::open(paths), rest: Vec::new().into_iter() }
    }
}

impl Iterator for Captures {
    type Item = Result<Captured, InputError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(captured) = self.rest.next() {
                return Some(captured);
            }
            match self.documents.next()? {
                Ok(document) => self.rest = document.decode_with(&self.rules).into_iter(),
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

impl Document {
    /// Decodes the inputs in this document: the cases of a blockchain test, or one block. The rules are those that
    /// [`Inputs::of_chain`] would choose.
    ///
    /// # Errors
    /// There is one result for each case. Any other document has exactly one result.
    pub fn decode(self, chain: Option<ChainConfig>) -> Vec<Result<Captured, InputError>> {
        self.decode_with(&Rules::of(chain))
    }

    fn decode_with(self, rules: &Rules) -> Vec<Result<Captured, InputError>> {
        let Self { origin, bytes, named } = self;
        if Capture::is_capture(&bytes) {
            return vec![match Capture::decode(&bytes) {
                Ok((capture, _)) => match rules.impose(capture) {
                    Ok(capture) => Ok(Captured::Block(origin, Box::new(capture))),
                    Err(problem) => Err(problem.in_origin(origin)),
                },
                Err(error) => Err(InputError::new(origin, error)),
            }];
        }
        match format::decode(&bytes, &origin, rules) {
            Err(error) => vec![Err(error)],
            Ok(Decoded::Block(capture)) => vec![Ok(Captured::Block(origin, capture))],
            Ok(Decoded::Traced(mut capture)) => {
                vec![match SavedBlock::of(&bytes).map(|it| it.add_state(&mut capture)) {
                    Some(Ok(())) => Ok(Captured::Block(origin, capture)),
                    Some(Err(problem)) => Err(problem.in_origin(origin)),
                    None => Err(InputError::new(origin, unusable("the traces have no result"))),
                }]
            }
            Ok(Decoded::ChainTests(cases)) => {
                let cases = cases.into_iter();
                cases.map(|case| case.map(|case| Captured::ChainTest(Box::new(case)))).collect()
            }
            Ok(Decoded::Unknown(problem)) if named => vec![Err(InputError::new(origin, problem))],
            Ok(Decoded::Unknown(_)) => vec![Ok(Captured::Skipped(origin))],
        }
    }
}

/// Decodes the inputs in one uncompressed document. `origin` is used in labels and errors.
///
/// # Errors
/// As [`Document::decode`].
pub fn decode_document(
    document: &[u8],
    origin: &Origin,
    chain: &Arc<ChainSpec>,
) -> Vec<Result<Input, InputError>> {
    let document = Document { origin: origin.clone(), bytes: document.to_vec(), named: true };
    let captured = document.decode_with(&Rules::Fixed(Arc::clone(chain))).into_iter();
    captured.map(|captured| captured.and_then(Captured::into_input)).collect()
}
