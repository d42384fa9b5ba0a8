//! `warpline profile`: finds the variables and source lines that serialise a project's contracts.

mod baseline;
mod details;
mod forge;
mod hardhat;
mod project;
mod record;
mod sarif;
mod screen;
mod traffic;
mod words;

use std::path::{self, PathBuf};

use anyhow::{bail, ensure};
use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser as _},
};
use warpline_profile::{
    Filter, Loads, Question, Recording, Rules, Summary, TestCounts, Traffic, Verdicts,
};
use warpline_terminal::{
    BAD, FAILURE, FAINT, GOOD, Planned, Printer, SUCCESS, Styled, Target, counted,
};

use self::{
    baseline::Baseline,
    project::{Project, Run, Sources},
};
use crate::shared::remote::{args::NodeArgs, range::BlockRange};

const BASELINE: &str = "warpline-profile.json";

const HARDHAT_ERRORS: &str = "A test that needs the settings of Hardhat's own network fails here. Set them with --node, or accept failures with --tests.";

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline profile                          the project's tests, or the load of Foundry's only script
  warpline profile --tests --only Vault     the functions of one contract, as the tests call them
  warpline profile script/Load.s.sol        one script or test file
  warpline profile -- node load.js          any command; it finds the node in $ETH_RPC_URL
  warpline profile --rpc http://127.0.0.1:8545
                                            the blocks of a running node
  warpline profile --propose                write warpline-traffic.toml, to say what real calls share
  warpline profile --rules monad            with the conflicts and prices of another chain
  warpline profile --save                   write warpline-profile.json, to commit it
  warpline profile --check                  compare with that file
  warpline profile --check --regressions --sarif profile.sarif
                                            in CI: fail only if it is worse, and mark the lines

Exit status: 0 profiled, 1 --check found a difference, 2 the command failed or its transactions are unusable.")]
pub(crate) struct ProfileArgs {
    /// A script or a test file of Foundry or Hardhat.
    #[arg(value_name = "FILE", conflicts_with = "rpc")]
    file: Option<String>,
    /// A command that sends transactions to the node at `ETH_RPC_URL`. After FILE or `--tests`: further options for forge or Hardhat.
    #[arg(last = true, value_name = "COMMAND", conflicts_with = "rpc")]
    command: Vec<String>,
    /// Run only the tests. A failed test of Hardhat then only gives a note, as those of forge always do.
    #[arg(long, conflicts_with = "rpc")]
    tests: bool,
    /// Count only the calls of these contracts or functions, such as `Vault`, `deposit` or `Vault.deposit`.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    only: Vec<String>,
    /// Treat the calls of these contracts or functions as set-up.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    skip: Vec<String>,
    /// What conflicts, and what a remedy costs [default: those of `--check`, `warpline` for the chain of a `warpline node`, or `ethereum`].
    #[arg(long, value_name = "NAME", value_parser = rules_parser())]
    rules: Option<Rules>,
    /// The file with each function's callers, shared keys and weight in the mix [default: warpline-traffic.toml, if it exists].
    #[arg(long, value_name = "FILE")]
    traffic: Option<PathBuf>,
    /// Write that file from the recorded calls. It must not exist.
    #[arg(long, conflicts_with_all = ["save", "check"])]
    propose: bool,
    /// Further artefacts, such as those of a package. Can be repeated.
    #[arg(long, value_name = "PATH")]
    abi: Vec<PathBuf>,
    /// Options of `warpline dev` for the node, such as `--node="--fork-url URL"`.
    #[arg(long, value_name = "OPTIONS", allow_hyphen_values = true, conflicts_with = "rpc")]
    node: Vec<String>,
    /// Write the speed-up and the hot variables to a file [default: warpline-profile.json].
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = BASELINE)]
    save: Option<PathBuf>,
    /// Fail if they differ from the file of `--save`. Name another one as `--check=FILE`.
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = BASELINE, conflicts_with = "save")]
    check: Option<PathBuf>,
    /// Let `--check` fail only for a lower speed-up, a new hot variable, a lost key or a lost verdict.
    #[arg(long, requires = "check")]
    regressions: bool,
    /// By how many percent the speed-up may differ from the file.
    #[arg(long, value_name = "PERCENT", default_value_t = 5, requires = "check")]
    tolerance: u8,
    /// Write the results as JSON to a file, or to standard output instead of the text.
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
    /// Write each hot variable with its source line as SARIF, to a file or to standard output instead of the text.
    #[arg(long, value_name = "FILE|-")]
    sarif: Option<PathBuf>,
    /// Print all hot variables with their lines and remedies, instead of one row for each function.
    #[arg(long)]
    details: bool,
    /// Take the transactions from the node with this JSON-RPC URL, and run nothing.
    #[arg(long, value_name = "URL", help_heading = "A running node")]
    rpc: Option<String>,
    /// Its blocks: a number, `latest`, `A..=B`, or `A..B` without B.
    #[arg(
        long,
        value_name = "A..=B",
        default_value = "1..=latest",
        requires = "rpc",
        help_heading = "A running node"
    )]
    blocks: BlockRange,
    /// A header without a secret for the requests to the node, as `Name: value`. Can be repeated.
    #[arg(long, value_name = "HEADER", requires = "rpc", help_heading = "A running node")]
    rpc_header: Vec<String>,
}

