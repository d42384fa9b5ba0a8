//! `warpline audit`: verifies blocks in several processes, each with a part of the input, and compares
//! their cost with that of a single process.

mod divide;
mod report;
pub(crate) mod worker;

use std::{path::PathBuf, thread, time::Duration};

use alloy_primitives::Bytes;
use anyhow::{Context as _, bail, ensure};
use clap::Args;
use warpline_replay::{BlockInput, Capture, Captured, Captures, Origin};
use warpline_replay_command::results;
use warpline_terminal::{BAD, FAINT, Printer, STRONG, Styled, Target, ms, print_unusable, status};

use self::{
    divide::{Division, PartShare, Share},
    report::{Cost, PartRow, Report, Row, Summary},
    worker::{Process, Task},
};
use crate::shared::{
    embedded,
    family::of_any_family,
    json::Unusable,
    measure::median,
    options::list,
    remote::{self, Request, args::RemoteArgs},
};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline audit blocks/ --parts 8                eight processes for each block
  warpline audit --repeat 1                       quick check of ten real blocks

Columns:
  process   `part N` verifies some of the transactions, `join` the rest of the block, and `whole`
            everything alone
  KiB       size of the input of the process
  witness   share of the state that the process reads
  time      processor time, without the start of the process
  of whole  the same as a share of the time that the whole block takes

Exit status: 0 all blocks verified in parts, or as a whole if no access list can describe them, 1 a
failed block, 2 unusable input or arguments.")]
pub(crate) struct AuditArgs {
    /// Files, directories and archives with snapshots, witnesses or captures [default: ten real blocks
    /// that come with the program].
    #[arg(value_name = "INPUT")]
    inputs: Vec<PathBuf>,
    #[command(flatten)]
    remote: RemoteArgs,
    /// Number of parts. A block with fewer transactions has fewer parts.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    parts: u16,
    /// Start each process this often and show medians.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    repeat: u32,
    /// Write the results as JSON to a file, or to standard output instead of the table.
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
    /// Stop at the first failure.
    #[arg(long)]
    fail_fast: bool,
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &AuditArgs) -> anyhow::Result<u8> {
    let target = results::json_target(args.json.as_deref(), None)?;
    let printer = Printer::new(!matches!(target, Some(Target::Stdout)));
    let mut session =
        Session { args, printer, rows: Vec::new(), unusable: Vec::new(), skipped: None };
    session.heading()?;
    for captured in inputs(args)? {
        session.take(captured)?;
        if session.is_enough() {
            break;
        }
    }
    session.finish(target)
}

/// The blocks from files, from a node, or from the program itself.
fn inputs(
    args: &AuditArgs,
) -> anyhow::Result<Box<dyn Iterator<Item = Result<Captured, String>> + '_>> {
    let block = |origin, capture| Captured::Block(origin, Box::new(capture));
    if let (Some(url), Some(blocks)) = (&args.remote.rpc, &args.remote.blocks) {
        let mut is_over = false;
        let request = Request::all(blocks);
        return Ok(Box::new(remote::fetch(url, request, &args.remote.node)?.map_while(
            move |it| {
                if std::mem::replace(&mut is_over, it.as_ref().is_err_and(|error| error.is_final)) {
                    return None;
                }
                let fetched = it.map_err(|it| format!("{:#}", it.error));
                Some(fetched.and_then(|it| match Capture::decode(&it.bytes) {
                    Ok((capture, _)) => {
                        Ok(block(of_any_family!(it.input, |_, input| input.origin), capture))
                    }
                    Err(error) => Err(error.to_string()),
                }))
            },
        )));
    }
    let chain = args.remote.node.chain.of_files(&args.inputs)?;
    if args.inputs.is_empty() {
        let embedded = embedded::captures();
        return Ok(Box::new(embedded.map(move |captured| match captured {
            Ok((origin, capture)) => Ok(block(origin, capture)),
            Err(error) => Err(error.to_string()),
        })));
    }
    Ok(Box::new(
        Captures::of_chain(&args.inputs, chain).map(|it| it.map_err(|error| error.to_string())),
    ))
}

struct Session<'a> {
    args: &'a AuditArgs,
    printer: Printer,
    rows: Vec<Row>,
    unusable: Vec<Unusable>,
    /// The last file that was skipped.
    skipped: Option<Origin>,
}

