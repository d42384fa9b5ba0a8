//! AML screening: asks the merchant's policy whether a transfer may leave.
//!
//! The [`Policy`] can hang, crash or print nonsense. Each of these holds the payment, and nothing
//! else waits for the answer.

use std::{fmt, io, path::PathBuf, process::Stdio, sync::Arc, time::Duration};

use serde::Serialize;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    process::{Child, Command},
    sync::Semaphore,
    time::timeout,
};
use warpline_http::{Client, Request, Secrets, Settings, shown};
use warpline_money::Verdict;

/// Bounds the concurrent policy processes, and so their memory.
const MAX_CONCURRENT_REQUESTS: usize = 4;
/// The longest answer in bytes.
const MAX_RESPONSE_BYTES: u64 = 4_096;
/// The longest reason in characters.
const MAX_REASON: usize = 500;

/// The merchant's program for AML screening: a command or a server that allows, holds or refuses
/// each [transfer](crate::Transfer). Cheap to clone.
#[derive(Clone)]
pub struct Policy {
    ask: String,
    directory: PathBuf,
    time_limit: Duration,
    permits: Arc<Semaphore>,
}

impl fmt::Debug for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Policy").field(&self.shown()).finish()
    }
}

/// Why there is no verdict.
#[derive(Debug, thiserror::Error)]
enum PolicyError {
    #[error("the policy did not answer within {0:?}")]
    TimeLimit(Duration),
    #[error("the policy cannot be asked: {0}")]
    Io(#[from] io::Error),
    #[error("the policy cannot be asked: {0}")]
    Http(#[from] warpline_http::Error),
    #[error("the policy has failed with {status}: {output}")]
    Failed { status: String, output: String },
    #[error("the policy has printed more than {MAX_RESPONSE_BYTES} bytes")]
    TooLong,
    #[error("expected `allow`, `hold` or `refuse` from the policy, and found `{0}`")]
    Unreadable(String),
}

impl Policy {
    /// Creates a policy. `ask` is an address that starts with `http://` or `https://`, or a command
    /// for the shell, which runs in `directory`.
    pub fn new(ask: &str, directory: PathBuf, time_limit: Duration) -> Self {
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS));
        Self { ask: ask.to_owned(), directory, time_limit, permits }
    }

    /// The command or the URL.
    pub fn source(&self) -> &str {
        &self.ask
    }

    /// The command, or the URL without its secrets.
    pub(crate) fn shown(&self) -> String {
        if self.is_server() { shown(&self.ask) } else { self.ask.clone() }
    }

    fn is_server(&self) -> bool {
        self.ask.starts_with("http://") || self.ask.starts_with("https://")
    }

    /// Asks for a verdict. Without a readable answer in time, the verdict is [`Verdict::Hold`].
    pub(crate) async fn judge(&self, payload: &impl Serialize) -> Verdict {
        let answer = async {
            let payload = serde_json::to_string(payload).map_err(io::Error::from)?;
            // The timeout starts after the semaphore permit is acquired.
            let permit = Arc::clone(&self.permits).acquire_owned().await;
            let late = |_| PolicyError::TimeLimit(self.time_limit);
            if !self.is_server() {
                return verdict(
                    &timeout(self.time_limit, self.run(&payload)).await.map_err(late)??,
                );
            }
            let (url, limit) = (self.ask.clone(), self.time_limit);
            let request = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                post(&url, &payload, limit)
            });
            let answer = timeout(self.time_limit, request).await.map_err(late)?;
            verdict(&answer.map_err(io::Error::from)??)
        };
        answer.await.unwrap_or_else(|error| {
            tracing::warn!(%error, "a payment is held");
            Verdict::Hold { reason: one_line(&error.to_string()) }
        })
    }

    /// Runs the command with `payload` on stdin, and returns its stdout.
    async fn run(&self, payload: &str) -> Result<String, PolicyError> {
        let mut command = Command::new("sh");
        command.arg("-c").arg(&self.ask).current_dir(&self.directory);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        #[cfg(unix)]
        command.process_group(0);
        let mut running = KillOnDrop(command.kill_on_drop(true).spawn()?);
        let child = &mut running.0;
        let (input, output, errors) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let write = async {
            if let Some(mut input) = input {
                // A command can answer without reading stdin.
                let _ = input.write_all(payload.as_bytes()).await;
            }
            Ok(())
        };
        let ((), output, errors) = tokio::try_join!(write, read(output), read(errors))?;
        let status = child.wait().await?;
        match status.success() {
            true => Ok(output),
            false => Err(PolicyError::Failed { status: status.to_string(), output: errors }),
        }
    }
}