fn rules_parser() -> impl clap::builder::TypedValueParser<Value = Rules> {
    let by_name = |name: String| Rules::named(&name).ok_or("unknown rules");
    PossibleValuesParser::new(Rules::ALL.map(|rules| rules.name)).try_map(by_name)
}

fn chosen_rules(args: &ProfileArgs, baseline: Option<&Baseline>) -> anyhow::Result<Rules> {
    match (args.rules, baseline, &args.rpc) {
        (named, Some(baseline), _) => baseline.rules(named),
        (Some(named), None, _) => Ok(named),
        (None, None, Some(url)) => {
            record::rules_of_node(url, &NodeArgs::uncached(&args.rpc_header)?)
        }
        (None, None, None) => Ok(Rules::ETHEREUM),
    }
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &ProfileArgs) -> anyhow::Result<u8> {
    let traffic_path = args.traffic.clone().unwrap_or_else(|| traffic::FILE.into());
    ensure!(
        !(args.propose && traffic_path.exists()),
        "{} exists: edit it, or name a new file with --traffic",
        traffic_path.display()
    );
    let proposed = args.propose.then(|| Planned::new(&traffic_path)).transpose()?;
    let expected = args.check.as_deref().map(Baseline::read).transpose()?;
    let question = Question {
        filter: Filter { only: args.only.clone(), skip: args.skip.clone() },
        rules: chosen_rules(args, expected.as_ref())?,
        traffic: if args.propose {
            Traffic::default()
        } else {
            traffic::read(args.traffic.as_deref())?
        },
    };
    let saved = args.save.as_deref().map(Planned::new).transpose()?;
    let files = [&args.save, &args.check, &args.json, &args.sarif]
        .map(|it| path::absolute(it.as_ref()?).ok());
    ensure!(
        files[2].is_none() || !files[..2].contains(&files[2]),
        "--json needs another file than --save and --check"
    );
    ensure!(
        files[3].is_none() || !files[..3].contains(&files[3]),
        "--sarif needs another file than --json, --save and --check"
    );
    let json = Target::open(args.json.as_deref())?;
    let findings = Target::open(args.sarif.as_deref())?;
    let project = Project::here();
    let (summary, failure) = profile(args, project, &question)?;
    let printer =
        Printer::new(![&json, &findings].iter().any(|it| matches!(it, Some(Target::Stdout))));
    if args.details || summary.verdicts.iter().all(|it| it.gas.is_none() || it.test_code) {
        details::print(&summary, &printer)?;
    } else {
        screen::print(&summary, &printer)?;
    }
    json.map(|it| it.write(&summary)).transpose()?;
    findings
        .map(|it| it.write(&sarif::of(&summary, &question.traffic, project.config().as_deref())))
        .transpose()?;
    if let Some(failure) = failure {
        bail!("{failure}, so the profile may lack calls, and is neither saved nor checked");
    }
    if let Some(file) = proposed {
        file.write(traffic::propose(&summary)?.as_bytes())?;
        printer.line(format_args!("{} {}", Styled(GOOD, "wrote"), traffic_path.display()))?;
    }
    if let Some((file, path)) = saved.zip(args.save.as_ref()) {
        file.write(Baseline::of(&summary)?.text()?.as_bytes())?;
        printer.line(format_args!("{} {}", Styled(GOOD, "wrote"), path.display()))?;
    }
    let Some((expected, path)) = expected.zip(args.check.as_ref()) else { return Ok(SUCCESS) };
    let differences =
        expected.check(&summary, &question.traffic, args.tolerance, args.regressions)?;
    if differences.is_empty() {
        let verdict = if args.regressions { "no regression from" } else { "agrees with" };
        printer.line(format_args!("{} {}", Styled(GOOD, verdict), path.display()))?;
        return Ok(SUCCESS);
    }
    let (verdict, list) = (Styled(BAD, "differs"), differences.join("\n  "));
    anstream::eprintln!(
        "{verdict} from {}:\n  {list}\nIf you want this change, run with --save.",
        path.display()
    );
    Ok(FAILURE)
}

