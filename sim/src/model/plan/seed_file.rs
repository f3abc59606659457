//! Parses and prints *seed files*, such as the regression tests in `seeds/`. Each has a plan that
//! once found a bug, and its expected verdicts, with or without a *mutant* (a planted bug).
//!
//! ```text
//! about = "The snapshot was renamed into place before its bytes were synced."
//! expect = [
//!   { mutant = "snapshot-not-synced", verdict = "fail(acked-durable)" },
//!   { verdict = "pass" },
//! ]
//! plan = '''
//! plan 1
//! scenario raft-3
//! ...
//! '''
//! ```
//!
//! A bare plan is a seed file too: it is expected to pass without a mutant.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::Deserialize;
use toml::Spanned;

use super::PlanError;
use crate::model::Plan;
use crate::model::mutants::{MutantInfo, as_listed};
use crate::model::verdict::Verdict;

/// The contents of a seed file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeedFile {
    /// What the plan shows, for human readers.
    pub about: String,
    /// At least one, each for a different seeded bug.
    pub expect: Vec<Expectation>,
    /// The coverage points that the run without a seeded bug must reach.
    pub reaches: Vec<String>,
    pub plan: Plan,
    pub cluster: Option<StoredCluster>,
}

/// The verdict that the plan must give with one of the bugs planted, or without any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expectation {
    /// The name of the planted bug; `None`: the engine as it is. Whether the name exists is checked
    /// only when the file is run.
    pub mutant: Option<String>,
    pub verdict: Verdict,
}

/// Why a text is not a seed file. Lines are counted from 1, in the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SeedFileError {
    #[error("line {line}: {message}")]
    Toml { line: usize, message: String },
    #[error(
        "line {line}: {message}; verdicts are pass, fail(INVARIANT), vacuous, nondeterministic"
    )]
    Verdict { line: usize, message: String },
    #[error("line {line}: `expect` is empty, so the file would check nothing")]
    ExpectsNothing { line: usize },
    #[error("line {line}: a second expectation for {who}")]
    Repeated { line: usize, who: String },
    #[error(transparent)]
    Plan(PlanError),
}

/// The table `cluster` of a seed file: the real programs that its plan is for.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredCluster {
    pub version: ClusterVersion,
    /// The directory of the cluster file, from that of the seed file.
    pub dir: String,
    /// The text of the cluster file.
    pub file: String,
    #[serde(default)]
    pub hashes: BTreeMap<String, String>,
}

/// The only version of that table so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "u32")]
pub struct ClusterVersion;

impl TryFrom<u32> for ClusterVersion {
    type Error = String;

    fn try_from(version: u32) -> Result<Self, String> {
        match version {
            1 => Ok(ClusterVersion),
            _ => Err(format!(
                "version {version} of `cluster`, this build knows up to 1"
            )),
        }
    }
}

impl fmt::Display for StoredCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n[cluster]\nversion = 1\ndir = {}", quoted(&self.dir))?;
        writeln!(f, "file = {}\n\n[cluster.hashes]", quoted(&self.file))?;
        f.write_str(&toml::to_string(&self.hashes).expect("they are strings"))
    }
}

