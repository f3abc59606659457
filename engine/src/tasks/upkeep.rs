//! The background work of a member that repairs itself: it writes the file `member`, deletes files
//! that were set aside, and runs the scrub (`scrub.rs`). The node says what is due.

use std::sync::Arc;

use super::scrub::Scrub;
use super::step_running;
use crate::error::Result;
use crate::job::{Job, Step};
use crate::repair::aside;
use crate::shared::{MemberState, Shared, space};

/// One per store. It never has work unless the node
/// [repairs itself](crate::node::NodeBuilder::repair_itself).
#[derive(Debug)]
pub struct Upkeep {
    shared: Arc<Shared>,
    running: Option<Job<Result<()>>>,
    scrub: Scrub,
}

impl Upkeep {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Upkeep {
            shared,
            running: None,
            scrub: Scrub::default(),
        }
    }

    /// Whether a step would find work.
    #[inline]
    pub fn has_work(&self) -> bool {
        let is_due =
            |m: &MemberState| m.due.is_some() || m.trim_to_bytes.is_some() || m.scrub_bytes > 0;
        self.running.is_some() || {
            let state = self.shared.state();
            !state.is_poisoned && state.member.as_deref().is_some_and(is_due)
        }
    }

    /// Runs one file operation, or a few reads. `Stalled`: it has failed; call again later.
    ///
    /// # Errors
    ///
    /// The scrub has found [damage](crate::Error::is_damage), or the store is poisoned.
    pub fn step(&mut self) -> Result<Step> {
        if !self.has_work() {
            return Ok(Step::Idle);
        }
        if self.running.is_none() {
            let shared = self.shared.clone();
            let due = |m: &mut MemberState| (m.due.is_some(), m.trim_to_bytes);
            self.running = Some(match self.shared.with_member(due) {
                (true, _) => Job::new(async move { save(&shared).await }),
                (_, Some(bytes_max)) => Job::new(async move { trim(&shared, bytes_max).await }),
                _ => return self.scrub.step(&shared),
            });
        }
        step_running(&mut self.running).map_or(Ok(Step::Ran), |done| self.shared.or_stall(done))
    }
}

async fn save(shared: &Shared) -> Result<()> {
    let (mut file, Some(memory)) = shared.with_member(|m| (m.file.clone(), m.due.clone())) else {
        return Ok(());
    };
    shared.with_member(|m| m.unsettled_doubt = m.unsettled_doubt.max(memory.doubt));
    let written = file.write(&shared.dir, &memory).await;
    shared.with_member(|member| {
        member.file = file;
        if written.is_ok() {
            member.due.take_if(|due| *due == memory);
            (member.saved, member.unsettled_doubt) = (memory, None);
        }
    });
    written
}

async fn trim(shared: &Shared, bytes_max: u64) -> Result<()> {
    shared.with_member(|member| member.trim_to_bytes = None);
    let has_aside = aside::trim(&shared.dir, &*shared.host.env, bytes_max).await?;
    shared.with_member(|m| (m.has_aside, m.trimmed_to_bytes) = (has_aside, Some(bytes_max)));
    space::measure(shared);
    Ok(())
}