/// Kills the command's process group if the shop stops waiting for it.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // `id` is `None` once the child is reaped, so a reused PID is never killed.
        #[cfg(unix)]
        if let Some(group) = self.0.id().and_then(|id| i32::try_from(id).ok()) {
            use rustix::process::{Pid, Signal, kill_process_group};
            let _ = Pid::from_raw(group).map(|group| kill_process_group(group, Signal::KILL));
        }
    }
}

async fn read(from: Option<impl AsyncRead + Unpin>) -> Result<String, PolicyError> {
    let mut bytes = Vec::new();
    if let Some(from) = from {
        from.take(MAX_RESPONSE_BYTES + 1).read_to_end(&mut bytes).await?;
    }
    match bytes.len() as u64 > MAX_RESPONSE_BYTES {
        true => Err(PolicyError::TooLong),
        false => Ok(String::from_utf8_lossy(&bytes).into_owned()),
    }
}

fn post(url: &str, payload: &str, limit: Duration) -> Result<String, PolicyError> {
    // The merchant has chosen this server, which may be on the same machine.
    let client = Client::new(Settings { max_bytes: MAX_RESPONSE_BYTES, ..Settings::within(limit) });
    let answer = client.fetch(&Request::post(url, payload))?;
    let text = answer.text();
    // Redact only the reason: the URL's secret path may contain the verdict's word.
    let word = ["allow", "hold", "refuse"].into_iter().find(|it| text.trim().starts_with(it));
    let (word, reason) = text.trim().split_at(word.map_or(0, str::len));
    Ok(format!("{word}{}", Secrets::of(url).hide(reason)))
}

fn verdict(answer: &str) -> Result<Verdict, PolicyError> {
    let answer = answer.trim();
    let (word, reason) = answer.split_once(' ').unwrap_or((answer, ""));
    let reason = match one_line(reason) {
        reason if reason.is_empty() => "the policy gives no reason".to_owned(),
        reason => reason,
    };
    match word {
        // A second line could contradict the first one.
        _ if answer.contains('\n') => Err(PolicyError::Unreadable(answer.to_owned())),
        "allow" if answer == word => Ok(Verdict::Allow),
        "hold" => Ok(Verdict::Hold { reason }),
        "refuse" => Ok(Verdict::Refuse { reason }),
        _ => Err(PolicyError::Unreadable(answer.to_owned())),
    }
}

/// Replaces control characters and truncates, so that the text is safe in a terminal or a table.
fn one_line(text: &str) -> String {
    let plain = |it: char| if it.is_control() { ' ' } else { it };
    text.trim().chars().map(plain).take(MAX_REASON).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn ask(command: &str) -> Verdict {
        let policy = Policy::new(command, std::env::temp_dir(), Duration::from_secs(60));
        policy.judge(&serde_json::json!({ "satoshis": "5000" })).await
    }

    async fn held(command: &str, expected: &str) {
        let Verdict::Hold { reason } = ask(command).await else { panic!("{command}: not held") };
        assert!(reason.contains(expected), "{command}: {reason}");
    }

    #[tokio::test]
    async fn a_command_answers_with_a_word_and_a_reason() {
        assert_eq!(ask("echo allow").await, Verdict::Allow);
        let reason = "on the list".to_owned();
        assert_eq!(ask("echo refuse on the list").await, Verdict::Refuse { reason });
        assert_eq!(ask("grep -q 5000 && echo allow").await, Verdict::Allow, "it gets the question");
    }

    #[tokio::test]
    async fn everything_else_holds_the_payment() {
        held("true", "found ``").await;
        held("echo allowed", "found `allowed`").await;
        held("echo allow unless listed", "found `allow unless listed`").await;
        held("echo allow; echo refuse", "found `allow refuse`").await;
        held("echo allow; echo broken >&2; exit 3", "exit status: 3: broken").await;
        held("kill -9 $$", "signal: 9").await;
        held("./missing", "missing").await;
        held("yes allow", "more than 4096 bytes").await;
        held("yes broken >&2", "more than 4096 bytes").await;
        held("printf '\\033[2Jallow'", "found ` [2Jallow`").await;
        held("http://127.0.0.1:1/", "cannot be asked").await;
    }

    /// Otherwise each timeout would leak processes.
    #[cfg(unix)]
    #[tokio::test]
    async fn a_command_that_hangs_is_killed_with_its_own_commands() {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let mut pipe = tokio::net::unix::pipe::OpenOptions::new().open_receiver(&pipe).unwrap();
        let (mut started, mut limit) = (String::new(), Duration::from_millis(100));
        while started.is_empty() {
            let command = "exec 9> pipe; echo started >&9; sleep 1000 & wait";
            let policy = Policy::new(command, directory.path().into(), limit);
            let Verdict::Hold { reason } = policy.judge(&()).await else { panic!("not held") };
            assert!(reason.contains("did not answer within"), "{reason}");
            // This ends when no process has the pipe any more.
            pipe.read_to_string(&mut started).await.unwrap();
            limit *= 2;
        }
    }
}
