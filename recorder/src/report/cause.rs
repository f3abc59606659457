//! The JSON form of a crash bug: what is lost, and which sync is missing. The reports of `test`,
//! `explore` and `mutants` share it. The fields are a stable interface.

use std::fmt;

use afterimage_disk::diagnostic::{Diagnostic, EvidenceLine};
use afterimage_disk::explain::{Finding, Fixes, groups};
use afterimage_disk::recording::{Origin, Outline, Recording, named};
use serde::{Deserialize, Serialize};

use super::add_new;
use crate::recovery::{Recovery, SecondRun};

/// One cause of failed checks: a [`Finding`], with its operations as text.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Cause {
    /// The error message of the user's check.
    pub says: String,
    /// The loss that makes the check fail: paths, each with its state after the crash.
    pub lost: Vec<String>,
    /// `missing-sync`, `torn`, `in-place`, `logic`, or `unexplained` if the cause is unknown.
    pub kind: String,
    /// The sync that prevents the failure.
    pub missing: Option<MissingSync>,
    /// Further missing syncs, if one sync is not enough or if another one would do as well.
    pub others: Vec<MissingSync>,
    /// Further paths that lack the same sync as `missing`, because the program treats them alike.
    #[serde(default)]
    pub other_paths: Vec<String>,
    /// The length of `all_places`.
    pub places: usize,
    /// Each place, named by the operation before which the sync is missing.
    pub all_places: Vec<String>,
    pub profile: String,
    /// One such crash, as `replay --crash` takes it.
    pub crash: String,
    /// A kill of the process is enough: no power cut is needed.
    pub kill: bool,
    /// If the cause is that files are not replaced atomically: all of them.
    #[serde(default)]
    pub rewritten: Vec<String>,
    /// Causes with the same value have one fix, and are shown as one finding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// `None` in a report of a version that did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    diagnostic: Option<Diagnostic>,
}

/// A missing sync, and the operations between which it belongs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MissingSync {
    /// The path of the file or directory.
    pub sync: String,
    /// A directory has to be synced, not a file.
    pub directory: bool,
    pub after: String,
    pub before: String,
    /// The place in the program's source that made the operation `after`, if it is known.
    pub source: Option<String>,
}

impl fmt::Display for MissingSync {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sync, after, before) = (&self.sync, &self.after, &self.before);
        write!(f, "{sync}, after {after}, before {before}")
    }
}

impl Cause {
    pub fn all(recording: &Recording, found: &[Finding]) -> Vec<Self> {
        with_fixes(recording, found, &Fixes::default())
    }

    pub(super) fn of_recovery(recovery: &Recovery) -> Vec<Self> {
        let (place, action) = match recovery.run {
            SecondRun::Check => ("during recovery, ", "the check recovers"),
            SecondRun::Program => ("in the run after a crash, ", "the program runs again"),
        };
        let first = match recovery.of_kill() {
            Some((last, next)) => {
                format!("the program is killed after {last}; {action} from operation {next} on")
            }
            None if recovery.first.is_kill() && recovery.run == SecondRun::Program => {
                format!("after a kill, {action}:")
            }
            None => format!("after a first power cut, {action}:"),
        };
        let mut all = with_fixes(
            &recovery.recording,
            &recovery.explained.findings,
            &recovery.fixes,
        );
        for diagnostic in all.iter_mut().flat_map(|cause| &mut cause.diagnostic) {
            diagnostic.title.insert_str(0, place);
            diagnostic.evidence.insert(0, EvidenceLine::new(&first, ""));
        }
        all
    }

    pub(super) fn diagnostic(&self) -> Diagnostic {
        self.diagnostic.clone().unwrap_or_else(|| {
            let mut it = Diagnostic {
                label: self.kind.clone(),
                title: "the check fails after a crash".to_owned(),
                evidence: self
                    .lost
                    .iter()
                    .map(|loss| EvidenceLine::new(loss, ""))
                    .collect(),
                message: self.says.clone(),
                ..Diagnostic::default()
            };
            for missing in self.missing.iter().chain(&self.others) {
                it.sources.extend(missing.source.clone());
                it.note("missing", format!("fsync {missing}"));
            }
            it
        })
    }

