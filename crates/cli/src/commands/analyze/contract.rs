//! `warpline analyze contract`: explains the storage accesses of a contract.

mod dot;
mod input;
mod names;
mod report;
mod rpc;
mod text;

use warpline_analysis::{
    bytecode::{Contract, Names, Wording},
    layout::Layout,
};
use warpline_terminal::{Planned, Printer, SUCCESS, Target, ensure_other};

use super::ContractArgs;

/// The analysed contract, with names.
struct Subject {
    /// The file or address on the command line.
    source: String,
    contract: Contract,
    names: Names,
    layout: Layout,
}

impl Subject {
    const fn words(&self) -> Wording<'_> {
        self.names.with_layout(&self.layout)
    }
}

/// Runs the command and returns the exit status.
pub(super) fn run(args: &ContractArgs) -> anyhow::Result<u8> {
    let given = input::read(args)?;
    let mut source = given.names;
    if let Some(path) = &args.abi {
        source.extend(names::read(path, &given.code.bytes)?);
    }
    for output in args.json.iter().chain(&args.dot) {
        let mut inputs = args.input.path().into_iter().chain(args.abi.as_deref());
        inputs.try_for_each(|input| ensure_other(output, input))?;
    }
    let target = Target::open(args.json.as_deref())?;
    let subject = Subject {
        source: given.source,
        contract: Contract::analyze_with_gaps(&given.code.bytes, &given.code.gaps),
        names: names::with_common(source.names),
        layout: source.layout,
    };
    let printer = Printer::new(!matches!(target, Some(Target::Stdout)));
    text::print(&printer, &subject)?;
    if let Some(path) = &args.dot {
        Planned::new(path)?.write(dot::graph(&subject).as_bytes())?;
    }
    if let Some(target) = target {
        target.write(&report::of(&subject))?;
    }
    Ok(SUCCESS)
}
