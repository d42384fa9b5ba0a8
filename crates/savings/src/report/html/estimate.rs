//! The page of an estimate from a node's traces.

use maud::html;

use super::{answer, count, page, plots, survey};
use crate::{
    estimate::TIMED_NOTE,
    report::{Answer, PlotError},
};

impl Answer {
    /// Renders the page. `blocks` has the speed-up of each block.
    pub fn to_estimate_html(&self, notes: &[String], blocks: &[f32]) -> Result<String, PlotError> {
        let legend = [(plots::GREEN, "computed time, with the engine's overhead")];
        Ok(page(&html! {
            header {
                h1 { "What parallel execution could save" }
                (answer::section(self))
                p.warning { (TIMED_NOTE) @for note in notes { " " (note) } }
            }
            (answer::causes(self))
            (survey::speedups(&self.by_cores, None, &legend)?)
            @if blocks.len() > 1 { (survey::distribution(blocks, &count(self.cores, "core", "cores"))?) }
        }))
    }
}
