//! Joins the saved answers of a node about one block to one document, with the origin of the block.
//!
//! A witness belongs to the child of its newest header. Traces and receipts belong to the block with their
//! first transaction. Only the end of the inputs shows that such a match is unique, so all parts wait for it.
//! A file is then read again, and needs no memory meanwhile.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use warpline_limits::FileLimit;

use super::{Document, names::is_candidate, read_plain};
use crate::{
    InputError, InputProblem, Origin,
    error::unusable,
    format::{
        part::{Outline, Part, as_json, starts_with_block},
        why_unknown,
    },
};

/// The case in the origin of a block whose state comes from saved traces.
#[doc(hidden)]
pub const TRACED_CASE: &str = "traces";
const HELD: FileLimit = FileLimit::new("the saved answers in archives and pipes", 1024);

/// The kind of the saved answer in a file, if it has one.
#[doc(hidden)]
pub fn part_in(path: &Path) -> Option<Part> {
    outline_of(path).map(|it| it.part)
}

#[derive(Default)]
pub(super) struct Parts {
    all: Vec<Waiting>,
    /// The full paths of `all`, because a user may name a file and its folder.
    places: BTreeSet<PathBuf>,
    held_bytes: u64,
    plan: Option<Plan>,
}

struct Waiting {
    origin: Origin,
    outline: Outline,
    folder: PathBuf,
    source: Source,
    /// The content of an archive member or a pipe, which cannot be read again.
    held: Option<Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Source {
    Named,
    InFolder,
    /// No input, but beside a named block.
    Beside,
}

struct Plan {
    /// Each has the index of its file.
    steps: VecDeque<(usize, Step)>,
    /// Whether the inputs have blocks and states. If not, a folder's lone parts are just other files.
    expects_pairs: bool,
}

enum Step {
    /// A block with these other parts.
    Join(Vec<usize>),
    /// A part that fits these two blocks.
    Ambiguous([usize; 2]),
    Alone,
}

impl Parts {
    /// Keeps a part for later. Returns any other document.
    pub(super) fn keep(&mut self, document: Document) -> Result<Option<Document>, InputError> {
        let outline = Outline::of(&document.bytes);
        let Some(outline) = outline.map_err(|it| it.in_origin(document.origin.clone()))? else {
            return Ok(Some(document));
        };
        let Document { origin, bytes, named } = document;
        let held = (origin.member.is_some() || !origin.path.is_file()).then_some(bytes);
        let held_bytes = self.held_bytes + held.as_ref().map_or(0, |it| it.len() as u64);
        if held_bytes > HELD.bytes() {
            let reason = format!("{}: unpack them first", HELD.exceeded());
            return Err(InputError::new(origin, unusable(reason)));
        }
        self.held_bytes = held_bytes;
        self.add(origin, outline, if named { Source::Named } else { Source::InFolder }, held);
        Ok(None)
    }

    /// The next joined block or lone part, after the last call of [`keep`](Self::keep).
    pub(super) fn next_joined(&mut self) -> Option<Result<Document, InputError>> {
        if self.plan.is_none() {
            self.look_beside();
            self.plan = Some(self.match_all());
        }
        let plan = self.plan.as_mut()?;
        let (index, step) = plan.steps.pop_front()?;
        let file = &self.all[index];
        Some(match step {
            Step::Join(others) => file.join(others.iter().map(|at| &self.all[*at])),
            Step::Alone => file.alone(plan.expects_pairs),
            Step::Ambiguous([one, other]) => Err(file.error(unusable(format!(
                "it fits two blocks, {} and {}: give each block a folder with its files",
                self.all[one].origin, self.all[other].origin
            )))),
        })
    }

    fn add(&mut self, origin: Origin, outline: Outline, source: Source, held: Option<Vec<u8>>) {
        let mut folder = std::path::absolute(&*origin.path).unwrap_or_default();
        folder.extend(origin.member.as_deref());
        if self.places.insert(folder.clone()) {
            folder.pop();
            self.all.push(Waiting { origin, outline, folder, source, held });
        }
    }

    /// Adds the files beside each lone named block, so that the origin of a document gives it again.
    fn look_beside(&mut self) {
        let lone = self.match_all().steps.into_iter().filter(|it| matches!(it.1, Step::Alone));
        let folders: BTreeSet<_> = lone
            .map(|(index, _)| &self.all[index])
            .filter(|it| it.is(Part::Block) && it.source == Source::Named && it.held.is_none())
            .map(|it| it.folder.clone())
            .collect();
        let entries = folders.iter().filter_map(|it| it.read_dir().ok()).flatten().flatten();
        let paths: BTreeSet<_> = entries.map(|it| it.path()).collect();
        for path in paths.into_iter().filter(|it| is_candidate(it)) {
            if let Some(outline) = outline_of(&path) {
                self.add(Origin::file(path), outline, Source::Beside, None);
            }
        }
    }