/// Also returns the failure of a command, if that decides the exit status.
fn profile(
    args: &ProfileArgs,
    project: Project,
    question: &Question,
) -> anyhow::Result<(Summary, Option<String>)> {
    let Sources { run, tests, note } = match args.rpc {
        Some(_) => Sources::default(),
        None => project.sources(args.file.as_deref(), &args.command, args.tests)?,
    };
    ensure!(
        run.is_some() || args.node.is_empty(),
        "forge's tests use no node: leave out --node, or name a script"
    );
    let (mut recording, failure) = match (&args.rpc, &run) {
        (Some(url), _) => {
            (record::of_node(url, &args.blocks, &NodeArgs::uncached(&args.rpc_header)?)?, None)
        }
        (None, Some(run)) => record::of_command(run, &args.node)?,
        (None, None) => (Recording::default(), None),
    };
    let executed = recording.execute()?;
    let mut abis = match (executed.is_empty(), &tests, &failure) {
        (false, ..) => project.artefacts(&args.abi, run.as_ref().is_some_and(Run::is_forge))?,
        (true, Some(_), _) => Default::default(),
        (true, None, None) => bail!(
            "the node got no transaction. {}",
            project
                .solidity_tests()
                .filter(|_| run.as_ref().is_some_and(Run::is_test_suite))
                .unwrap_or_else(|| project.how_to_send().to_owned())
        ),
        (true, None, Some(failure)) => {
            bail!(
                "{failure}, so there is no profile: mend what it reports above, such as a missing dependency"
            )
        }
    };
    let loads = Loads::new(&executed, &abis, question);
    let needs_verdicts =
        !loads.has_many_senders || args.propose || !question.traffic.functions.is_empty();
    let (mut tested, mut notes) = (None, Vec::from_iter(note));
    if let Some((config, options)) = tests.as_ref().filter(|_| needs_verdicts) {
        anstream::eprintln!("{}", Styled(FAINT, "forge builds the project and runs its tests"));
        match config.test(options) {
            Err(error) if !executed.is_empty() => notes.push(format!("{error:#}.")),
            other => tested = Some(other?),
        }
        abis = project.artefacts(&args.abi, true)?;
    }
    let mut verdicts = Verdicts::new(&abis, question);
    let is_test_suite = run.as_ref().is_some_and(Run::is_test_suite);
    if needs_verdicts || is_test_suite {
        recording.offer_calls(&mut verdicts);
    }
    let counts = tested.map(|it| it.replay(&mut verdicts)).transpose()?;
    notes.extend(counts.iter().flat_map(notes_on_tests));
    notes.extend(project.solidity_tests().filter(|_| is_test_suite && counts.is_none()));
    let mut summary = Summary::new(loads, verdicts)?;
    ensure!(
        !executed.is_empty() || !summary.verdicts.is_empty(),
        "forge has run {}, and none calls a contract that counts. Mend any error above, write such a test, or change --only and --skip; a mock or a dependency needs --only.{}",
        counted(counts.map_or(0, |it| it.total), "test"),
        String::from_iter(notes.iter().flat_map(|it| ["\n", it]))
    );
    notes.extend(failure.iter().map(|it| format!("{it}. Any calls that it has made still count.")));
    notes.extend(
        (failure.is_some() && is_test_suite && !args.tests).then(|| HARDHAT_ERRORS.to_owned()),
    );
    notes.extend(
        summary.gaps().map(|it| project.how_to_close(it)).chain(abis.warnings().iter().cloned()),
    );
    let failure = failure.filter(|_| !args.tests && (is_test_suite || counts.is_none()));
    summary.notes.extend(notes);
    summary.tests = counts;
    Ok((summary, failure))
}

fn notes_on_tests(counts: &TestCounts) -> impl Iterator<Item = String> {
    let lists = [
        (&counts.failed, "These tests fail, and count up to their failure"),
        (&counts.forked, "These tests fork another chain, and do not count"),
        (
            &counts.incomplete,
            "These tests take another course outside forge, and count only in part",
        ),
    ];
    lists
        .into_iter()
        .filter(|it| !it.0.is_empty())
        .map(|(tests, title)| format!("{title}: {}", words::listed(tests)))
}
