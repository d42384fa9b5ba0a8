//! Progress of an import, on standard error: a live display on a terminal, or a line every ten
//! seconds in a log.

use std::{
    io::{self, IsTerminal as _, Write as _},
    time::{Duration, Instant},
};

use indicatif::ProgressBar;
use warpline_node::ImportProgress;
use warpline_terminal::spinner;

/// Time between two lines in a log.
const EVERY: Duration = Duration::from_secs(10);

/// The progress display of all files.
pub(super) struct Display {
    /// Draws nothing without a terminal.
    bar: ProgressBar,
    is_terminal: bool,
    begun: Instant,
    file_begun: Instant,
    pace: Pace,
}

impl Display {
    pub(super) fn new() -> Self {
        let (bar, begun) = (ProgressBar::hidden(), Instant::now());
        let pace = Pace { next: EVERY };
        let is_terminal = io::stderr().is_terminal();
        Self { bar, is_terminal, begun, file_begun: begun, pace }
    }

    /// Starts the display of the next file.
    pub(super) fn begin(&mut self) -> anyhow::Result<()> {
        self.bar = spinner("{spinner} {wide_msg}")?;
        self.file_begun = Instant::now();
        Ok(())
    }

    /// Updates the display.
    pub(super) fn show(&mut self, progress: &ImportProgress) {
        let elapsed = self.file_begun.elapsed();
        if self.is_terminal {
            self.bar.set_message(text(progress, elapsed));
            self.bar.tick();
        } else if self.pace.is_due(self.begun.elapsed()) {
            // A closed pipe must not stop the import.
            let _ = writeln!(anstream::stderr(), "{}", text(progress, elapsed));
        }
    }

    /// Ends the display of a file and returns the time since its start.
    pub(super) fn end(&self) -> Duration {
        self.bar.finish_and_clear();
        self.file_begun.elapsed()
    }
}

/// Decides when to print the next line.
struct Pace {
    next: Duration,
}

impl Pace {
    /// Whether a line is due at `elapsed` since the start. If so, schedules the next one.
    fn is_due(&mut self, elapsed: Duration) -> bool {
        let is_due = elapsed >= self.next;
        if is_due {
            self.next = elapsed + EVERY;
        }
        is_due
    }
}

fn text(progress: &ImportProgress, elapsed: Duration) -> String {
    format!(
        "block {}, {} new, {:.1} Mgas/s, {:.1} MiB read",
        progress.number,
        progress.imported,
        rate(progress.gas, elapsed) / 1e6,
        rate(progress.offset, Duration::from_secs(1)) / f64::from(1 << 20),
    )
}

/// `count` per second.
#[expect(clippy::cast_precision_loss, reason = "for display")]
pub(super) fn rate(count: u64, elapsed: Duration) -> f64 {
    count as f64 / elapsed.as_secs_f64().max(1e-9)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_due_every_ten_seconds() {
        let mut pace = Pace { next: EVERY };
        let mut due = |seconds: &f64| pace.is_due(Duration::from_secs_f64(*seconds));
        let poll_times = [0.0, 9.9, 10.0, 10.1, 19.9, 35.0, 36.0, 44.9, 45.0, 45.0];
        let printed: Vec<f64> = poll_times.into_iter().filter(|seconds| due(seconds)).collect();
        assert_eq!(printed, [10.0, 35.0, 45.0]);
    }

    #[test]
    fn a_line_shows_progress_and_speed() {
        let progress = ImportProgress {
            imported: 3,
            known: 4,
            gas: 30_000_000,
            number: 7,
            offset: 3 << 19,
            ..ImportProgress::default()
        };
        let said = text(&progress, Duration::from_secs(2));
        assert_eq!(said, "block 7, 3 new, 15.0 Mgas/s, 1.5 MiB read");
    }
}
