//! Follows what the clients and the probe print.

use std::collections::BTreeMap;

use afterimage_engine::NodeId;
use afterimage_history::__private::{DataModel, LiveEntry, Operations, is_invocation};
use afterimage_history::Done;
use afterimage_sim::plan::Milestone;
use serde_json::Value;

use super::ProgramRun;
use super::quotes::LastSuccess;
use crate::check::contacts::{Contacts, Involved};
use crate::check::majority::MajorityWrites;
use crate::model::{Actors, GuestRole, LineKind, excerpt};

const SHOWN_CHARS: usize = 100;
const PROCESS_CHARS_MAX: usize = 24;
/// Antithesis's SDK for Python prints this when it is imported.
const SDK_GREETING: &str = "Assertion output will be sent to: ";

#[derive(Default)]
pub(super) struct ClientState {
    /// The length of the history when the latest packet arrived.
    pub heard_at_line: usize,
    pub contacts: Contacts,
    /// Data has arrived since its last operation ended.
    pub has_new_data: bool,
    /// Whether data has arrived for any of its reads after the faults. `None` without such a read.
    pub has_fetched: Option<bool>,
    /// A node has this too.
    pub last_success: LastSuccess,
    /// The open operations that began after the faults, by their lines, and whether each is a write.
    open: BTreeMap<usize, bool>,
}

/// What the simulator knows about a line of the history.
pub(super) struct Origin {
    pub is_final: bool,
    /// The node that an adapter was told to ask.
    pub node: Option<GuestRole>,
}

impl ProgramRun {
    /// Whether this line of a client's standard output is more than a message for its log.
    pub fn is_for_history(&self, id: NodeId, line: &str) -> bool {
        if self.is_adapter(id) {
            return line.trim_start().starts_with('{');
        }
        match self.cluster.model {
            Some(_) => !line.starts_with(SDK_GREETING),
            None => is_invocation(line),
        }
    }

    /// Tells the check of each node where operations hang.
    pub fn review_waits(&mut self, now_us: u64) {
        for ClientState { open, contacts, .. } in self.guests.iter().map(|it| &it.client) {
            for (invoked, is_write) in open {
                for node in contacts.awaited(*invoked) {
                    self.nodes.note_wait(node, *is_write, now_us);
                }
            }
        }
    }

    pub fn restart_outage(&mut self) {
        self.majority.iter_mut().for_each(MajorityWrites::restart);
    }

    /// The best guess among the nodes that run.
    pub fn guess_leader(&self) -> Option<NodeId> {
        let nodes = (1..=self.cluster.servers.into()).map(NodeId);
        // Where followers pass writes on, an acknowledgement says nothing about the leader.
        let hub = (self.traffic.hub())
            .filter(|id| self.nodes.share_writes() && !self.cluster.is_helper(*id));
        let mut guesses = self
            .probed_leader
            .into_iter()
            .chain(hub)
            .chain(self.last_writer)
            .chain(nodes);
        guesses.find(|id| self.guests[id.0 as usize - 1].started_us.is_some())
    }
}

impl ProgramRun {
    pub(super) fn take_client_line(&mut self, id: NodeId, line: &str) {
        if self.is_adapter(id) {
            return self.take_answer(id, line);
        }
        let role = self.guest(id).role;
        if self.cluster.model.is_none() {
            let why = format!(
                "{role} has printed an operation, but the file has no `model` to check it against: {line}"
            );
            return self.refuse_setup(excerpt(&why, 4 * SHOWN_CHARS), &[]);
        }
        let is_final = role == GuestRole::Final;
        self.add_to_history(
            id,
            line,
            Origin {
                is_final,
                node: None,
            },
        );
    }

    /// A node has stopped or started.
    pub(super) fn note_restart(&mut self) {
        if let Some(adapters) = &mut self.adapters {
            adapters.note_restart();
        }
    }

