//! Finds the missing syncs that are one mistake: a save fills a new directory, and syncs none of its
//! files. Each file has its own call site, and so its own finding.

use super::entries::is_within;
use super::finding::{Finding, FindingKind};
use crate::disk::Profile;
use crate::recording::{Op, Outline, Recording, role};

/// The findings about one such directory. All directories of one [`role`] count as the same.
pub(super) struct NewDirectory {
    pub path: String,
    profile: Profile,
    /// Indexes of the findings about its files, and about directory entries in it or of it.
    pub files: Vec<usize>,
    pub entries: Vec<usize>,
}

impl NewDirectory {
    /// Only those with findings about several files.
    pub fn all(recording: &Recording, findings: &[Finding]) -> Vec<NewDirectory> {
        let outline = Outline::of(recording);
        let mut all: Vec<NewDirectory> = Vec::new();
        for (index, found) in findings.iter().enumerate() {
            let Some(path) = directory_of(recording, &outline, found) else {
                continue;
            };
            let known = all.iter().position(|known| {
                known.profile == found.profile && role(&known.path) == role(path)
            });
            let at = known.unwrap_or_else(|| {
                all.push(NewDirectory {
                    path: path.to_owned(),
                    profile: found.profile,
                    files: Vec::new(),
                    entries: Vec::new(),
                });
                all.len() - 1
            });
            if found.missing[0].dir {
                all[at].entries.push(index);
            } else {
                all[at].files.push(index);
            }
        }
        all.retain(|directory| directory.files.len() > 1);
        all
    }

    pub fn has(&self, finding: usize) -> bool {
        self.files.contains(&finding) || self.entries.contains(&finding)
    }
}

/// The outermost directory that was made since the last acknowledgement, and that has or is what the
/// finding's one sync is about.
fn directory_of<'r>(
    recording: &'r Recording,
    outline: &Outline,
    found: &Finding,
) -> Option<&'r str> {
    let missing = found.missing.first()?;
    if found.kind != FindingKind::MissingSync || found.sync_count() > 1 || missing.pages {
        return None;
    }
    let changed = match &recording.events[missing.after].op {
        Op::Rename { from, .. } => from,
        _ => &*outline.steps[missing.after].path,
    };
    let earlier = recording.events[..=missing.after].iter().rev();
    let of_this_save = earlier.take_while(|event| !event.op.is_print());
    let made = of_this_save.filter_map(|event| match &event.op {
        Op::CreateDir { path, .. } if is_within(changed, path) => Some(path.as_str()),
        _ => None,
    });
    made.last()
}