    fn match_all(&self) -> Plan {
        let all = &self.all;
        let is_input = |at: &usize| all[*at].source != Source::Beside;
        let mut by_link = BTreeMap::<B256, Vec<usize>>::new();
        let mut by_folder = BTreeMap::<&Path, Vec<usize>>::new();
        let mut partners = BTreeMap::<usize, Vec<usize>>::new();
        let empty_list = all.iter().position(|it| it.is(Part::Empty));
        for (index, block) in all.iter().enumerate().filter(|it| it.1.is(Part::Block)) {
            block.outline.links().for_each(|link| by_link.entry(link).or_default().push(index));
            by_folder.entry(&block.folder).or_default().push(index);
            let traces = empty_list.filter(|_| block.outline.first_transaction.is_none());
            partners.insert(index, Vec::from_iter(traces));
        }
        let uses_empty_lists = partners.values().any(|it| !it.is_empty());
        let mut steps = BTreeMap::new();
        for (index, file) in all.iter().enumerate().filter(|it| !it.1.is(Part::Block)) {
            if file.is(Part::Empty) {
                steps.extend((!uses_empty_lists).then_some((index, Step::Alone)));
                continue;
            }
            // Older clients do not name the transactions in their traces.
            let link = file.outline.links().next();
            let blocks = link.map_or_else(|| by_folder.get(&*file.folder), |it| by_link.get(&it));
            let mut blocks = blocks.cloned().unwrap_or_default();
            // An input joins only blocks that are inputs too, because no other block is executed.
            blocks.retain(|at| is_input(at) || !is_input(&index));
            if blocks.iter().any(|at| all[*at].folder == file.folder) {
                blocks.retain(|at| all[*at].folder == file.folder);
            }
            let differs = |at: &&usize| all[**at].outline.hash != all[blocks[0]].outline.hash;
            if let Some(other) = blocks.iter().find(differs) {
                steps.insert(index, Step::Ambiguous([blocks[0], *other]));
            } else if blocks.is_empty() {
                steps.insert(index, Step::Alone);
            } else {
                blocks.iter().for_each(|at| partners.entry(*at).or_default().push(index));
            }
        }
        for (index, others) in partners {
            steps.insert(index, if others.is_empty() { Step::Alone } else { Step::Join(others) });
        }
        steps.retain(|index, step| {
            is_input(index) || matches!(step, Step::Ambiguous(it) if it.iter().any(is_input))
        });
        let has_state = all.iter().any(|it| it.is(Part::Witness) || it.is(Part::Reads));
        Plan {
            steps: steps.into_iter().collect(),
            expects_pairs: has_state && !by_folder.is_empty(),
        }
    }
}

impl Waiting {
    fn is(&self, part: Part) -> bool {
        self.outline.part == part
    }

    fn error(&self, problem: InputProblem) -> InputError {
        InputError::new(self.origin.clone(), problem)
    }

    fn read(&self) -> Result<Vec<u8>, InputError> {
        self.held.clone().map_or_else(|| read_plain(&self.origin.path), Ok)
    }

    fn alone(&self, expects_pairs: bool) -> Result<Document, InputError> {
        let bytes = self.read()?;
        let named = self.source == Source::Named;
        if expects_pairs && !self.is(Part::Empty) {
            return Err(self.error(why_unknown(&bytes)));
        }
        if named && starts_with_block(&bytes) {
            return Err(self.error(InputProblem::ChainFile));
        }
        Ok(Document { origin: self.origin.clone(), bytes: as_json(&bytes).into_owned(), named })
    }

    fn join<'a>(&self, others: impl Iterator<Item = &'a Self>) -> Result<Document, InputError> {
        // The block comes first, so that its lines keep their numbers in errors.
        let mut bytes = [br#"{"block":"#, &*as_json(&self.read()?)].concat();
        let mut joined = BTreeMap::new();
        for other in others {
            let member = other.outline.part.member();
            if let Some(earlier) = joined.insert(member, &other.origin) {
                let later = &other.origin;
                let reason = format!("{earlier} and {later} both fit this block: name only one");
                return Err(self.error(unusable(reason)));
            }
            bytes.extend(format!(r#","{member}":"#).bytes());
            bytes.extend(other.read()?);
        }
        // The block of a chain with other rules may not be readable at all.
        if let Some(id) = self.outline.chain_id {
            bytes.extend(format!(r#","chain_id":{id}"#).bytes());
        }
        bytes.push(b'}');
        let has = |part: Part| joined.contains_key(part.member());
        let origin = match has(Part::Reads) && !has(Part::Witness) {
            true => self.origin.with_case(TRACED_CASE),
            false => self.origin.clone(),
        };
        Ok(Document { origin, bytes, named: self.source == Source::Named })
    }
}

fn outline_of(path: &Path) -> Option<Outline> {
    // Opening a pipe could block.
    let bytes = path.is_file().then(|| read_plain(path))?.ok()?;
    Outline::of(&bytes).ok()?
}
