//! Looks for the worst state of a rewrite. The search explains the first failure, in which a copy may
//! still have the data, and takes the later ones for repeats.

use std::collections::BTreeSet;
use std::io;

use super::cause::{Cause, Reason};
use super::timeline::{Syncs, Timeline};
use super::walker::Subject;
use crate::disk::{Kind, Part, SimFs};
use crate::recording::Op;

/// So many deletions in a backup are tried.
const DELETIONS_MAX: usize = 8;

/// The same cause, with a failure in which neither version of a file is under any name. `None` if
/// its own is one, or if none is found: at its crash point, or when the backup is deleted.
pub(super) fn with_data_lost(subject: Subject<'_>, cause: &Cause) -> io::Result<Option<Cause>> {
    let (events, first, syncs) = (subject.events, &cause.smallest.crash, Syncs::new());
    let Some((rewrite, fatal)) = cause.rewrite(events).zip(cause.fatal) else {
        return Ok(None);
    };
    let deletions = (rewrite.last() + 1..events.len()).filter_map(|at| match events.op(at) {
        op @ Op::Unlink { path } if rewrite.is_on_backup(op) => {
            let below = path.strip_prefix(&**rewrite.backup.as_ref()?)?;
            Some((at + 1, format!("{}{below}", rewrite.path)))
        }
        _ => None,
    });
    let own = match events.op(fatal) {
        Op::Unlink { path } => path.clone(),
        _ => rewrite.path.to_string(),
    };
    let timeline = Timeline::new(events.recording(), first.profile)?;
    let versions = timeline.moments(&syncs, [rewrite.first(), rewrite.last() + 1])?;
    for (at, path) in [(first.at, own)]
        .into_iter()
        .chain(deletions.take(DELETIONS_MAX))
    {
        let kinds = versions
            .iter()
            .flat_map(|it| it.disk.entries_at(&path).into_iter().next());
        let kinds = Vec::from_iter(kinds.map(|it| it.kind));
        let [Kind::File { len: 1.., .. }, _] = kinds[..] else {
            continue;
        };
        let holders = |disk: &SimFs| {
            let entries = disk.entries().into_iter();
            BTreeSet::from_iter(
                entries
                    .filter(|it| kinds.contains(&it.kind))
                    .map(|it| it.id),
            )
        };
        let moment = timeline.moment(&syncs, at)?;
        if at == first.at && holders(&moment.crashed(first)).is_empty() {
            break;
        }
        let (files, mut crash) = (holders(&moment.disk), moment.kill());
        crash.lost.extend(moment.pending().into_iter().filter(|it| {
            let is_data = it.part != Part::Name && !it.part.is_garbage();
            is_data
                && moment
                    .file_of(it.event)
                    .is_some_and(|it| files.contains(&it))
        }));
        let (asked, crash) = (crash.lost.clone(), moment.resolved(&crash));
        let blamed = Vec::from_iter(asked.intersection(&crash.lost).copied());
        if !crash.is_kill()
            && holders(&moment.crashed(&crash)).is_empty()
            && let Some(failure) = subject.verdicts.failure_of(&moment, &crash)
        {
            return Ok(Some(Cause {
                reason: Reason::InPlace,
                repeated: cause.repeated + 1,
                also: vec![cause.smallest.message.clone()],
                ..Cause::new(failure, blamed, &syncs)
            }));
        }
    }
    Ok(None)
}
