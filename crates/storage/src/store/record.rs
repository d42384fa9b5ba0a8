//! A record: a value that may be large and never changes. On a disk, a segment file has it.
//!
//! ```text
//! value in the table   flags (1 byte) ++ the record, or its position and length as RLP
//! ```

use std::{borrow::Cow, ops::Range, sync::Arc};

use alloy_rlp::{Decodable as _, Encodable as _};

use super::{
    Value,
    segments::{Place, Segment},
};
use crate::{StorageError, codec::Malformed, frame, tables::Table};

const POINTER: u8 = 1;
const MARKED: u8 = 2;

pub(super) fn inline(data: &[u8], is_marked: bool) -> Vec<u8> {
    [&[MARKED * u8::from(is_marked)], data].concat()
}

pub(super) fn pointer(place: Place, is_marked: bool) -> Vec<u8> {
    let mut value = vec![POINTER | (MARKED * u8::from(is_marked))];
    place.position.encode(&mut value);
    place.length.encode(&mut value);
    value
}

/// The record that `value` contains; `None` for a pointer.
pub(super) fn inline_data(value: &[u8]) -> Option<&[u8]> {
    value.split_first().and_then(|(flags, data)| (flags & POINTER == 0).then_some(data))
}

/// Whether [`Batch::add_record`](super::Batch::add_record) has marked the record of this value.
pub(crate) fn is_marked(value: &[u8]) -> bool {
    value.first().is_some_and(|flags| flags & MARKED != 0)
}

pub(crate) enum Record {
    Inline(Table, Value),
    Stored(Arc<Segment>, Place),
}

impl Record {
    pub(super) fn new(
        table: Table,
        value: Value,
        segments: &[Arc<Segment>],
    ) -> Result<Self, StorageError> {
        if inline_data(&value).is_some() {
            return Ok(Self::Inline(table, value));
        }
        let stored = || {
            let rlp = &mut value.get(1..)?;
            let (position, length) = (u64::decode(rlp).ok()?, usize::decode(rlp).ok()?);
            Self::at(Place { position, length }, segments)
        };
        stored().ok_or_else(|| StorageError::missing(table.name(), &value))
    }

    pub(super) fn at(place: Place, segments: &[Arc<Segment>]) -> Option<Self> {
        let before = &segments[..segments.partition_point(|it| it.start <= place.position)];
        Some(Self::Stored(Arc::clone(before.last()?), place))
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Inline(_, value) => value.len() - 1,
            Self::Stored(_, place) => place.length,
        }
    }

    /// The position after the record in its stream; 0 if no file has it.
    pub(super) const fn end(&self) -> u64 {
        match self {
            Self::Inline(..) => 0,
            Self::Stored(_, place) => place.position + place.length as u64,
        }
    }

    /// The bytes that the record takes in a segment file.
    pub(crate) fn file_bytes(&self) -> u64 {
        if matches!(self, Self::Stored(..)) { self.len() as u64 } else { 0 }
    }

    /// Reads a part without checking it.
    pub(crate) fn read(&self, part: Range<usize>) -> Result<Cow<'_, [u8]>, StorageError> {
        match self {
            _ if part.start > part.end || part.end > self.len() => Err(self.damaged()),
            Self::Inline(_, value) => Ok(value[1..][part].into()),
            Self::Stored(segment, place) => {
                segment.read(place.position + part.start as u64, part.len()).map(Into::into)
            }
        }
    }

    /// Reads the data of the frame at `part`. `known` is the argument of [`frame::compressed`].
    pub(crate) fn frame(&self, part: Range<usize>, known: &[u8]) -> Result<Vec<u8>, StorageError> {
        frame::open(&self.read(part)?, known).map(Cow::into_owned).ok_or_else(|| self.damaged())
    }

    /// Reads a record of the history, which is one frame in a file.
    pub(crate) fn data(&self) -> Result<Vec<u8>, StorageError> {
        match self {
            Self::Inline(_, value) => Ok(value[1..].to_vec()),
            Self::Stored(..) => self.frame(0..self.len(), &[]),
        }
    }

    /// Reports that the record has wrong bytes.
    pub(crate) fn damaged(&self) -> StorageError {
        match self {
            Self::Inline(table, _) => {
                StorageError::damaged(table.name(), &[], Malformed::Custom("malformed record"))
            }
            Self::Stored(segment, place) => segment.damaged(place.position),
        }
    }
}
