//! Joins the files of a block of [pevm](https://github.com/risechain/pevm) to a snapshot.
//!
//! ```text
//! bytecodes.bincode.gz             the codes of all blocks
//! block_hashes.bincode             absent if no block reads a hash
//! blocks/NUMBER/block.json         the result of `eth_getBlockByNumber`
//! blocks/NUMBER/pre_state.json     accounts with code hashes
//! ```
//!
//! The snapshot has the origin of `block.json`, so that opening this origin gives the same document. The
//! text of the block is copied, because only the snapshot decoder knows the transactions of each chain.

use std::{
    collections::{BTreeMap, HashSet},
    fs::File,
    io::{self, BufReader},
    path::{Path, PathBuf},
};

use alloy_primitives::{Address, B256, Bytes, keccak256};
use serde::Deserialize;
use serde_json::json;
use warpline_limits::{FileLimit, UTF_8, decode};

use super::{Document, Peeked, TAR_BLOCK, bincode};
use crate::{
    InputError, InputProblem, Origin,
    error::unusable,
    json::{AccountJson, Json, Quantity, detect_format, result_of},
};

const BLOCK: &str = "block.json";
const STATE: &str = "pre_state.json";
const CODES: &str = "bytecodes.bincode.gz";
const HASHES: &str = "block_hashes.bincode";
/// The path from a block's folder to the shared files.
const TO_SHARED: &str = "../..";
/// The number of ancestors whose hashes `BLOCKHASH` returns.
const HASH_WINDOW: u64 = 256;

/// The reader's memory between the blocks of pevm.
#[derive(Default)]
pub(super) struct Pevm {
    /// The shared files of the last block. The blocks of one chain follow each other in a directory.
    shared: Option<Shared>,
    /// Files with a state that belong to a block that has been read.
    joined: HashSet<PathBuf>,
}

impl Pevm {
    /// Replaces a block of pevm by its snapshot, and drops the state of such a block. Returns other
    /// documents as they are.
    pub(super) fn join(&mut self, document: Document) -> Option<Result<Document, InputError>> {
        let path = document.origin.path.as_path();
        if path.ends_with(BLOCK) {
            return Some(self.join_block(document));
        }
        if self.joined.remove(path) {
            return None;
        }
        if !is_state(path, &document.bytes) {
            return Some(Ok(document));
        }
        let reason = match path.with_file_name(BLOCK).exists() {
            true if document.named => format!("this is only a state: name its folder or {BLOCK}"),
            false if has_shared_codes(path) => format!("{BLOCK} is missing beside this state"),
            _ => return Some(Ok(document)),
        };
        Some(Err(InputError::new(document.origin, unusable(reason))))
    }

