//! Checks and restores the two files without which a member would doubt its votes: `hardstate` and
//! `member`. No peer has their content, but a running member has it in memory.

use super::scrub::open_uncached;
use crate::error::{Corruption, Result};
use crate::hard_state::{self, HardStateFile};
use crate::repair::aside;
use crate::repair::file::{self, MemberFile};
use crate::repair::memory::Memory;
use crate::repair::survey::{persistently, unless_damaged};
use crate::shared::Shared;

/// Fails with the damage of one of the files.
pub(super) async fn check(shared: &Shared) -> Result<()> {
    check_hard_state(shared).await?;
    check_member(shared).await
}

async fn check_hard_state(shared: &Shared) -> Result<()> {
    // Before the read, because the writer may add a newer state meanwhile.
    let written = shared.state().hard_state_file.current.sequence;
    let handle = open_uncached(shared, hard_state::NAME).await?;
    let (found, bad_slot) = HardStateFile::open(&shared.dir).await?;
    match bad_slot.or((found.current.sequence < written).then_some(0)) {
        Some(offset) => Err(handle.corrupt(offset, Corruption::HardStateSlot)),
        None => Ok(()),
    }
}

async fn check_member(shared: &Shared) -> Result<()> {
    let handle = open_uncached(shared, file::NAME).await?;
    let (found, memory) = MemberFile::read(&shared.dir).await?;
    // A save that was interrupted may have written a part of a sector.
    let is_being_saved = shared.with_member(|member| member.due.is_some());
    if found.is_intact() || (is_being_saved && memory.is_some()) {
        return Ok(());
    }
    // The caller repairs the file whatever the kind of damage, so it has no kind of its own.
    Err(handle.corrupt(0, Corruption::DurableRecord))
}

/// Saves the memory, in a new file if `member` is damaged. No other task may run.
pub(crate) async fn save_memory(shared: &Shared, memory: &Memory) -> Result<()> {
    if replace_or_overwrite(shared, memory).await.is_ok() {
        return Ok(());
    }
    // If the damage is a lost write, the log looks whole, and only this save shows it. So the save
    // gets a second attempt, through the open file, which needs no descriptor, no read and no space.
    let mut member = shared.with_member(|member| member.file.clone());
    member.write(&shared.dir, memory).await
}

async fn replace_or_overwrite(shared: &Shared, memory: &Memory) -> Result<()> {
    let dir = &shared.dir;
    let has_member = unless_damaged(persistently(|| check_member(shared)).await)?.is_some();
    let mut member = if has_member {
        MemberFile::read(dir).await?.0
    } else {
        aside::link(dir, &*shared.host.env, file::NAME, memory.number).await;
        MemberFile::missing()
    };
    member.log_id = shared.state().hard_state_file.current.log_id;
    member.write(dir, memory).await
}

/// Writes `hardstate` anew if it is damaged. No other task may run.
pub(crate) async fn restore_hard_state(shared: &Shared, incarnation: u64) -> Result<()> {
    let (dir, env) = (&shared.dir, &*shared.host.env);
    if unless_damaged(persistently(|| check_hard_state(shared)).await)?.is_none() {
        aside::link(dir, env, hard_state::NAME, incarnation).await;
        let tmp = format!("{}-{:016x}.tmp", hard_state::NAME, env.random());
        let hard_state = shared.state().hard_state_file.clone();
        hard_state.recreate(dir, &tmp).await?;
    }
    Ok(())
}
