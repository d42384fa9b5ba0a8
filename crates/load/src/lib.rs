//! `warpline load`: measures the throughput and latency of a node with signed transactions.
//!
//! The node and this command share the machine, so everything expensive happens while nothing is
//! measured: signing before, and the comparison of blocks with sent transactions after it.
#![doc(hidden)] // Only the program uses these names, so they are not part of the Rust API.

mod args;
mod drive;
mod http;
mod lane;
mod measure;
mod peer;
mod prepare;
mod process;
mod report;

use std::path::Path;

use clap::ValueEnum;
use warpline_http::shown;
use warpline_terminal::{Printer, SUCCESS, Target, spinner};

pub use self::args::LoadArgs;
use self::{
    process::Spawned,
    report::{LoadNode, LoadReport, LoadRow, compare, print_ratios, print_row, print_titles},
};

/// Runs the command and returns the exit status.
pub fn run(args: &LoadArgs) -> anyhow::Result<u8> {
    anyhow::ensure!(
        args.rate.is_none() || matches!(args.mode, args::Mode::Flood),
        "--rate needs --mode flood"
    );
    let target = Target::open(args.json.as_deref())?;
    let printer = Printer::new(!matches!(target, Some(Target::Stdout)));
    let mut nodes = nodes(args);
    print_titles(&printer)?;
    for _ in 0..args.repeat {
        for node in &mut nodes {
            let row = measure(args, &node.node)?;
            print_row(&printer, &node.name, &row)?;
            node.runs.push(row);
        }
    }
    compare(&mut nodes);
    print_ratios(&printer, &nodes)?;
    if let Some(target) = target {
        target.write(&report(args, nodes))?;
    }
    Ok(SUCCESS)
}

/// The nodes to measure, with short names for the table.
fn nodes(args: &LoadArgs) -> Vec<LoadNode> {
    if let Some(url) = &args.url {
        return vec![LoadNode::new(shown(url), url.clone())];
    }
    let mut nodes: Vec<LoadNode> = Vec::with_capacity(args.spawn.len());
    for command in &args.spawn {
        let program = command.split_whitespace().next().unwrap_or_default();
        let file = Path::new(program).file_name().unwrap_or_default().display().to_string();
        let same = nodes.iter().filter(|node| node.name.split(' ').next() == Some(&file)).count();
        let name = if same == 0 { file } else { format!("{file} ({})", same + 1) };
        nodes.push(LoadNode::new(name, command.clone()));
    }
    nodes
}

/// Measures the node at a URL, or the one that a command starts.
fn measure(args: &LoadArgs, node: &str) -> anyhow::Result<LoadRow> {
    let progress = spinner("{spinner} {wide_msg}")?;
    let result = if args.url.is_some() {
        measure::measure(node, args.pid, args, &progress)
    } else {
        progress.set_message(format!("starting {node}"));
        let spawned = Spawned::start(node)?;
        measure::measure(&spawned.url, Some(spawned.pid()), args, &progress)
    };
    progress.finish_and_clear();
    result
}

fn report(args: &LoadArgs, mut nodes: Vec<LoadNode>) -> LoadReport {
    for node in nodes.iter_mut().filter(|_| args.url.is_some()) {
        // The URL may contain a key.
        node.node.clone_from(&node.name);
    }
    LoadReport {
        schema: "warpline.load.v1",
        workload: name(args.workload),
        mode: name(args.mode),
        accounts: args.accounts,
        connections: args.connections,
        batch: args.batch,
        outstanding: args.outstanding,
        state: args.state,
        nodes,
    }
}

/// The value as on the command line.
fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}
