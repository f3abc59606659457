//! Keeps the clients' history, and passes each of its entries on to the checks of the service.

use std::collections::BTreeSet;

use afterimage_history::{
    DataModel, Done, Isolation, LiveEntry, LiveHistory, Model, Operations, is_invocation,
};
use afterimage_host::NodeId;
use serde_json::Value;

use super::guests::Guests;
use crate::check::contacts::Involved;
use crate::check::nodes::NodeService;
use crate::check::service::{Service, Unserved};
use crate::check::survivors::Survivors;
use crate::check::wrong_read::Answerers;
use crate::file::ClusterFile;
use crate::model::{Actors, GapKind, GuestRole, LineKind, RunGaps, excerpt};

const PROCESS_CHARS_MAX: usize = 24;
/// Antithesis's SDK for Python prints this when it is imported.
const SDK_GREETING: &str = "Assertion output will be sent to: ";

/// What the simulator knows about a line of the history.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub is_final: bool,
    /// The node that an adapter was told to ask.
    pub node: Option<GuestRole>,
}

/// A line that the history has taken.
pub(super) struct AddedEntry {
    pub entry: LiveEntry,
    pub involved: Involved,
    /// For the trace.
    pub kind: LineKind,
    /// It ends a successful write, but the client has received nothing since it printed the invocation.
    /// An invocation that is printed late would make a correct system look wrong.
    pub is_invoked_late: bool,
}

impl AddedEntry {
    pub fn verb(&self) -> &'static str {
        match self.entry.done {
            None => "invoke",
            Some(Done::Ok) => "ok",
            Some(Done::Fail) => "fail",
            Some(Done::Info) => "info",
        }
    }

    /// An adapter's library may acknowledge a write without an answer from the node.
    pub fn writer(&self) -> Option<NodeId> {
        let Involved {
            answerer, asked, ..
        } = &self.involved;
        answerer.or(asked.last().copied())
    }
}

pub(super) struct Workload {
    model: Option<DataModel>,
    /// It stays empty without a model.
    pub history: LiveHistory,
    pub answerers: Answerers,
    pub nodes: NodeService,
    service: Service,
    survivors: Survivors,
    /// The length of the history when the faults ended.
    healed_line: Option<usize>,
    /// The keys with an acknowledged write from before that.
    old_keys: BTreeSet<String>,
    /// Those of them that no client has read since.
    unread_keys: BTreeSet<String>,
    /// The successful writes before the faults ended.
    pub early_writes: u64,
}

impl Workload {
    pub fn new(cluster: &ClusterFile, first_adapter: Option<NodeId>) -> Self {
        let model = cluster.model;
        let nodes = cluster.machines.iter().filter(|role| role.is_node());
        let exempt = nodes.map(|role| model.is_none() || cluster.exempt_nodes.contains(role));
        let roles = (1..).map(NodeId).zip(cluster.machines.iter().copied());
        Workload {
            model,
            history: LiveHistory::new(model.unwrap_or(DataModel::Linear(Model::Register))),
            answerers: Answerers::new(),
            nodes: NodeService::new((1..).map(NodeId).zip(exempt)),
            service: match first_adapter {
                Some(first) => Service::of_adapters(first),
                None => Service::new(roles.filter(|_| model.is_some())),
            },
            survivors: Survivors::default(),
            healed_line: None,
            old_keys: BTreeSet::new(),
            unread_keys: BTreeSet::new(),
            early_writes: 0,
        }
    }

    /// Whether this line of a client that is no adapter is more than a message for its log.
    pub fn is_for_history(&self, line: &str) -> bool {
        match self.model {
            Some(_) => !line.starts_with(SDK_GREETING),
            None => is_invocation(line),
        }
    }

    /// A node has stopped.
    pub fn note_stop(&mut self) {
        self.survivors.note_stop(self.history.lines);
    }

    pub fn end_faults(&mut self) {
        self.healed_line = Some(self.history.lines);
    }

    /// Whether the faults have ended, and the key has an acknowledged write from before that.
    pub fn is_old_key(&self, key: &str) -> bool {
        self.healed_line.is_some() && self.old_keys.contains(key)
    }

    pub fn has_unread_keys(&self) -> bool {
        !self.unread_keys.is_empty()
    }

    /// Without a model, nothing needs to be read.
    pub fn has_read(&self, client: NodeId) -> bool {
        self.model.is_none() || self.service.has_read(client)
    }

