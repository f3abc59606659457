//! Sends the requests of adapters, and passes each operation of a client on.

use afterimage_history::Done;
use afterimage_host::NodeId;
use afterimage_sim::plan::Milestone;

use super::ProgramRun;
use crate::model::{GuestRole, ScriptOrder, excerpt};
use crate::run::adapters::{AdapterTask, Adapters, Completed, Outgoing};
use crate::run::health::note_faults;
use crate::run::stage::Stage;
use crate::run::surroundings::ProgramEvent;
use crate::run::workload::{AddedEntry, Origin};

const SHOWN_CHARS: usize = 100;
const COMPLAINT_CHARS_MAX: usize = 400;

impl ProgramRun {
    pub(super) fn is_adapter(&self, id: NodeId) -> bool {
        (self.adapters.as_ref()).is_some_and(|adapters| adapters.due_us(id).is_some())
    }

    pub(super) fn adapters_mut(&mut self) -> &mut Adapters {
        self.adapters.as_mut().expect("the cluster has adapters")
    }

    /// Comes before each turn of a machine.
    pub(super) fn drive_adapter(&mut self, id: NodeId) {
        let Some(adapters) = self
            .adapters
            .as_mut()
            .filter(|_| self.guests[id].is_running())
        else {
            return;
        };
        match adapters.next_task(id, &self.world, self.stage) {
            Some(AdapterTask::Send(request)) => self.send_request(id, &request),
            Some(AdapterTask::Flood(flood)) => {
                let node = NodeId(flood.node.into());
                self.record_fault(node, "flood", flood.step_index, flood.note());
                for request_id in flood.request_ids() {
                    let adapters = self.adapters.as_mut().expect("one has the flood");
                    let request = adapters.flood_write(id, flood, request_id, &self.world);
                    self.send_request(id, &request);
                }
            }
            Some(AdapterTask::Replace { wait_us }) => {
                self.replace_adapter(id, "no answer in time", wait_us);
            }
            None => {}
        }
    }

    fn send_request(&mut self, id: NodeId, request: &Outgoing) {
        self.add_to_history(id, &request.entry, request.origin);
        (self.guests[id].machine).write_input(self.world.now_us, &request.line);
    }

    fn complete_request(&mut self, id: NodeId, completed: Completed) {
        self.add_to_history(id, &completed.entry(), completed.origin());
        if let Some((node, done)) = completed.final_read() {
            self.workload.nodes.follow_final_read(node, done);
        }
        if let Some(at_us) = completed.last_reads_restart_us(self.world.now_us) {
            self.stage.restart_last_reads(at_us);
        }
        let is_old = completed
            .key()
            .is_some_and(|key| self.workload.is_old_key(&key));
        let adapters = self.adapters.as_mut().expect("one had the request");
        adapters.follow(id, completed, is_old, &self.world);
    }

    pub(super) fn replace_adapter(&mut self, id: NodeId, why: &str, wait_us: u64) {
        let note = format!("({why})");
        self.trace_log(id, "log", || note.clone());
        self.guests[id].log.push(note);
        self.kill_guest(id);
        while let Some(completed) = self.adapters_mut().abandon_request(id) {
            self.complete_request(id, completed);
        }
        self.world.boot_in(id, wait_us);
    }

    /// Whether this line of a client's standard output is more than a message for its log.
    pub(super) fn is_for_history(&self, id: NodeId, line: &str) -> bool {
        if self.is_adapter(id) {
            line.trim_start().starts_with('{')
        } else if self.is_script(id) {
            line.starts_with(ScriptOrder::START)
        } else {
            self.workload.is_for_history(line)
        }
    }

    pub(super) fn take_client_line(&mut self, id: NodeId, line: &str) {
        let role = self.guests[id].role;
        if self.is_adapter(id) {
            match self.adapters_mut().take_answer(id, line) {
                Ok(completed) => self.complete_request(id, completed),
                Err(why) => {
                    self.reject_client(id, &format!("{role} has given a bad answer {why}: {line}"));
                }
            }
        } else if self.is_script(id) {
            self.take_script_line(id, line);
        } else if self.cluster.model.is_none() {
            let why = format!(
                "{role} has printed an operation, but the file has no `model` to check it against: {line}"
            );
            self.refuse_setup(&excerpt(&why, COMPLAINT_CHARS_MAX), &[]);
        } else {
            let origin = Origin {
                is_final: role == GuestRole::Final,
                node: None,
            };
            self.add_to_history(id, line, origin);
        }
    }

    /// The client has spoilt the history.
    fn reject_client(&mut self, id: NodeId, why: &str) {
        self.findings.distrust();
        self.refuse_setup(&excerpt(why, COMPLAINT_CHARS_MAX), &[id]);
    }

    fn add_to_history(&mut self, id: NodeId, text: &str, origin: Origin) {
        self.world.recorder.add_to_digest(&text);
        let added = match (self.workload).add(&mut self.guests, id, text, origin, self.world.now_us)
        {
            Ok(added) => added,
            Err(why) => return self.reject_client(id, &why),
        };
        let entry = &added.entry;
        self.trace_program(id, added.kind.clone(), added.verb(), || {
            excerpt(&entry.description, SHOWN_CHARS)
        });
        self.follow_for_majority(&added);
        if entry.done != Some(Done::Ok) {
            return;
        }
        self.world.recorder.count_client_operation();
        if added.is_invoked_late {
            let why = format!(
                "{} reports a successful write, but has received nothing since its invocation; \
                 a client must print and flush the invocation before it sends the request",
                self.guests[id].role
            );
            return self.reject_client(id, &why);
        }
        if entry.is_write {
            self.follow_write(added.writer(), entry.invoked);
        }
        self.readiness.has_served |= entry.is_write || origin.node.is_none();
        self.begin_faults_if_ready();
    }

    /// The write that was `invoked` in this line of the history has succeeded.
    fn follow_write(&mut self, writer: Option<NodeId>, invoked: usize) {
        self.leader_signs.last_writer = writer;
        if let Some(step_index) = self.ack_watch.review(&self.world, &self.guests, invoked) {
            // The client's machine is still in the middle of its turn.
            (self.world).queue_in(
                0,
                ProgramEvent::CrashOnAck {
                    step_index,
                    invoked,
                },
            );
        }
        (self.world).reach_milestone(writer, |awaited| awaited == Milestone::Commits);
    }

    fn follow_for_majority(&mut self, added: &AddedEntry) {
        let AddedEntry {
            entry, involved, ..
        } = added;
        let Some(majority) = &mut self.majority else {
            return;
        };
        match entry.done {
            Some(Done::Ok) if entry.is_write && self.stage == Stage::Faults => {
                // The fault may have ended since the last review.
                note_faults(
                    majority,
                    &self.world,
                    &self.guests,
                    &self.roster,
                    &self.operator,
                );
                majority.note_write(self.world.now_us);
            }
            // A healthy cluster may fail a conditional operation.
            Some(Done::Fail) if entry.is_conditional => {}
            Some(Done::Fail | Done::Info) => majority.note_failure(entry.invoked, &involved.asked),
            Some(Done::Ok) | None => {}
        }
    }
}