    fn join_block(&mut self, block: Document) -> Result<Document, InputError> {
        let path = block.origin.path.as_path();
        let state_path = path.with_file_name(STATE);
        let has_state = state_path.exists();
        if !has_state && !has_shared_codes(path) {
            return Ok(block);
        }
        let json = Json::new(&block.bytes);
        let fields = json.fields();
        if fields.as_ref().is_ok_and(|it| it.as_ref().and_then(detect_format).is_some()) {
            return Ok(block);
        }
        self.joined.insert(state_path.clone());
        fields.map_err(|problem| problem.in_origin(block.origin.clone()))?;
        let refuse = |reason: String| InputError::new(block.origin.clone(), unusable(reason));
        if !has_state {
            return Err(refuse(format!("{STATE} is missing beside this block")));
        }
        let (state, needed) = read_state(&state_path)?;
        let folder = path.with_file_name(TO_SHARED).canonicalize();
        let folder = folder.map_err(|error| refuse(error.to_string()))?;
        let shared = self.shared.take().filter(|shared| shared.folder == folder);
        let shared = self.shared.insert(shared.unwrap_or_else(|| Shared::new(folder)));
        let codes = shared.codes(&needed).map_err(refuse)?;
        let hashes = shared.hashes_before(number_of(&block.bytes)).map_err(refuse)?;
        let rest = format!(r#","codes":{},"block_hashes":{}}}"#, json!(codes), json!(hashes));
        // The block comes first, so that its lines keep their numbers in errors.
        let parts: [&[u8]; 5] =
            [br#"{"block":"#, &block.bytes, br#","pre_state":"#, &state, rest.as_bytes()];
        Ok(Document { bytes: parts.concat(), ..block })
    }
}

/// Whether this is one of the shared files, beside its blocks. A pattern such as `data/ethereum/*` names them.
pub(super) fn is_shared(path: &Path) -> bool {
    (path.ends_with(CODES) || path.ends_with(HASHES)) && path.with_file_name("blocks").is_dir()
}

/// Whether the file at `path` is the state of a block of pevm.
pub(super) fn is_state(path: &Path, content: &[u8]) -> bool {
    path.ends_with(STATE)
        && serde_json::from_slice::<BTreeMap<Address, serde::de::IgnoredAny>>(content).is_ok()
}

/// The error for an archive with blocks of pevm. An archive is read in one pass, and the codes usually come last.
pub(super) fn packed(archive: Origin) -> InputError {
    let reason = "the archive has blocks of pevm, which consist of several files: unpack it first";
    InputError::new(archive, unusable(reason))
}

/// The files that the blocks of one chain share. Each is read at most once, when a block needs it.
struct Shared {
    folder: PathBuf,
    codes: Option<Result<BTreeMap<B256, Bytes>, String>>,
    hashes: Option<Result<BTreeMap<u64, B256>, String>>,
}

impl Shared {
    const fn new(folder: PathBuf) -> Self {
        Self { folder, codes: None, hashes: None }
    }

    /// The codes with the `needed` hashes, or the reason why one is unusable.
    fn codes(&mut self, needed: &BTreeMap<B256, Address>) -> Result<BTreeMap<B256, Bytes>, String> {
        let path = self.folder.join(CODES);
        let name = path.display();
        let mut found = BTreeMap::new();
        for (hash, account) in needed {
            let all = self.codes.get_or_insert_with(|| read_shared(&path, bincode::codes));
            let Some(code) = all.as_ref().map_err(String::clone)?.get(hash) else {
                return Err(format!("{name} lacks the code {hash} of account {account}"));
            };
            let computed = keccak256(code);
            if computed != *hash {
                return Err(format!("{name} is damaged: its code {hash} has the hash {computed}"));
            }
            found.insert(*hash, code.clone());
        }
        Ok(found)
    }

    /// The known hashes that block `number` can read, or the reason why their file is unusable.
    fn hashes_before(&mut self, number: u64) -> Result<BTreeMap<u64, B256>, String> {
        let path = self.folder.join(HASHES);
        let all = self.hashes.get_or_insert_with(|| match path.exists() {
            true => read_shared(&path, bincode::block_hashes),
            false => Ok(BTreeMap::new()),
        });
        let window = number.saturating_sub(HASH_WINDOW)..number;
        let hashes = all.as_ref().map_err(String::clone)?.range(window);
        Ok(hashes.map(|(number, hash)| (*number, *hash)).collect())
    }
}

/// Whether a file in a block's folder has pevm's codes above it.
fn has_shared_codes(path: &Path) -> bool {
    path.with_file_name(TO_SHARED).join(CODES).exists()
}

/// The text of a state, and the hashes of the codes that it lacks, each with one of its accounts.
fn read_state(path: &Path) -> Result<(Vec<u8>, BTreeMap<B256, Address>), InputError> {
    let origin = Origin::file(path);
    let text = read(path).and_then(|bytes| {
        let text = decode(&bytes, UTF_8).map_err(|error| InputProblem::Unreadable(error.into()))?;
        Ok(text.into_owned().into_bytes())
    });
    let text = text.map_err(|problem| InputError::new(origin.clone(), problem))?;
    let accounts: BTreeMap<Address, AccountJson> =
        Json::new(&text).decode_whole().map_err(|problem| problem.in_origin(origin))?;
    let needed = accounts.into_iter().filter_map(|(address, json)| {
        let (account, code, _) = json.into_parts();
        (account.has_code() && code.is_none()).then_some((account.code_hash, address))
    });
    Ok((text, needed.collect()))
}

fn read_shared<T>(
    path: &Path,
    decode: fn(&[u8]) -> Result<T, bincode::Malformed>,
) -> Result<T, String> {
    let name = path.display();
    match read(path) {
        Ok(data) => decode(&data).map_err(|error| format!("{name} is {error}")),
        Err(InputProblem::Unreadable(error)) if error.kind() == io::ErrorKind::NotFound => {
            Err(format!("{name} is missing: pevm keeps it two folders above a block's files"))
        }
        Err(InputProblem::Unreadable(error)) => Err(format!("{name}: {error}")),
        Err(problem) => Err(format!("{name}: {problem}")),
    }
}

/// The uncompressed content of a file.
fn read(path: &Path) -> Result<Vec<u8>, InputProblem> {
    let file = File::open(path).map_err(InputProblem::Unreadable)?;
    let stream = Peeked::uncompressed(Box::new(BufReader::new(file)), TAR_BLOCK)?.into_stream();
    FileLimit::DOCUMENT.read_from(stream).map_err(InputProblem::Unreadable)
}

/// The number of a block. It is zero for a malformed block, which the snapshot decoder reports.
fn number_of(block: &[u8]) -> u64 {
    #[derive(Deserialize)]
    struct Numbered {
        number: Quantity,
    }
    let block = serde_json::from_slice(block).ok().and_then(|block| result_of(block).ok());
    let block = block.and_then(|block| serde_json::from_str::<Numbered>(block.get()).ok());
    block.map_or(0, |block| block.number.0)
}
