//! Files that contain blocks, but cannot be replayed: the error says what to do.

use serde_json::{Value, json};
use warpline_replay::{Input, InputProblem, Inputs};

use crate::common::{TempDir, documents};

fn error_of(document: &Value) -> String {
    let folder = TempDir::new("advice");
    let file = folder.write("file.json", document.to_string().as_bytes());
    Inputs::open([file]).next().unwrap().unwrap_err().to_string()
}

fn answer(result: &Value) -> Value {
    json!({"jsonrpc": "2.0", "id": 1, "result": result})
}

#[test]
fn an_era1_file_is_for_import() {
    let folder = TempDir::new("era1");
    // The version, and the start of a header's entry.
    let era1 = b"e2\0\0\0\0\0\0\x03\0\xd0\0\0\0\0\0\xff\x06\0\0sNaPpY";
    let error = Inputs::open([folder.write("a.era1", era1)]).next().unwrap().unwrap_err();
    assert!(matches!(*error.problem, InputProblem::ChainFile), "{error}");
}

#[test]
fn a_block_with_hashes_needs_full_transactions() {
    let mut snapshot = documents::snapshot();
    let transaction = &mut snapshot["block"]["transactions"][0];
    *transaction = transaction["hash"].take();
    let block = &snapshot["block"];
    let witness = json!({"block": answer(block), "witness": documents::witness()["witness"]});
    for document in [&snapshot, &witness, block, &answer(block)] {
        let error = error_of(document);
        assert!(error.contains("ask for full transactions"), "{error}");
    }
}

#[test]
fn a_block_alone_needs_a_state_but_is_skipped_in_a_directory() {
    let block = &documents::snapshot()["block"];
    let error = error_of(&answer(block));
    assert!(error.contains("has no state") && !error.contains("full transactions"), "{error}");
    let folder = TempDir::new("alone");
    folder.write("a/b/block.json", block.to_string().as_bytes());
    let found: Vec<_> = Inputs::open([folder.path()]).collect();
    assert!(matches!(found[..], [Ok(Input::Skipped(_))]), "{found:?}");
}
