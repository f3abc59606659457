//! The second half of opening a store. The first half has read the files and decided which of them
//! count (`Survey`). This half makes that state durable, and removes unneeded files.
//!
//! *Unfinished* files are the temporary ones that the last process left. The *cleaner* is the task
//! that removes *garbage*, the unneeded files, once the store is open.

use super::member::Member;
use super::notes::Notes;
use super::{Survey, copy};
use crate::dir::{FREE_AT_ONCE, Pool};
use crate::error::{Error, Op, Result};
use crate::fs::Lock;
use crate::hard_state::{self, HardStateFile};
use crate::host::Host;
use crate::knob::{Knob, Limit};
use crate::log::segment;
use crate::options::Options;
use crate::repair::aside;
use crate::rule::rule;
use crate::shared::{Hint, MemberState, Recovered, Shared, State, reserve};
use crate::sometimes::sometimes;
use crate::store::Report;

/// With more unneeded segments than this, an open removes some itself and does not leave them all
/// to the cleaner.
const GARBAGE_MAX: Limit<usize> = Limit(3, Knob::GarbageSegments);

/// Makes an open store of what was found. Everything that the returned report states is durable.
pub(super) async fn apply(
    host: Host,
    files: Pool,
    lock: Box<dyn Lock>,
    options: Options,
    found: Survey,
    mut notes: Notes,
    member: Option<Member>,
) -> Result<(Shared, Report)> {
    let Survey { names, log, .. } = found;
    let snapshot = found.snapshot.as_ref().map(|s| s.meta().clone());
    let recovered = Recovered {
        hard_state_file: found.hard_state,
        snapshot: found.snapshot,
        generation: found.generation,
        live: log.live.clone(),
        last_index: log.end.index.prev(),
        last_term: log.end.prev_term,
        hint: Hint {
            commit: notes.report.commit_hint,
            written: notes.report.commit_hint,
            file: found.hint_file,
        },
    };
    let mut state = State::new(recovered, options.cache_bytes);
    state.member = member.map(|Member { file, memory }| {
        Box::new(MemberState {
            file,
            saved: memory,
            due: None,
            unsettled_doubt: None,
            scrub_bytes: 0,
            scrub_passes: 0,
            has_aside: names.iter().any(|name| aside::is_aside(name)),
            trim_to_bytes: None,
            trimmed_to_bytes: None,
        })
    });
    let mut shared = Shared::new(host, files, options, state, lock);
    shared.tears_visibly |= notes.is_strict;

    // Recovery never uses unfinished files, so they can be removed before anything is synced.
    let is_unfinished = |name: &&String| name.ends_with(".tmp");
    let unfinished: Vec<String> = names.iter().filter(is_unfinished).cloned().collect();
    for name in &unfinished {
        sometimes!(TemporaryRemoved);
        remove(&shared, name).await?;
    }
    if shared.is_member {
        // Before any segment of version 3 exists: without this file, one would show that it is lost.
        write_member(&shared).await?;
    }
    // The cleaner gets `garbage`. The report also lists the files that this open removes itself.
    let mut garbage = notes.report.garbage.clone();
    let removed = if log.forgets_cut(&notes) {
        Vec::new()
    } else {
        limit_garbage(&shared, &garbage).await?
    };
    notes.report.garbage.extend(unfinished);
    let hidden_by_tail_copy = copy::make_durable(&shared, &log, &mut notes).await?;
    garbage.extend(hidden_by_tail_copy);
    garbage.retain(|name| !removed.contains(name));
    let had_file = names.iter().any(|name| name == hard_state::NAME);
    write_hard_state(&shared, had_file, notes.report.bad_hard_state_slot).await?;
    shared.state().garbage.names.extend(garbage);
    shared.dir.sync().await?;
    reserve::begin(&shared).await?;

    let mut report = notes.report;
    let state = shared.state();
    report.first_index = state.first_index();
    report.last_index = state.last_index;
    report.hard_state = state.hard_state;
    report.snapshot = snapshot;
    drop(state);
    Ok((shared, report))
}

