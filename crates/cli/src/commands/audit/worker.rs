//! The processes of an audit. Each reads its input from standard input, and writes an answer to
//! standard output. It needs nothing else, so the same could run on another machine.

use std::{
    io::{self, Read as _, Write as _},
    ops::Range,
    process::{Command, Stdio},
    time::Duration,
};

use alloy_eip7928::BlockAccessList;
use alloy_primitives::Bytes;
use alloy_rlp::{RlpDecodable, RlpEncodable};
use anyhow::{Context as _, bail, ensure};
use clap::Subcommand;
use cpu_time::ProcessTime;
use warpline_engine::{AccessListMode, Engine, EngineConfig, Ethereum, ExecuteOptions, Part};
use warpline_primitives::{BlockOutput, Receipt};
use warpline_replay::{BlockInput, Capture, Origin, Proof, ProofLimit, VerifyError};
use warpline_terminal::SUCCESS;

use crate::shared::family::level_name;

/// What a process does. Its input is a capture. It has an access list, except for a whole block that
/// no list can describe.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Task {
    /// Verify the transactions `first..end`.
    Part { first: usize, end: usize },
    /// Join the parts that follow the capture.
    Join,
    /// Verify the whole block.
    Whole,
}

/// The answer of a process.
#[derive(Debug, RlpEncodable, RlpDecodable)]
struct Answer {
    /// The processor time from reading the input to the result, in nanoseconds.
    cpu_ns: u64,
    /// The RLP of a part, or the roots that were verified.
    result: Bytes,
}

/// Runs a process of an audit.
pub(crate) fn run(task: &Task) -> anyhow::Result<u8> {
    let start = ProcessTime::now();
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes)?;
    let (mut capture, length) = Capture::decode(&bytes)?;
    let list = capture.access_list.take();
    let senders = match task {
        Task::Part { first, end } => *first..*end,
        Task::Join => 0..0,
        Task::Whole => 0..usize::MAX,
    };
    let input = capture.into_partial_input(Origin::file("-"), senders.clone())?;
    input.check()?;
    let engine = engine(&input)?;
    let result = match (task, list) {
        (Task::Part { .. }, Some(list)) => {
            let count = input.transaction_count();
            ensure!(senders.end <= count, "the block has only {count} transactions");
            alloy_rlp::encode(engine.verify_part(&input.block, senders, &list, &input.parent)?)
        }
        (Task::Join, Some(list)) => {
            let parts: Vec<Part<Receipt>> = alloy_rlp::decode_exact(&bytes[length..])?;
            let output = engine.join(&input.block, parts, &list, &input.parent)?;
            proven(&verify(&input, output, Some(list))?).into_bytes()
        }
        (Task::Whole, list) => {
            let mode =
                list.as_ref().map_or(AccessListMode::ByFork, |it| AccessListMode::Verify(it));
            let options = ExecuteOptions::default().access_list(mode);
            let output = engine.execute_with(&input.block, &input.parent, options)?;
            proven(&verify(&input, output, list)?).into_bytes()
        }
        (_, None) => bail!("the capture has no access list"),
    };
    let cpu_ns = u64::try_from(start.elapsed().as_nanos())?;
    io::stdout().write_all(&alloy_rlp::encode(Answer { cpu_ns, result: result.into() }))?;
    Ok(SUCCESS)
}

/// An engine on one thread that knows no code yet.
pub(super) fn engine(input: &BlockInput) -> anyhow::Result<Engine<Ethereum>> {
    let vm = Ethereum::new(input.chain.clone());
    Ok(Engine::new(vm, EngineConfig::with_threads(1))?)
}

/// Compares the output of an execution with the header. `list` is the list that it used.
pub(super) fn verify(
    input: &BlockInput,
    output: BlockOutput,
    list: Option<BlockAccessList>,
) -> Result<Proof, VerifyError> {
    let access_list = list.or(output.access_list);
    input.verify(&BlockOutput { access_list, ..output }, None)
}

/// The verified roots, as `replay` writes them.
fn proven(proof: &Proof) -> String {
    let limit = match proof.limit {
        Some(ProofLimit::Trie(_)) => ", incomplete witness",
        _ => "",
    };
    format!("{}{limit}", level_name(proof.level))
}

/// A process to start.
pub(super) struct Process<'i> {
    pub(super) task: Task,
    pub(super) input: Vec<&'i [u8]>,
}

impl Process<'_> {
    /// Runs the process several times. Returns its result and its times.
    pub(super) fn repeat(&self, times: u32) -> anyhow::Result<(Bytes, Vec<Duration>)> {
        let (result, first) = self.run()?;
        let mut took = vec![first];
        for _ in 1..times {
            took.push(self.run()?.1);
        }
        Ok((result, took))
    }

    /// Runs the process, and returns its result with its processor time.
    pub(super) fn run(&self) -> anyhow::Result<(Bytes, Duration)> {
        let program = std::env::current_exe().context("cannot find this program")?;
        let mut command = Command::new(program);
        command.arg("audit-worker").args(self.task.arguments());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().context("cannot start a process")?;
        if let Some(mut stdin) = child.stdin.take() {
            // If the process ends before it has read everything, its status says why.
            let _ = self.input.iter().try_for_each(|bytes| stdin.write_all(bytes));
        }
        let ended = child.wait_with_output()?;
        if ended.status.success() {
            let answer: Answer = alloy_rlp::decode_exact(&ended.stdout)?;
            return Ok((answer.result, Duration::from_nanos(answer.cpu_ns)));
        }
        let message = String::from_utf8_lossy(&ended.stderr);
        match message.trim() {
            "" => bail!("the process ended without an answer: {}", ended.status),
            message => bail!("{}", message.strip_prefix("error: ").unwrap_or(message)),
        }
    }
}

impl Task {
    fn arguments(&self) -> Vec<String> {
        match self {
            Self::Part { first, end } => vec!["part".into(), first.to_string(), end.to_string()],
            Self::Join => vec!["join".into()],
            Self::Whole => vec!["whole".into()],
        }
    }
}

impl From<&Range<usize>> for Task {
    fn from(range: &Range<usize>) -> Self {
        Self::Part { first: range.start, end: range.end }
    }
}
