//! The core without its clocks, for the model checker (`model/`). Counters of ticks would make every
//! state a new one, so the checker resets them after each call, and decides itself when a timer fires.

use super::core::{Raft, State};
use super::serving::Pace;
use super::window::Window;

impl Raft {
    /// Resets all that only measures time. A follower still knows whether its lease has expired.
    pub(crate) fn forget_time(&mut self) {
        let timeout = self.config.election_ticks;
        self.timer.elapsed_ticks = self.timer.elapsed_ticks.min(timeout);
        (self.timer.timeout_ticks, self.timer.entropy) = (timeout, 0);
        self.abstain_ticks = 0;
        self.durability.forget_time();
        if self.leader.is_none() || self.is_leader() {
            self.timer.elapsed_ticks = 0;
        }
        if let State::Leader(leader) = &mut self.state {
            leader.pace = Pace::default();
            for progress in leader.progress.values_mut() {
                let window = (self.serving).map(|it| Window::new(&self.config, it.chunk_bytes));
                progress.forget_time(window, timeout);
            }
        }
    }

    /// As after an election timeout without any message: at the next tick a leader finds that it has
    /// lost its quorum, and any other member campaigns.
    pub(crate) fn expire_timer(&mut self) {
        self.timer.elapsed_ticks = self.config.election_ticks;
    }

    /// The next tick starts no election. Needs [`Raft::keep_serving`].
    pub(crate) fn skip_election(&mut self) {
        self.abstain_ticks = 2;
    }
}