/// Makes the new incarnation durable.
async fn write_member(shared: &Shared) -> Result<()> {
    let (mut file, memory) =
        shared.with_member(|member| (member.file.clone(), member.saved.clone()));
    // The file must not name a segment, or be found without a hard state, that a crash can undo.
    shared.dir.sync().await?;
    while let Err(e) = file.write(&shared.dir, &memory).await {
        // A store that does not open can't free any space, so a damaged file may have to stay.
        let tries_again = (e.is_no_space() && copy::make_room(shared))
            || (new_file_does_not_fit(&e) && file.keep_damaged(&shared.dir).await?);
        if !tries_again {
            return Err(e);
        }
    }
    shared.with_member(|member| member.file = file);
    Ok(())
}

/// Removes a file that is no longer needed. Freeing the space of a large file may take as long as
/// the rest of the open, so the file is kept open, and the cleaner frees it later. The exception is
/// the *reserve* (the file that holds space back for a full disk) if the disk has little room: its
/// space is needed again during this open.
async fn remove(shared: &Shared, name: &str) -> Result<()> {
    let files_are_large = shared.options.segment_bytes > FREE_AT_ONCE.get();
    if files_are_large
        && (name != reserve::NAME || reserve::has_spare(shared))
        && let Ok(file) = shared.dir.open(name).await
    {
        shared.state().garbage.files.push(file);
    }
    shared.dir.unlink(name).await
}

/// Each open may leave one more unneeded segment, because it replaces the log's tail by a copy. If
/// the process keeps dying before the cleaner runs, the disk fills up. So an open that finds more
/// than [`GARBAGE_MAX`] such segments removes two, one more than it adds. Returns their names.
async fn limit_garbage(shared: &Shared, garbage: &[String]) -> Result<Vec<String>> {
    let is_segment = |name: &&String| segment::parse_name(name).is_some();
    let segments = garbage.iter().filter(is_segment);
    if segments.clone().count() <= GARBAGE_MAX.get() {
        return Ok(Vec::new());
    }
    sometimes!(GarbageLimited);
    // The names of the segments that replace these may not be durable yet.
    if rule!(OpensSyncBeforeTheyRemove) {
        shared.dir.sync().await?;
    }
    let removed: Vec<String> = segments.take(2).cloned().collect();
    for name in &removed {
        remove(shared, name).await?;
    }
    Ok(removed)
}

/// Rewrites the hard state (term and vote), because the copy that was read may be only in the page
/// cache. `doubtful`: one of its two slots was bad, so a newer state may have been lost.
async fn write_hard_state(shared: &Shared, had_file: bool, doubtful: bool) -> Result<()> {
    let mut file = shared.state().hard_state_file.clone();
    if file.is_new() {
        sometimes!(BirthCutShort, had_file);
        // Needed even if the file was found: the open that created the directory may have crashed
        // right before this sync. After the write below, `is_new` is false, so later opens skip it.
        shared.dir.sync_parent().await?;
    }
    if file.has_bad_older_slot {
        // A repair in place might reach only the page cache. The next open would then overwrite the
        // good slot, which alone shows that the bad one is outdated.
        file = recreate_if_it_fits(shared, file).await?;
    }
    file.recover(doubtful).await?;
    shared.state().hard_state_file = file;
    Ok(())
}

/// On a full disk the old file stays, because a store that does not open can't free any space.
async fn recreate_if_it_fits(shared: &Shared, old: HardStateFile) -> Result<HardStateFile> {
    loop {
        let tmp = shared.tmp_name(hard_state::NAME);
        match old.recreate(&shared.dir, &tmp).await {
            Err(e) if new_file_does_not_fit(&e) && rule!(BadSlotsNeedNoSpace) => {
                shared.state().garbage.names.push(tmp);
                if !copy::make_room(shared) {
                    return Ok(old);
                }
            }
            result => return result,
        }
    }
}

/// Whether the disk was full before the new file could have replaced the old one.
fn new_file_does_not_fit(error: &Error) -> bool {
    let is_before_rename = matches!(
        error,
        Error::Io {
            op: Op::Create | Op::Write,
            ..
        }
    );
    is_before_rename && error.is_no_space()
}
