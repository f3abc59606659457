//! Chooses the episodes of a plan, and puts them in a row.

use afterimage_disk::rng::SimRng;
use afterimage_sim::generate::script::{IDS_PER_EPISODE, OUTAGE_MS_MAX};
use afterimage_sim::plan::Action;

use super::episodes::{Episode, Episodes};
use crate::model::Fault;

/// An episode that begins later than this after the first is a burst.
const SPAN_MS: u64 = 9000;
/// A plan has at least so many episodes.
const USUAL_EPISODES: u32 = 6;

/// Consecutive seeds take these in turn as their main episode, so a short campaign has each of them. An
/// episode that is listed several times comes that much more often.
pub(super) const EPISODES: [(Fault, Episode); 24] = [
    (Fault::Kill, Episodes::kill),
    (Fault::PowerCut, Episodes::blackout),
    (Fault::Partition, Episodes::isolate_leader),
    (Fault::PowerCut, Episodes::cut_at_file_operation),
    (Fault::Pause, Episodes::pause),
    (Fault::PowerCut, Episodes::cut_after_send),
    (Fault::IoError, Episodes::fail_operation),
    (Fault::Pause, Episodes::stall),
    (Fault::Partition, Episodes::isolate_leader),
    (Fault::PowerCut, Episodes::blackout),
    (Fault::PowerCut, Episodes::cut_last_copy),
    (Fault::Messages, Episodes::hold),
    (Fault::PowerCut, Episodes::cut_in_recovery),
    (Fault::Kill, Episodes::kill_at_file_operation),
    (Fault::FullDisk, Episodes::fill_disk),
    (Fault::Partition, Episodes::split),
    (Fault::PowerCut, Episodes::cut_at_rename),
    (Fault::Kill, Episodes::kill_last_copy),
    (Fault::Reset, Episodes::reset),
    (Fault::Partition, Episodes::isolate_leader),
    (Fault::PowerCut, Episodes::cut_in_election),
    (Fault::ClockJump, Episodes::jump),
    (Fault::PowerCut, Episodes::cut_last_copy),
    (Fault::SlowDisk, Episodes::slow_disk),
];

impl Episodes {
    /// The first of `mix` is the main episode.
    pub(super) fn add_episodes(&mut self, seed: u64, mut mix: Vec<(Fault, Episode)>) {
        let (main_class, main) = mix[0];
        let end_ms = self.at_ms + SPAN_MS;
        let lasting_number = (self.cluster.available_within_ms).map(|_| *self.rng.pick(&[2, 4]));
        for number in 1..=self.cluster.episodes {
            self.last_id = number * IDS_PER_EPISODE;
            if number == 2 {
                if let Some(series) = self.draw_series(seed) {
                    return self.add_series(series);
                }
                // A known failure after one kind of fault must leave other plans that can pass.
                let mut rng = SimRng::new(seed, "plan/classes");
                let kept = [main_class, Fault::Partition];
                (self.classes).retain(|class| kept.contains(class) || rng.below(3) != 0);
                self.restart_limit = self.cluster.restart_limit;
            }
            mix.retain(|(class, _)| self.may(*class));
            // Each episode has its own, so that the shrinker can remove the others.
            let may_cut_all =
                self.classes.contains(&Fault::PowerCut) && !self.cluster.cuts_only_minority;
            if number > 1 && may_cut_all {
                self.push(Action::CrashOnAck {
                    down_ms: OUTAGE_MS_MAX,
                });
            }
            let episode = match number {
                1 => main,
                _ if lasting_number == Some(number) => Episodes::outlast,
                _ if !self.classes.iter().any(|class| self.may(*class)) => continue,
                _ if self.at_ms < end_ms && !mix.is_empty() && self.one_in(3) => {
                    self.rng.pick(&mix).1
                }
                _ if number == USUAL_EPISODES && self.may(Fault::ClockJump) && self.one_in(4) => {
                    Episodes::jump_together
                }
                _ => |it: &mut Episodes| it.burst(),
            };
            // An operation in each episode would end every plan with all nodes upgraded.
            let lasts_ms = if self.has_operations() && (number == 1 || self.one_in(3)) {
                self.with_operations(episode)
            } else {
                episode(self)
            };
            if number == self.cluster.episodes {
                self.at_ms += lasts_ms;
            } else if lasting_number.is_some_and(|it| it == number || it == number + 1) {
                // Another fault beside the lasting one would leave no healthy majority.
                self.settle(lasts_ms);
            } else {
                self.calm_down(lasts_ms);
            }
        }
    }
}