    /// Whether two shards (parts of one search, run separately) have found the same cause. For a
    /// missing sync, they must have at least one place in common.
    fn is_like(&self, other: &Cause) -> bool {
        if self.kind != other.kind || self.profile != other.profile {
            return false;
        }
        let is_shared = |place| other.all_places.contains(place);
        match (&self.missing, &other.missing) {
            (Some(a), Some(b)) => a.sync == b.sync && self.all_places.iter().any(is_shared),
            (None, None) if !self.rewritten.is_empty() => !other.rewritten.is_empty(),
            (None, None) => self.lost == other.lost && other.rewritten.is_empty(),
            _ => false,
        }
    }
}

/// Adds the causes that another shard has found.
pub fn merge(causes: &mut Vec<Cause>, more: Vec<Cause>) {
    for cause in more {
        let Some(known) = causes.iter_mut().find(|known| known.is_like(&cause)) else {
            causes.push(cause);
            continue;
        };
        let paths = |of: &Cause| [&of.other_paths[..], &of.rewritten].concat();
        let (old, mut new) = (paths(known), paths(&cause));
        new.retain(|path| !old.contains(path));
        if let Some(diagnostic) = known.diagnostic.as_mut().filter(|_| !new.is_empty()) {
            diagnostic.note("also", format!("{}, in another shard", new.join(", ")));
        }
        add_new(&mut known.rewritten, cause.rewritten);
        add_new(&mut known.all_places, cause.all_places);
        add_new(&mut known.other_paths, cause.other_paths);
        for missing in cause.others {
            if known.others.iter().all(|other| other.sync != missing.sync) {
                known.others.push(missing);
            }
        }
        known.places = known.all_places.len();
    }
}

pub(super) fn with_fixes(recording: &Recording, found: &[Finding], fixes: &Fixes) -> Vec<Cause> {
    let outline = Outline::of(recording);
    let all = found.iter().zip(fixes.diagnostics(recording, found));
    let all = all.zip(groups(recording, found));
    let all = all.map(|((found, diagnostic), group)| Cause {
        group,
        rewritten: fixes
            .rewritten_paths(found)
            .into_iter()
            .map(str::to_owned)
            .collect(),
        diagnostic: Some(diagnostic),
        ..cause(recording, &outline, found)
    });
    all.collect()
}

fn cause(recording: &Recording, outline: &Outline, found: &Finding) -> Cause {
    let refer = |event: usize| outline.refer(recording, event);
    let mut missing = found.missing.iter().map(|missing| {
        let origin = Origin::of(recording, recording.events[missing.after].stack);
        MissingSync {
            sync: match &*missing.path {
                "" => ".".to_owned(),
                path => path.to_owned(),
            },
            directory: missing.dir,
            after: refer(missing.after),
            before: refer(missing.before),
            source: origin.place().map(str::to_owned),
        }
    });
    let other_paths = found.other_paths(recording, outline).into_iter();
    Cause {
        says: found.says.clone(),
        lost: found
            .lost
            .iter()
            .map(|loss| format!("{} {}", loss.path, loss.state))
            .collect(),
        kind: found.kind_name().to_owned(),
        missing: missing.next(),
        others: missing.collect(),
        other_paths: other_paths.map(|path| named(&path).to_owned()).collect(),
        places: found.places.len(),
        all_places: found.places.iter().map(|event| refer(*event)).collect(),
        profile: found.profile.name.to_owned(),
        crash: found.crash.to_string(),
        kill: found.kill,
        rewritten: Vec::new(),
        group: None,
        diagnostic: None,
    }
}
