//! Passes the programs' own assertions to their checker, and acts on the answers.

use afterimage_engine::NodeId;

use crate::check::programs::assertions::Heard;
use crate::execute::world::World;
use crate::model::programs::excerpt;
use crate::model::walkthrough::programs::LineKind;

const LINE_CHARS_MAX: usize = 400;

impl World {
    pub(super) fn take_assertion(&mut self, id: NodeId, line: &str) {
        self.recorder.add_to_digest(&line);
        let (role, is_running) = (self.guest(id).role, self.guest(id).started_us.is_some());
        match self.programs().assertions.follow(role, line) {
            Ok(Heard::Other) => {}
            Ok(Heard::Evaluated(name)) => {
                self.trace_program(id, LineKind::Log, "assert", || name);
                // Without a model, nothing else shows that the programs are at work.
                if self.programs().cluster.model.is_none() && is_running {
                    self.mark_up(id);
                    self.programs().has_served = true;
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
            Err(_) if !is_running => {}
            Err(wrong) => {
                let why = format!("{role} has written a bad assertion ({wrong}): {line}");
                self.give_up(excerpt(&why, LINE_CHARS_MAX), &[id]);
            }
        }
    }
}