impl Session<'_> {
    fn is_enough(&self) -> bool {
        let failed = self.rows.last().is_some_and(|row| row.error.is_some());
        self.args.fail_fast && (failed || !self.unusable.is_empty())
    }

    fn heading(&self) -> std::io::Result<()> {
        let titles = format!(
            "{:>9}  {:<7} {:>5} {:>7} {:>7} {:>8} {:>10} {:>9}  {}",
            "block", "process", "txs", "Mgas", "KiB", "witness", "time", "of whole", "verified"
        );
        self.printer.line(Styled(STRONG, titles))
    }

    /// Names a file that cannot be audited. A file of blockchain tests has many cases in a row.
    fn skip(&mut self, origin: &Origin) -> anyhow::Result<()> {
        let file = Some(Origin { case: None, ..origin.clone() });
        if self.skipped != file {
            let note = format!("{origin}: a blockchain test or an unknown format, skipped");
            self.printer.line(Styled(FAINT, note))?;
            self.skipped = file;
        }
        Ok(())
    }

    fn take(&mut self, captured: Result<Captured, String>) -> anyhow::Result<()> {
        let prepared = match captured {
            Ok(Captured::Block(origin, capture)) => match capture.clone().into_input(origin) {
                Ok(input) => Ok((capture, input)),
                Err(error) => Err(error.to_string()),
            },
            Ok(Captured::ChainTest(test)) => return self.skip(&test.origin),
            Ok(Captured::Skipped(origin)) => return self.skip(&origin),
            Err(error) => Err(error),
        };
        let (capture, input) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                self.printer.line(format_args!("{} {error}", Styled(BAD, "unusable input")))?;
                self.unusable.push(Unusable { error });
                return Ok(());
            }
        };
        let mut row = Row {
            number: input.number(),
            hash: input.hash(),
            source: input.origin.to_string(),
            fork: input.fork_name(),
            txs: input.transaction_count(),
            gas_used: input.gas_used(),
            ..Row::default()
        };
        if let Err(error) = audit(&mut row, *capture, &input, self.args) {
            row.error = Some(format!("{error:#}"));
        }
        row.print(&self.printer)?;
        self.rows.push(row);
        Ok(())
    }

    /// Prints the summary, writes the report and returns the exit status.
    fn finish(self, target: Option<Target>) -> anyhow::Result<u8> {
        let Self { args, printer, rows, unusable, .. } = self;
        ensure!(!rows.is_empty() || !unusable.is_empty(), "no blocks in {}", list(&args.inputs));
        let summary = Summary::of(&rows);
        summary.print(&printer)?;
        print_unusable(&printer, unusable.len())?;
        let code = status(summary.failed, unusable.len());
        if let Some(target) = target {
            let schema = "warpline.audit.v1";
            target.write(&Report { schema, blocks: rows, summary, unusable })?;
        }
        Ok(code)
    }
}

/// Verifies a block in parts and as a whole, and completes its `row`.
fn audit(
    row: &mut Row,
    capture: Capture,
    input: &BlockInput,
    args: &AuditArgs,
) -> anyhow::Result<()> {
    input.check()?;
    let division = Division::new(capture, input, args.parts.into())?;
    row.largest_tx_gas = division.largest_tx_gas;
    let joined = in_parts(row, &division, args.repeat);
    let whole = Process { task: Task::Whole, input: vec![&division.whole.bytes] };
    let whole = whole.repeat(args.repeat).map(|(proof, times)| {
        row.whole = Some(cost(&division.whole, times));
        proof
    });
    row.compare();
    let proof = match (joined, whole) {
        (Ok(None), whole) => whole?,
        (Ok(Some(joined)), Ok(whole)) => {
            ensure!(joined == whole, "the parts prove another root than the whole block");
            whole
        }
        (Err(error), Err(_)) => return Err(error),
        (Err(error), Ok(_)) => return Err(error.context("only the whole block is verified")),
        (Ok(_), Err(error)) => return Err(error.context("only the parts are verified")),
    };
    row.proof = Some(String::from_utf8_lossy(&proof).into_owned());
    Ok(())
}

/// Verifies the parts of a block and joins them. Returns the verified root; `None` if the block cannot
/// be divided.
fn in_parts(row: &mut Row, division: &Division, repeat: u32) -> anyhow::Result<Option<Bytes>> {
    if division.parts.is_empty() {
        return Ok(None);
    }
    let mut parts = Vec::new();
    let mut times = vec![Vec::new(); division.parts.len()];
    for _ in 0..repeat {
        parts = at_once(division)?;
        for (times, (_, took)) in times.iter_mut().zip(&parts) {
            times.push(*took);
        }
    }
    let rows = division.parts.iter().zip(times).map(|(part, times)| {
        let cost = cost(&part.share, times);
        PartRow { txs: part.range.len(), gas: part.gas, cost }
    });
    row.parts = rows.collect();
    let share = division.join.as_ref().context("the parts cannot be joined")?;
    let parts: Vec<_> = parts.into_iter().map(|(part, _)| part).collect();
    let parts = encoded_list(&parts);
    let join = Process { task: Task::Join, input: vec![&share.bytes, &parts] };
    let (proof, times) = join.repeat(repeat)?;
    row.join = Some(cost(share, times));
    Ok(Some(proof))
}

/// Runs the processes of all parts at once, and returns their results in order.
fn at_once(division: &Division) -> anyhow::Result<Vec<(Bytes, Duration)>> {
    thread::scope(|scope| {
        let processes = division.parts.iter().map(|PartShare { range, share, .. }| {
            let process = Process { task: Task::from(range), input: vec![&share.bytes] };
            scope.spawn(move || process.run())
        });
        let processes: Vec<_> = processes.collect();
        let results = processes
            .into_iter()
            .map(|process| process.join().unwrap_or_else(|_| bail!("a thread panicked")));
        // The first failure in block order decides: later parts rest on what the list says about it.
        let results = results.zip(&division.parts).map(|(result, PartShare { range, .. })| {
            result.with_context(|| {
                format!("transactions {} to {}", range.start, range.end.saturating_sub(1))
            })
        });
        results.collect()
    })
}

/// The parts as an RLP list. Each is encoded already.
fn encoded_list(parts: &[Bytes]) -> Vec<u8> {
    let payload_length = parts.iter().map(|part| part.len()).sum();
    let mut list = Vec::new();
    alloy_rlp::Header { list: true, payload_length }.encode(&mut list);
    parts.iter().for_each(|part| list.extend_from_slice(part));
    list
}

fn cost(share: &Share, times: Vec<Duration>) -> Cost {
    let cpu_ms = median(times).map(ms).unwrap_or_default();
    Cost { bytes: share.bytes.len(), state_bytes: share.state_len, cpu_ms, ..Cost::default() }
}
