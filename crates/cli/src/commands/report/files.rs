//! The files of a report.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use warpline_replay_command::results;
use warpline_savings::{
    Bottleneck,
    report::{Answer, Report, WholeBlocks},
};
use warpline_terminal::Planned;

/// Everything that the page shows.
#[derive(serde::Serialize)]
pub(super) struct Document {
    #[serde(flatten)]
    pub(super) report: Report,
    /// `None` if all blocks are generated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) whole: Option<WholeBlocks>,
    pub(super) answer: Answer,
    pub(super) busy: bool,
    pub(super) bottlenecks: Vec<Bottleneck>,
}

/// The page and the figures beside it.
pub(super) struct Files {
    page: (PathBuf, Planned),
    json: (PathBuf, Planned),
    blocks: (PathBuf, Planned),
    conflicts: (PathBuf, Planned),
}

impl Files {
    /// The page at `path` and the files beside it. None of them may be `taken`, the file of
    /// `--json`.
    pub(super) fn create(path: &Path, taken: Option<&Path>) -> anyhow::Result<Self> {
        let stem = path.with_extension("");
        if stem == path {
            bail!("{} has no extension: expected a name such as report.html", path.display());
        }
        if path.extension().is_some_and(|extension| extension == "json" || extension == "csv") {
            bail!(
                "{} is the name of a data file: expected a name such as report.html",
                path.display()
            );
        }
        let beside = |end: &str| {
            let mut name = stem.as_os_str().to_owned();
            name.push(end);
            PathBuf::from(name)
        };
        let open = |path: PathBuf| {
            results::ensure_no_blocks(&path)?;
            if warpline_replay::part_in(&path).is_some() {
                bail!("{} has a saved answer of a node: choose another name", path.display());
            }
            Planned::new(&path).map(|file| (path, file))
        };
        let json = beside(".json");
        if taken == Some(json.as_path()) {
            bail!("--json and --report both write {}: choose another name", json.display());
        }
        Ok(Self {
            page: open(path.to_owned())?,
            json: open(json)?,
            blocks: open(beside("-blocks.csv"))?,
            conflicts: open(beside("-conflicts.csv"))?,
        })
    }

    pub(super) fn write(self, document: &Document) -> anyhow::Result<Vec<PathBuf>> {
        let Document { report, whole, answer, .. } = document;
        let page = report.to_html(whole.as_ref(), answer)?;
        self.write_all(page, document, vec![report.blocks_csv()?, report.conflicts_csv()?])
    }

    /// Writes the page, the figures, and as many of the two tables as there are.
    pub(super) fn write_all(
        self,
        page: String,
        figures: &impl serde::Serialize,
        tables: Vec<Vec<u8>>,
    ) -> anyhow::Result<Vec<PathBuf>> {
        let contents =
            [page, serde_json::to_string_pretty(figures)? + "\n"].map(String::into_bytes);
        let write = |((path, file), content): ((PathBuf, Planned), Vec<u8>)| {
            file.write(&content)
                .with_context(|| format!("cannot write the report to {}", path.display()))?;
            Ok(path)
        };
        [self.page, self.json, self.blocks, self.conflicts]
            .into_iter()
            .zip(contents.into_iter().chain(tables))
            .map(write)
            .collect()
    }
}
