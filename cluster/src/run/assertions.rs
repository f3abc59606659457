//! Passes the programs' own assertions to their checker, and follows a cluster that has no other model.

use afterimage_disk::disk::{OpKind, OpRecord};
use afterimage_engine::NodeId;
use afterimage_guest::__private::Stream;
use afterimage_sim::plan::Milestone;

use super::ProgramRun;
use crate::check::assertions::Heard;
use crate::model::{LineKind, excerpt};

const LINE_CHARS_MAX: usize = 400;

impl ProgramRun {
    /// Without a history, any reply may be an acknowledgement.
    pub(super) fn guess_commit(&mut self, node: NodeId) {
        if self.cluster.model.is_none() {
            self.world
                .reach_milestone(Some(node), |it| it == Milestone::Commits);
        }
    }

    /// Without clients, a sync takes the place of a reply.
    pub(super) fn note_syncs(&mut self, node: NodeId, ops: &[OpRecord]) {
        let machines = &self.cluster.machines;
        let is_sync = |op: &OpRecord| op.kind == OpKind::Sync;
        if !machines.iter().any(|role| role.is_client()) && ops.iter().any(is_sync) {
            self.guess_commit(node);
        }
    }

    /// An assertion or a test command on this machine could have failed just now. Any machine but a node
    /// knows the data only as of its last answer.
    pub(super) fn note_check(&mut self, id: NodeId) {
        let now_us = self.world.now_us;
        let guest = self.guest(id);
        let known_us = if guest.role.is_node() {
            Some(now_us)
        } else {
            guest.last_data_us
        };
        self.assertions.checked_us = self.assertions.checked_us.max(known_us);
    }

    pub(super) fn take_assertion(&mut self, id: NodeId, stream: Stream, line: &str) {
        self.world.recorder.add_to_digest(&line);
        let (role, is_running) = (self.guest(id).role, self.guest(id).started_us.is_some());
        let mask = |text: &str| self.cluster.variables.mask(text);
        let heard = self.assertions.follow(role, line, mask);
        self.hear_sdk(matches!(heard, Ok(Heard::SetupComplete)));
        match heard {
            Ok(Heard::Other) => {}
            Ok(Heard::SetupComplete) => {
                self.trace_program(id, LineKind::Log, "log", || "(setup_complete)".to_owned());
            }
            Ok(Heard::Evaluated { name, is_always }) => {
                if is_always {
                    let now_us = self.world.now_us;
                    self.note_check(id);
                    self.guest(id).own_work.note_always(now_us);
                }
                self.trace_program(id, LineKind::Log, "assert", || name);
                // Without a model, nothing else shows that the programs are at work.
                if self.cluster.model.is_none() && is_running {
                    self.mark_up(id);
                    self.readiness.has_served = true;
                    self.begin_faults_if_ready();
                }
            }
            Ok(Heard::Broken(violation)) => {
                self.trace_program(id, LineKind::Log, "assert", || {
                    format!("{}: {}", violation.rule, violation.detail)
                });
                self.violate_quoting(violation, &[id]);
            }
            // A kill has cut the line short.
            Err(_) if !is_running && stream == Stream::Assertions => {}
            Err(wrong) => {
                let why = format!("{role} has written a bad assertion ({wrong}): {line}");
                self.give_up(excerpt(&why, LINE_CHARS_MAX), &[id]);
            }
        }
    }
}
