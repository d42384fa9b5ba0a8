//! One location: its value in the parent state, its versions, and its speculative readers.

use smallvec::SmallVec;

use super::{Reader, Visible, Writer};
use crate::{block::position::Version, parallel::prefetch};

/// A location with this many versions is hot.
const HOT: usize = if cfg!(feature = "model") { 1 } else { 4 };

/// The versions of one location. `T::default()` is the value of a location that did not exist in the
/// parent state, such as a slot of a new account.
#[derive(Debug)]
pub(super) struct Cell<T> {
    /// The value in the parent state, if it was read.
    base: Option<T>,
    /// In ascending order.
    versions: SmallVec<(Version, T), 1>,
    readers: SmallVec<Version, 4>,
}

impl<T> Default for Cell<T> {
    fn default() -> Self {
        Self { base: None, versions: SmallVec::new(), readers: SmallVec::new() }
    }
}

impl<T: Copy + PartialEq + Default> Cell<T> {
    /// The newest value below `below`. `None` if that is the value of the parent state, which was
    /// not read yet.
    pub(super) fn value(&self, below: Version) -> Option<Visible<T>> {
        match self.versions[..self.place(below)].last() {
            Some((version, value)) => Some(Visible { value: *value, writer: Some(*version) }),
            None => self.base.map(|value| Visible { value, writer: None }),
        }
    }

    /// The number of versions below `below`. The search starts at the end, because a location with
    /// many versions is mostly read near its end.
    fn place(&self, below: Version) -> usize {
        let mut end = self.versions.len();
        let mut step = 1;
        while let Some(probe) = end.checked_sub(step)
            && self.versions[probe].0 >= below
        {
            end = probe;
            step *= 2;
        }
        let start = end.saturating_sub(step);
        start + self.versions[start..end].partition_point(|(version, _)| *version < below)
    }

    /// Like [`value`](Self::value), but remembers a speculative reader.
    pub(super) fn read(&mut self, reader: Reader) -> Option<Visible<T>> {
        // A reader of a location with many versions usually adds one.
        if self.versions.spilled() {
            prefetch::to_write(&self.versions[self.versions.len().saturating_sub(2)..]);
        }
        if self.readers.spilled() {
            self.readers.last().inspect(|last| prefetch::to_write(*last));
        }
        let seen = self.value(reader.below)?;
        if let Some(committed) = reader.register
            && self.readers.last() != Some(&reader.below)
        {
            if self.readers.len() == self.readers.capacity() {
                // Committed readers are final. Removing them before the list grows bounds its length
                // by the number of speculative transactions, however often the location is read.
                self.readers.retain(|other| *other > committed);
            }
            self.readers.push(reader.below);
        }
        Some(seen)
    }

    /// Like [`read`](Self::read), after the parent state was read.
    pub(super) fn read_with_base(&mut self, reader: Reader, base: T) -> Visible<T> {
        self.base.get_or_insert(base);
        self.read(reader).unwrap_or(Visible { value: base, writer: None })
    }

    /// The value in the parent state.
    pub(super) fn base(&self) -> T {
        self.base.unwrap_or_default()
    }

    /// Whether the location has versions.
    pub(super) fn is_written(&self) -> bool {
        !self.versions.is_empty()
    }

    /// The highest version.
    pub(super) fn last(&self) -> Option<(Version, T)> {
        self.versions.last().copied()
    }

    /// Sets the value of a version. Adds the readers of the previous value to `suspects` if the
    /// difference `matters`.
    pub(super) fn write(
        &mut self,
        Writer { version, is_final }: Writer,
        value: T,
        matters: impl Fn(T, T) -> bool,
        suspects: &mut Vec<Version>,
    ) {
        let mut at = self.place(version);
        let before = self.value(version.next()).map(|seen| seen.value);
        match self.versions.get_mut(at) {
            Some(same) if same.0 == version => same.1 = value,
            _ if is_final && at > 0 => {
                at -= 1;
                self.versions[at] = (version, value);
            }
            _ => self.versions.insert(at, (version, value)),
        }
        if before.is_none_or(|before| matters(before, value)) {
            self.suspect_readers(version, at, suspects);
        }
    }

    /// Whether many transactions write the location.
    pub(super) fn is_hot(&self) -> bool {
        self.versions.len() >= HOT
    }

    /// The value of `version`, for a change that makes no reader suspect.
    pub(super) fn get_mut(&mut self, version: Version) -> Option<&mut T> {
        let at = self.place(version);
        let (found, value) = self.versions.get_mut(at)?;
        (*found == version).then_some(value)
    }

    /// Removes the value of `version`, and adds its readers to `suspects`.
    pub(super) fn remove(&mut self, version: Version, suspects: &mut Vec<Version>) {
        let at = self.place(version);
        if self.versions.get(at).is_some_and(|(other, _)| *other == version) {
            self.suspect_readers(version, at, suspects);
            self.versions.remove(at);
        }
    }

