//! The demo's child processes. Each wait also watches them, so a part that dies ends the demo at once.

use std::{
    env,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow, bail, ensure};

/// The longest wait for one step of the start.
const PATIENCE: Duration = Duration::from_secs(120);
/// The time that a part gets to write its data and stop.
const GRACE: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The lines of a dead part's log that the error shows.
const LAST_LINES: usize = 8;
/// The part that stops last, because the others read from it.
pub(super) const BITCOIN_CORE: &str = "bitcoind";

/// The running parts, and the reason for which the demo ends.
pub(super) struct Parts {
    pub(super) folder: PathBuf,
    running: Mutex<Vec<(String, Child)>>,
    /// The first reason counts, because later failures follow from it.
    end: OnceLock<Result<(), String>>,
}

impl Parts {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self { folder, running: Mutex::default(), end: OnceLock::new() }
    }

    /// This program with the words of `line` as its arguments. Paths in `line` start at the demo's folder.
    fn warpline(&self, line: &str) -> anyhow::Result<Command> {
        let mut command = Command::new(env::current_exe()?);
        command.args(line.split_whitespace()).current_dir(&self.folder).stdin(Stdio::null());
        // The demo reads some lines of the output.
        command.env("NO_COLOR", "1");
        Ok(command)
    }

    /// Runs `warpline LINE` to its end, and returns its output.
    pub(super) fn run(&self, line: &str) -> anyhow::Result<String> {
        self.check()?;
        let output = self.warpline(line)?.output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`warpline {line}` has failed:\n{}", error.trim_end());
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Starts the server `warpline LINE`.
    pub(super) fn start(&self, name: &str, line: &str) -> anyhow::Result<()> {
        self.start_program(name, &mut self.warpline(line)?)
    }

    /// Starts a server, whose output goes to `logs/NAME.log`.
    pub(super) fn start_program(&self, name: &str, command: &mut Command) -> anyhow::Result<()> {
        let log = File::create(self.log(name))?;
        command.current_dir(&self.folder).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn();
        let child =
            child.with_context(|| format!("cannot run {}", command.get_program().display()))?;
        self.running().push((name.to_owned(), child));
        Ok(())
    }

    /// Waits until the part prints a line that starts with `label`, and returns the next word.
    pub(super) fn announced(&self, name: &str, label: &str) -> anyhow::Result<String> {
        self.wait(&format!("the start of `{name}`"), || {
            let log = fs::read_to_string(self.log(name))?;
            word_after(log.rsplit_once('\n').unwrap_or_default().0, label)
        })
    }

    /// Repeats `poll` until it succeeds. Fails if the demo ends, or with the last error after two minutes.
    pub(super) fn wait<T>(
        &self,
        what: &str,
        mut poll: impl FnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let start = Instant::now();
        loop {
            self.check()?;
            match poll() {
                Err(_) if start.elapsed() < PATIENCE => sleep(POLL_INTERVAL),
                result => return result.with_context(|| format!("{what} takes too long")),
            }
        }
    }

    /// Sleeps for `time`. Fails as soon as the demo ends.
    pub(super) fn pause(&self, time: Duration) -> anyhow::Result<()> {
        let start = Instant::now();
        while start.elapsed() < time {
            sleep(POLL_INTERVAL);
            self.check()?;
        }
        Ok(())
    }

    /// Fails if the demo ends.
    fn check(&self) -> anyhow::Result<()> {
        for (name, child) in self.running().iter_mut() {
            if let Some(status) = child.try_wait()? {
                self.end.get_or_init(|| {
                    let log = last_lines(&self.log(name));
                    Err(format!("its part `{name}` has ended ({status}){log}"))
                });
            }
        }
        ensure!(self.end.get().is_none(), "the demo was interrupted");
        Ok(())
    }

    /// Ends the demo without an error.
    pub(super) fn finish(&self) {
        self.end.get_or_init(|| Ok(()));
    }

    /// Ends the demo because of `error`. A dead part takes its place, as the likely cause.
    pub(super) fn fail(&self, error: &anyhow::Error) {
        // A request fails a moment before the system reports the end of its server.
        let _ = self.pause(POLL_INTERVAL);
        self.end.get_or_init(|| Err(format!("{error:#}")));
    }

    /// Stops all parts, and returns why the demo has ended.
    pub(super) fn stop(&self) -> anyhow::Result<()> {
        let (last, first): (Vec<_>, Vec<_>) =
            self.running().drain(..).partition(|(name, _)| name == BITCOIN_CORE);
        for mut group in [first, last] {
            group.iter_mut().for_each(|(_, child)| terminate(child));
            let start = Instant::now();
            for (_, mut child) in group {
                while matches!(child.try_wait(), Ok(None)) && start.elapsed() < GRACE {
                    sleep(POLL_INTERVAL);
                }
                // Both fail only if the process has ended already.
                let _ = (child.kill(), child.wait());
            }
        }
        match self.end.get() {
            Some(Err(cause)) => bail!("the demo has stopped: {cause}"),
            _ => Ok(()),
        }
    }

    fn log(&self, name: &str) -> PathBuf {
        self.folder.join(format!("logs/{name}.log"))
    }

    fn running(&self) -> MutexGuard<'_, Vec<(String, Child)>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The first word after `label`, in the first line of `output` that starts with `label`.
pub(super) fn word_after(output: &str, label: &str) -> anyhow::Result<String> {
    let rest = output.lines().find_map(|line| line.strip_prefix(label));
    let word = rest.and_then(|rest| rest.split_whitespace().next());
    word.map(str::to_owned).ok_or_else(|| anyhow!("the output has no line with `{label}`"))
}

/// The end of a log, as the end of an error message. A temporary log is gone when the user reads the error.
fn last_lines(path: &Path) -> String {
    let log = fs::read(path).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let lines: Vec<_> = log.lines().collect();
    match &lines[lines.len().saturating_sub(LAST_LINES)..] {
        [] => String::new(),
        last => format!(". Its log ends with:\n  {}", last.join("\n  ")),
    }
}

/// Asks a process to stop.
fn terminate(child: &mut Child) {
    // After `try_wait` has seen the end of a process, its id may belong to another one.
    if matches!(child.try_wait(), Ok(None)) {
        #[cfg(unix)]
        let _ = {
            use rustix::process::{Pid, Signal, kill_process};
            kill_process(Pid::from_child(child), Signal::TERM)
        };
        #[cfg(not(unix))]
        let _ = child.kill();
    }
}

/// Ends the processes that the dead worker with the id `worker` has left. Only Unix has process groups.
pub(super) fn end_group(worker: u32) {
    #[cfg(unix)]
    if let Some(group) = i32::try_from(worker).ok().and_then(rustix::process::Pid::from_raw) {
        use rustix::process::{Signal, kill_process_group, test_kill_process_group};
        let start = Instant::now();
        // These calls fail if the group is empty.
        let _ = kill_process_group(group, Signal::TERM);
        while test_kill_process_group(group).is_ok() {
            if start.elapsed() > GRACE {
                let _ = kill_process_group(group, Signal::KILL);
                break;
            }
            sleep(POLL_INTERVAL);
        }
    }
    #[cfg(not(unix))]
    let _ = worker;
}