    /// A client or a node that still lacks service since the faults ended at `healed_us`.
    pub fn review_service(
        &mut self,
        guests: &Guests,
        now_us: u64,
        healed_us: u64,
        limit_us: u64,
    ) -> Option<Unserved> {
        for guest in guests.iter() {
            guest.client.note_waits(&mut self.nodes, now_us);
        }
        (self.service.unserved()).or_else(|| self.nodes.unserved(now_us, healed_us, limit_us))
    }

    /// The machine `id` has printed `text`. The error says why that is no line of a history.
    pub fn add(
        &mut self,
        guests: &mut Guests,
        id: NodeId,
        text: &str,
        origin: Origin,
        now_us: u64,
    ) -> Result<AddedEntry, String> {
        let role = guests[id].role;
        // An earlier process may have left an operation open.
        let name = match guests[id].starts {
            starts @ 2.. if role == GuestRole::Final => format!("{role}{starts}"),
            _ => role.to_string(),
        };
        let entry = (self.history.add(&name, origin.is_final, text))
            .map_err(|wrong| format!("{role} has printed a bad history ({wrong}): {text}"))?;
        let has_succeeded = entry.done == Some(Done::Ok);
        let is_after_faults = (self.healed_line).is_some_and(|healed| entry.invoked > healed);
        let is_transaction = matches!(self.history.operations, Operations::Transactions(..));
        let is_read = !entry.is_write || entry.is_conditional || is_transaction;

        let client = &mut guests[id].client;
        let involved = client.contacts.since(entry.invoked);
        let contact = client.contacts.follow(entry.invoked, entry.done);
        if is_after_faults {
            client.follow_open(&entry);
        }
        client.follow_fetches(entry.done, is_read && is_after_faults);
        let is_unheard = origin.node.is_none() && client.heard_at_line < entry.invoked;

        self.follow_service(id, &entry, &involved, is_after_faults.then_some(now_us));
        if has_succeeded {
            (self.answerers).extend(involved.answerer.map(|node| (entry.invoked, node)));
            for machine in involved.answerer.into_iter().chain([id]) {
                (guests[machine].client.last_success).note(entry.is_write, now_us);
            }
            self.follow_keys(&entry, text, is_after_faults);
        }
        let has_written = has_succeeded && entry.is_write;
        self.early_writes += u64::from(has_written && !is_unheard && self.healed_line.is_none());
        let kind = LineKind::History {
            line: self.history.lines,
            invoked: entry.invoked,
            done: entry.done,
            actors: Box::new(Actors {
                process: excerpt(&entry.process, PROCESS_CHARS_MAX),
                told: origin.node,
                contact,
            }),
        };
        Ok(AddedEntry {
            entry,
            involved,
            kind,
            is_invoked_late: has_written && is_unheard,
        })
    }

    /// `after_faults_us` is the present time, if the operation began after the faults.
    fn follow_service(
        &mut self,
        client: NodeId,
        entry: &LiveEntry,
        involved: &Involved,
        after_faults_us: Option<u64>,
    ) {
        if after_faults_us.is_some() {
            self.service.follow(client, entry);
        }
        self.nodes.follow(entry, involved, after_faults_us);
        let old_key = (entry.key.as_ref()).filter(|key| self.old_keys.contains(*key));
        if let (Some(key), Some(done), Some(now_us)) = (old_key, entry.done, after_faults_us)
            && !entry.is_write
        {
            self.nodes.follow_old_read(key, done, involved, now_us);
        }
    }

    /// Notes which written keys were read again. `entry` has succeeded, and `text` is its line.
    fn follow_keys(&mut self, entry: &LiveEntry, text: &str, is_after_faults: bool) {
        // In the other models, no write replaces another.
        if matches!(self.model, Some(DataModel::Linear(_))) {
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

    /// The gaps in what the clients have read after the faults.
    pub fn add_gaps(&self, guests: &Guests, gaps: &mut RunGaps) {
        if !self.old_keys.is_empty() {
            let kind = match self.model {
                Some(DataModel::ListAppend(level)) if level < Isolation::StrictSerializable => {
                    GapKind::NoFinalRead
                }
                _ => GapKind::UnreadKeys,
            };
            gaps.decide(self.has_unread_keys(), kind);
        }
        let fetches = guests.iter().filter_map(|guest| guest.client.has_fetched);
        if let Some(has_fetched) = fetches.max() {
            gaps.decide(!has_fetched, GapKind::CachedReads);
        }
        self.survivors.add_gaps(gaps);
        if let Operations::Collection(history) = &self.history.operations {
            gaps.decide(history.has_unseen_elements(), GapKind::UnknownDequeues);
        }
    }
}
