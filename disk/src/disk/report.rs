//! The report on a power cut: which pending (unsynced) effects became durable, and which were lost.
//! `crash.rs` fills in the report.

use std::hash::{Hash, Hasher};

use super::OpKind;
use super::expiry::OpTimes;
use super::image::start_of;
use super::inode::Version;
use super::keep::{Keep, OpId, Part, Unit};
use super::names::NameOp;
use super::tree::Tree;

/// What a power cut did.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct CrashReport {
    /// The fate of every pending effect in the order of the operations, one
    /// line each; neighbouring sectors of a write share one:
    /// ```text
    /// lost  .4    create        log-2
    /// kept  .5    sector 1      log-1 @624+400
    /// lost  .5    sectors 2..3  log-1 @1024+744 zeroed
    /// kept  .5    size          log-1 624 -> 1768
    /// lost  1.7   rename        snapshot.tmp -> snapshot
    /// ```
    /// `.4` is operation 4 of the running process. `1.7` is operation 7 of a killed one: the first
    /// since the previous power cut. `@624+400` is an offset and a length in bytes.
    /// Sectors are counted from the start of the file. `zeroed`, `garbage`: what the sector shows
    /// instead of new data. `past the end`: beyond the length that the file got. `at 8192`: the
    /// length that the file got is one from the middle of a write. `nameless`: the file itself is
    /// gone.
    pub fates: Vec<FateRow>,
    /// The effects that were kept. As `Fates::Explicit`, they repeat this cut on the same disk.
    pub keep: Keep,
    /// The number of pending effects that are gone. If `lost` and `kept` are both 0, the power cut
    /// had no effect.
    pub lost: usize,
    /// The number of pending effects that are durable now.
    pub kept: usize,
    /// The files that kept some of their unsynced data and lost some.
    pub torn: Vec<String>,
}

/// One of [`CrashReport::fates`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FateRow {
    pub kept: bool,
    /// Its `boot` is 0 for the process that was running.
    pub op: OpId,
    pub path: String,
    pub effect: Effect,
    /// The row as text.
    pub line: String,
    /// The time of the operation, if it was dated: see `expiry.rs`.
    pub made_us: Option<u64>,
}

/// The digest of a run has only the text, so that another field changes no seed's digest.
impl Hash for FateRow {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.line.hash(state);
    }
}

/// What an operation has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Name {
        kind: OpKind,
        /// The second name of a rename, a link or an exchange.
        other: Option<String>,
    },
    Size,
    Data {
        offset: u64,
        len: u64,
        sectors: usize,
        /// The sectors read as zeros instead of the lost data.
        is_zeroed: bool,
    },
}

/// The note on a lost sector that reads as zeros.
pub(super) const ZEROED: &str = "zeroed";

/// Collects a report while the power cut is carried out.
#[derive(Debug)]
pub(super) struct ReportWriter {
    /// The number of the process that was running, counted from 1 since the last power cut.
    /// `Unit::for_plans` replaces it by 0, which is left out in text: `.4` instead of `2.4`.
    boot: u32,
    /// If false, the report stays empty. Writing its lines takes longer than the power cut.
    is_wanted: bool,
    rows: Vec<(Unit, FateRow)>,
    report: CrashReport,
}

#[derive(Debug)]
pub(super) struct SectorFate<'a> {
    pub version: &'a Version,
    pub kept: bool,
    pub note: &'static str,
}

impl ReportWriter {
    pub fn new(boot: u32, is_wanted: bool) -> Self {
        ReportWriter {
            boot,
            is_wanted,
            rows: Vec::new(),
            report: CrashReport::default(),
        }
    }

    pub fn add_kept_unit(&mut self, unit: Unit) {
        if self.is_wanted {
            self.report.keep.insert(unit.for_plans(self.boot));
        }
    }

    pub fn add_torn_file(&mut self, name: &str) {
        if self.is_wanted {
            self.report.torn.push(name.to_owned());
        }
    }

    /// The paths are the current ones: directories may have been renamed since the operation.
    pub fn add_name_op(&mut self, names: &Tree, pending: &NameOp, kept: bool) {
        if !self.is_wanted {
            return;
        }
        let change = &pending.change;
        let (kind, path) = (change.kind, names.path(&change.first.name));
        let other = change.second.as_ref().map(|it| names.path(&it.name));
        let detail = match (kind, &other) {
            (_, None) => String::new(),
            (OpKind::Exchange, Some(other)) => format!(" <-> {other}"),
            (_, Some(other)) => format!(" -> {other}"),
        };
        let (what, effect) = (kind.as_str(), Effect::Name { kind, other });
        self.add_row(pending.unit(), kept, &path, effect, what, &detail);
    }

    pub fn add_length(&mut self, op: OpId, name: &str, from: u64, to: u64, kept: bool, note: &str) {
        if !self.is_wanted {
            return;
        }
        let detail = format!(" {from} -> {to}{}", as_suffix(note));
        let part = Part::Size;
        self.add_row(Unit { op, part }, kept, name, Effect::Size, "size", &detail);
    }

    /// All pending versions of the file's sectors, in any order.
    pub fn add_sectors(&mut self, name: &str, mut fates: Vec<SectorFate<'_>>) {
        if !self.is_wanted {
            return;
        }
        fates.sort_by_key(|fate| (fate.version.op, fate.version.index));
        let share_a_line = |a: &SectorFate<'_>, b: &SectorFate<'_>| {
            let follows = a.version.op == b.version.op && a.version.index + 1 == b.version.index;
            follows && a.kept == b.kept && a.note == b.note
        };
        for run in fates.chunk_by(share_a_line) {
            let (first, last) = (run[0].version, run[run.len() - 1].version);
            let what = match run.len() {
                1 => format!("sector {}", first.sector),
                _ => format!("sectors {}..{}", first.sector, last.sector),
            };
            let offset = start_of(first.sector) + u64::from(first.from);
            let len: u64 = run.iter().map(|fate| u64::from(fate.version.len)).sum();
            let detail = format!(" @{offset}+{len}{}", as_suffix(run[0].note));
            let effect = Effect::Data {
                offset,
                len,
                sectors: run.len(),
                is_zeroed: run[0].note == ZEROED,
            };
            self.add_row(first.unit(), run[0].kept, name, effect, &what, &detail);
        }
    }

    /// `what` and `detail` are the words before and after the path.
    fn add_row(
        &mut self,
        unit: Unit,
        kept: bool,
        path: &str,
        effect: Effect,
        what: &str,
        detail: &str,
    ) {
        let (fate, count) = if kept {
            ("kept", &mut self.report.kept)
        } else {
            ("lost", &mut self.report.lost)
        };
        *count += match effect {
            Effect::Data { sectors, .. } => sectors,
            _ => 1,
        };
        let op = unit.for_plans(self.boot).op;
        let number = match op {
            OpId { boot: 0, n } => format!(".{n}"),
            earlier => earlier.to_string(),
        };
        let line = format!("{fate:<5} {number:<5} {what:<13} {path}{detail}");
        let path = path.to_owned();
        self.rows.push((
            unit,
            FateRow {
                kept,
                op,
                path,
                effect,
                line,
                made_us: None,
            },
        ));
    }

    pub fn finish(mut self, times: &OpTimes) -> CrashReport {
        self.rows.sort_by_key(|(unit, _)| *unit);
        let dated = self.rows.into_iter().map(|(unit, row)| FateRow {
            made_us: times.of(unit.op),
            ..row
        });
        self.report.fates = dated.collect();
        self.report
    }
}

fn as_suffix(note: &str) -> String {
    match note {
        "" => String::new(),
        note => format!(" {note}"),
    }
}