    pub(super) fn add_to_history(&mut self, id: NodeId, text: &str, origin: Origin) {
        self.world.recorder.add_to_digest(&text);
        let role = self.guest(id).role;
        // An earlier process may have left an operation open.
        let name = match self.guest(id).starts {
            starts @ 2.. if role == GuestRole::Final => format!("{role}{starts}"),
            _ => role.to_string(),
        };
        let entry = match self.history.add(&name, origin.is_final, text) {
            Ok(entry) => entry,
            Err(wrong) => {
                let why = format!("{role} has printed a bad history ({wrong}): {text}");
                self.is_trustworthy = false;
                return self.refuse_setup(excerpt(&why, 4 * SHOWN_CHARS), &[id]);
            }
        };
        let line = self.history.lines;
        let involved = self.guest(id).client.contacts.since(entry.invoked);
        let verb = match entry.done {
            None => "invoke",
            Some(Done::Ok) => "ok",
            Some(Done::Fail) => "fail",
            Some(Done::Info) => "info",
        };
        let contact = (self.guest(id).client.contacts).follow(entry.invoked, entry.done);
        if entry.done == Some(Done::Ok) {
            let now_us = self.world.now_us;
            (self.answerers).extend(involved.answerer.map(|node| (entry.invoked, node)));
            for machine in involved.answerer.into_iter().chain([id]) {
                (self.guest(machine).client.last_success).note(entry.is_write, now_us);
            }
        }
        let kind = LineKind::History {
            line,
            invoked: entry.invoked,
            done: entry.done,
            actors: Box::new(Actors {
                process: excerpt(&entry.process, PROCESS_CHARS_MAX),
                told: origin.node,
                contact,
            }),
        };
        self.trace_program(id, kind, verb, || excerpt(&entry.description, SHOWN_CHARS));
        let healed_line = self.healed_line;
        let is_after_faults = healed_line.is_some_and(|healed| entry.invoked > healed);
        if is_after_faults {
            self.service.follow(id, &entry);
            let open = &mut self.guest(id).client.open;
            match entry.done {
                None => open.insert(entry.invoked, entry.is_write),
                Some(_) => open.remove(&entry.invoked),
            };
        }
        let after_faults_us = is_after_faults.then_some(self.world.now_us);
        (self.nodes).follow(&entry, &involved, after_faults_us);
        let old_key = (entry.key.as_ref()).filter(|key| self.old_keys.contains(*key));
        if let (Some(key), Some(done)) = (old_key, entry.done)
            && is_after_faults
            && !entry.is_write
        {
            (self.nodes).follow_old_read(key, done, &involved, self.world.now_us);
        }
        self.follow_for_majority(&entry, &involved);
        self.follow_fetches(id, &entry, is_after_faults);
        if entry.done != Some(Done::Ok) {
            return;
        }
        self.world.recorder.count_client_operation();
        self.follow_keys(&entry, text, is_after_faults);
        if entry.is_write {
            // An invocation that is printed late would make a correct system look wrong.
            if origin.node.is_none() && self.guest(id).client.heard_at_line < entry.invoked {
                let why = format!(
                    "{role} reports a successful write, but has received nothing since its invocation; \
                     a client must print and flush the invocation before it sends the request"
                );
                self.is_trustworthy = false;
                return self.refuse_setup(why, &[id]);
            }
            // An adapter's library may acknowledge a write without an answer from the node.
            let writer = involved.answerer.or(involved.asked.last().copied());
            self.last_writer = writer;
            self.early_writes += u64::from(healed_line.is_none());
            self.review_ack(entry.invoked);
            self.world
                .reach_milestone(writer, |it| it == Milestone::Commits);
        }
        self.readiness.has_served |= entry.is_write || origin.node.is_none();
        self.begin_faults_if_ready();
    }

    /// One read that gets data is enough: a library may fetch many keys at once, or watch them.
    fn follow_fetches(&mut self, id: NodeId, entry: &LiveEntry, is_after_faults: bool) {
        let is_transaction = matches!(self.history.operations, Operations::Transactions(..));
        let is_read = !entry.is_write || entry.is_conditional || is_transaction;
        let client = &mut self.guest(id).client;
        let has_new_data = entry.done.is_some() && std::mem::take(&mut client.has_new_data);
        if entry.done == Some(Done::Ok) && is_after_faults && is_read {
            client.has_fetched = client.has_fetched.max(Some(has_new_data));
        }
    }

    /// Notes which written keys were read again. `entry` has succeeded, and `text` is its line.
    fn follow_keys(&mut self, entry: &LiveEntry, text: &str, is_after_faults: bool) {
        // In the other models, no write replaces another.
        if matches!(self.cluster.model, Some(DataModel::Linear(_))) {
            let is_append = entry.is_write
                && serde_json::from_str::<Value>(text).is_ok_and(|line| line["f"] == "append");
            self.survivors.follow(entry, is_append);
        }
        let (written, read): (Vec<_>, Vec<_>) =
            if let Operations::Transactions(history, level) = &self.history.operations {
                (
                    history.appended_keys_at(entry.invoked).collect(),
                    history.checked_keys_at(entry.invoked, *level).collect(),
                )
            } else {
                let key_if = |is_so| Vec::from_iter(entry.key.as_deref().filter(|_| is_so));
                (
                    key_if(entry.is_write),
                    key_if(!entry.is_write || entry.is_conditional),
                )
            };
        if self.healed_line.is_none() {
            for key in written {
                self.old_keys.insert(key.to_owned());
                self.unread_keys.insert(key.to_owned());
            }
        } else if is_after_faults {
            for key in read {
                self.unread_keys.remove(key);
            }
        }
    }

    fn follow_for_majority(&mut self, entry: &LiveEntry, involved: &Involved) {
        if let Some(majority) = &mut self.majority {
            match entry.done {
                Some(Done::Ok) if entry.is_write => self.note_successful_write(),
                // A healthy cluster may fail a conditional operation.
                Some(Done::Fail) if entry.is_conditional => {}
                Some(Done::Fail | Done::Info) => {
                    majority.note_failure(entry.invoked, &involved.asked);
                }
                Some(Done::Ok) | None => {}
            }
        }
    }

    /// A line that names no node, with or without a port, says that the probe knows of no leader.
    pub(super) fn name_leader(&mut self, probe: NodeId, line: &str) {
        let host = line.trim().split(':').next().unwrap_or_default();
        let is_named = |id: &NodeId| {
            let address = self.guests[id.0 as usize - 1].role.address();
            self.cluster.host_of(*id).is_named(host) || address.to_string() == host
        };
        let Some(leader) = self.world.ids().into_iter().find(is_named) else {
            return self.trace_program(probe, LineKind::Log, "log", || excerpt(line, SHOWN_CHARS));
        };
        self.probed_leader = Some(leader);
        if !self.world.machine(leader).status.leader && !self.world.machine(leader).is_down() {
            for machine in &mut self.world.machines {
                machine.status.leader = machine.id == leader;
            }
            self.trace_program(leader, LineKind::Log, "leads", || {
                "according to the probe".to_owned()
            });
            self.world
                .reach_milestone(Some(leader), |it| it == Milestone::Leads);
        }
    }
}