    /// Moves the readers of `version`, which is at index `at`, to `suspects`. These are the readers
    /// above it, up to and including the next writer, which reads before it writes.
    ///
    /// The location forgets these readers. Each is executed again and then registers again. If the
    /// location kept them, each of the `n` transactions of one sender would name all later ones,
    /// which makes `n²` suspicions.
    fn suspect_readers(&mut self, version: Version, at: usize, suspects: &mut Vec<Version>) {
        if self.readers.is_empty() {
            return;
        }
        let next = self.versions.get(at + 1).map(|(next, _)| *next);
        self.readers.retain(|reader| {
            let is_affected = *reader > version && next.is_none_or(|next| *reader <= next);
            if is_affected {
                suspects.push(*reader);
            }
            !is_affected
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn speculative(version: u32) -> Writer {
        Writer { version: Version(version), is_final: false }
    }

    fn reader(below: u32, committed: u32) -> Reader {
        Reader { below: Version(below), register: Some(Version(committed)) }
    }

    fn cell(base: u64, versions: &[(u32, u64)], readers: &[u32]) -> Cell<u64> {
        let mut cell = Cell::default();
        let _ = cell.read_with_base(Reader::of_final(Version(0)), base);
        for (version, value) in versions {
            cell.write(speculative(*version), *value, |one, other| one != other, &mut Vec::new());
        }
        for below in readers {
            let _ = cell.read(reader(*below, 0));
        }
        cell
    }

    /// Writes `value`, and returns the suspected readers.
    fn write(cell: &mut Cell<u64>, writer: Writer, value: u64) -> Vec<u32> {
        let mut suspects = Vec::new();
        cell.write(writer, value, |one, other| one != other, &mut suspects);
        suspects.iter().map(|version| version.0).collect()
    }

    fn versions(cell: &Cell<u64>) -> Vec<(u32, u64)> {
        cell.versions.iter().map(|(version, value)| (version.0, *value)).collect()
    }

    #[test]
    fn a_reader_sees_the_newest_lower_version() {
        let cell = cell(7, &[(5, 50), (2, 20)], &[]);
        let seen = |below| {
            cell.value(Version(below)).map(|seen| (seen.value, seen.writer.map(|writer| writer.0)))
        };
        assert_eq!(seen(1), Some((7, None)));
        assert_eq!(seen(2), Some((7, None)), "not its own version");
        assert_eq!(seen(3), Some((20, Some(2))));
        assert_eq!(seen(5), Some((20, Some(2))));
        assert_eq!(seen(9), Some((50, Some(5))));
    }

    #[test]
    fn the_value_of_the_parent_state_is_unknown_until_it_is_read() {
        let mut cell = Cell::<u64>::default();
        assert_eq!(cell.value(Version(3)), None);
        assert_eq!(cell.read_with_base(Reader::of_final(Version(3)), 7).value, 7);
        assert_eq!(cell.base(), 7);
    }

    #[test]
    fn a_late_write_names_the_readers_that_missed_it() {
        let mut cell = cell(7, &[(6, 60)], &[2, 4, 6, 8]);
        let suspects = write(&mut cell, speculative(3), 30);
        assert_eq!(suspects, [4, 6], "2 is lower, 8 sees version 6, and 6 read before writing");
    }

    #[test]
    fn a_reader_is_named_once_until_it_reads_again() {
        let mut cell = cell(7, &[], &[4, 5]);
        assert_eq!(write(&mut cell, speculative(1), 10), [4, 5]);
        assert_eq!(write(&mut cell, speculative(2), 20), [0_u32; 0]);
        let _ = cell.read(reader(5, 0));
        assert_eq!(write(&mut cell, speculative(3), 30), [5]);
    }

    #[test]
    fn committed_readers_are_forgotten() {
        let mut cell = cell(7, &[], &[]);
        for below in 1..1000 {
            let _ = cell.read(reader(below, below - 1));
        }
        assert!(cell.readers.len() <= 8, "{} readers remembered", cell.readers.len());
    }

    #[test]
    fn a_write_that_changes_nothing_names_no_reader() {
        let mut cell = cell(7, &[], &[4]);
        assert_eq!(write(&mut cell, speculative(3), 7), [0_u32; 0]);
        assert_eq!(write(&mut cell, speculative(3), 8), [4]);
    }

    #[test]
    fn a_transaction_has_one_version_however_often_it_is_executed() {
        let mut cell = cell(7, &[(3, 30)], &[]);
        for value in 0..100 {
            write(&mut cell, speculative(3), value);
        }
        assert_eq!(versions(&cell), [(3, 99)]);
    }

    #[test]
    fn removing_a_version_names_its_readers() {
        let mut cell = cell(7, &[(3, 30), (6, 60)], &[4, 8]);
        let mut suspects = Vec::new();
        cell.remove(Version(3), &mut suspects);
        assert_eq!(suspects, [Version(4)]);
        assert_eq!(cell.value(Version(6)).map(|seen| seen.value), Some(7));
        cell.remove(Version(3), &mut suspects);
        assert_eq!(suspects.len(), 1, "there is nothing left to remove");
    }

    #[test]
    fn a_final_version_replaces_the_one_before() {
        let mut cell = cell(7, &[(2, 20), (6, 60)], &[5]);
        let of_final = |version| Writer::of_final(Version(version));
        assert_eq!(write(&mut cell, of_final(4), 40), [5], "5 should have seen it");
        assert_eq!(versions(&cell), [(4, 40), (6, 60)]);
        write(&mut cell, of_final(6), 61);
        assert_eq!(versions(&cell), [(4, 40), (6, 61)], "its own value is replaced");
        write(&mut cell, of_final(7), 70);
        assert_eq!(versions(&cell), [(4, 40), (7, 70)]);
    }
}