impl SeedFile {
    pub fn new(about: String, expect: Vec<Expectation>, plan: Plan) -> Self {
        SeedFile {
            about,
            expect,
            reaches: Vec::new(),
            plan,
            cluster: None,
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    about: String,
    expect: Spanned<Vec<Spanned<RawExpectation>>>,
    #[serde(default)]
    reaches: Vec<String>,
    plan: Spanned<String>,
    cluster: Option<StoredCluster>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawExpectation {
    mutant: Option<String>,
    verdict: String,
}

impl FromStr for SeedFile {
    type Err = SeedFileError;

    fn from_str(text: &str) -> Result<SeedFile, SeedFileError> {
        SeedFile::read(text, None, &[])
    }
}

impl SeedFile {
    /// Reads a seed file, or a bare plan, as [`Plan::read`] does. The name of one of the `seeded_bugs`
    /// may be in any case.
    pub fn read(
        text: &str,
        protocol: Option<&'static str>,
        seeded_bugs: &[MutantInfo],
    ) -> Result<SeedFile, SeedFileError> {
        if is_bare_plan(text) {
            let passes = Expectation {
                mutant: None,
                verdict: Verdict::Pass,
            };
            let plan = Plan::read(text, protocol).map_err(SeedFileError::Plan)?;
            return Ok(SeedFile::new(String::new(), vec![passes], plan));
        }
        let raw: RawFile = toml::from_str(text).map_err(|e| SeedFileError::Toml {
            line: e.span().map_or(1, |span| line_of(text, span.start)),
            // The parser's message may have several lines.
            message: e.message().lines().collect::<Vec<_>>().join(", "),
        })?;
        Ok(SeedFile {
            expect: read_expectations(text, &raw.expect, seeded_bugs)?,
            plan: read_plan(text, &raw.plan, protocol)?,
            about: raw.about,
            reaches: raw.reaches,
            cluster: raw.cluster,
        })
    }
}

/// Whether the text begins like a plan, even one whose header is missing or misspelt: the parser of
/// plans has the better error for that. In a seed file, the first word is a key, and `=` follows.
fn is_bare_plan(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim);
    let Some(line) = lines.find(|line| !line.is_empty() && !line.starts_with('#')) else {
        return true;
    };
    let before_value = line.split('=').next().unwrap_or_default().trim_end();
    let is_assignment = line.contains('=') && !before_value.contains(char::is_whitespace);
    let begins_like_toml = ["[", "about", "expect"]
        .iter()
        .any(|start| line.starts_with(start));
    !is_assignment && !begins_like_toml
}

pub fn line_of(text: &str, offset: usize) -> usize {
    let before = text.as_bytes().iter().take(offset);
    before.filter(|byte| **byte == b'\n').count() + 1
}

fn read_expectations(
    text: &str,
    raw: &Spanned<Vec<Spanned<RawExpectation>>>,
    seeded_bugs: &[MutantInfo],
) -> Result<Vec<Expectation>, SeedFileError> {
    if raw.get_ref().is_empty() {
        let line = line_of(text, raw.span().start);
        return Err(SeedFileError::ExpectsNothing { line });
    }
    let mut seen = BTreeSet::new();
    let mut expect = Vec::new();
    for item in raw.get_ref() {
        let line = line_of(text, item.span().start);
        let RawExpectation { mutant, verdict } = item.get_ref();
        let mutant = mutant.as_deref().map(|name| as_listed(name, seeded_bugs));
        if !seen.insert(mutant) {
            let who = match mutant {
                Some(name) => format!("mutant `{}`", name.escape_debug()),
                None => "the engine itself".to_string(),
            };
            return Err(SeedFileError::Repeated { line, who });
        }
        expect.push(Expectation {
            mutant: mutant.map(str::to_owned),
            verdict: verdict.parse().map_err(|message: String| {
                let message = message.escape_debug().to_string();
                SeedFileError::Verdict { line, message }
            })?,
        });
    }
    Ok(expect)
}

/// Parses the embedded plan. The line number of an error is converted to that in the whole file.
fn read_plan(
    text: &str,
    raw: &Spanned<String>,
    protocol: Option<&'static str>,
) -> Result<Plan, SeedFileError> {
    let span = raw.span();
    let source = text.get(span.clone()).unwrap_or_default();
    // A newline right after the opening quotes is not part of the string.
    let openings = ["'''\n", "'''\r\n", "\"\"\"\n", "\"\"\"\r\n"];
    let skips_newline = openings.iter().any(|opening| source.starts_with(opening));
    let first_line = line_of(text, span.start) + usize::from(skips_newline);
    Plan::read(raw.get_ref(), protocol).map_err(|e: PlanError| {
        SeedFileError::Plan(PlanError {
            line: first_line + e.line - 1,
            problem: e.problem,
        })
    })
}

impl fmt::Display for SeedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "about = {}", quoted(&self.about))?;
        writeln!(f, "expect = [")?;
        for Expectation { mutant, verdict } in &self.expect {
            match mutant {
                Some(mutant) => write!(f, "  {{ mutant = {}, ", quoted(mutant))?,
                None => write!(f, "  {{ ")?,
            }
            writeln!(f, "verdict = {} }},", quoted(&verdict.to_string()))?;
        }
        writeln!(f, "]")?;
        if !self.reaches.is_empty() {
            writeln!(f, "reaches = {}", toml::Value::from(self.reaches.clone()))?;
        }
        writeln!(f, "plan = {}", quoted_plan(&self.plan))?;
        self.cluster.iter().try_for_each(|cluster| cluster.fmt(f))
    }
}

/// The text of a seed file with another plan. The rest, comments included, stays as it is.
pub(crate) fn with_plan(text: &str, plan: &Plan) -> Result<String, toml::de::Error> {
    let mut text = text.to_owned();
    let raw: RawFile = toml::from_str(&text)?;
    text.replace_range(raw.plan.span(), &quoted_plan(plan));
    Ok(text)
}

fn quoted_plan(plan: &Plan) -> String {
    let plan = plan.to_string();
    // Only a file name can contain these quotes, and only in a plan written by hand.
    if plan.contains("'''") {
        quoted(&plan)
    } else {
        format!("'''\n{plan}'''")
    }
}

/// `text` as a TOML string.
fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}
