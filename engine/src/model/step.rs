//! The steps of a cluster. In a step something happens, and then time passes for the members *in
//! reach*, until they have settled. The others stand still, and messages to them are lost. A step can
//! have one fault, at any of its events.

use std::fmt::Write;

use super::Group;
use super::damage::Damage;
use super::member::Input;
use super::table::{Key, Table};
use crate::ids::NodeId;

/// What a search may do only so often.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cost {
    Elections,
    Proposals,
    Reads,
    Changes,
    Handovers,
    Snapshots,
    Drops,
    Restarts,
    Backups,
    Damages,
    Consents,
    Cuts,
    Losses,
    Delays,
    Stalls,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Budget([u8; Cost::Stalls as usize + 1]);

impl Budget {
    pub const AMPLE: Budget = Budget([u8::MAX; _]);

    pub fn plus(mut self, limits: &[(Cost, u8)]) -> Self {
        for &(cost, limit) in limits {
            self.0[cost as usize] += limit;
        }
        self
    }

    pub fn allows(&self, cost: Option<Cost>) -> bool {
        cost.is_none_or(|cost| self.0[cost as usize] > 0)
    }

    pub fn includes(&self, other: &Budget) -> bool {
        self.0.iter().zip(other.0).all(|(own, other)| *own >= other)
    }

    pub fn spend(&mut self, cost: Option<Cost>) {
        if let Some(cost) = cost {
            self.0[cost as usize] -= 1;
        }
    }
}

/// One input of one member.
pub(super) type Event = (NodeId, Input);

/// What happens at the start of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    Nothing,
    /// The others in reach have not heard a leader either, and a leader among them steps down.
    Election(NodeId),
    /// Its stalled writes go on.
    Resume(NodeId),
    /// A request, a restart, or a message that was held.
    Input(Event),
}

impl Trigger {
    pub fn actor(self) -> Option<NodeId> {
        match self {
            Trigger::Nothing => None,
            Trigger::Election(id) | Trigger::Resume(id) => Some(id),
            Trigger::Input((id, _)) => Some(id),
        }
    }

    pub fn cost(self) -> Option<Cost> {
        Some(match self {
            Trigger::Election(_) => Cost::Elections,
            Trigger::Input((_, Input::Propose)) => Cost::Proposals,
            Trigger::Input((_, Input::Read { .. })) => Cost::Reads,
            Trigger::Input((_, Input::Add(_) | Input::Promote(_) | Input::Remove(_))) => {
                Cost::Changes
            }
            Trigger::Input((_, Input::HandOver(_))) => Cost::Handovers,
            Trigger::Input((_, Input::Snapshot)) => Cost::Snapshots,
            Trigger::Input((_, Input::DropUnwritten)) => Cost::Drops,
            Trigger::Input((_, Input::Restart)) => Cost::Restarts,
            Trigger::Input((_, Input::Damage(_))) => Cost::Damages,
            Trigger::Input((_, Input::AcceptLoss)) => Cost::Consents,
            _ => return None,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FaultKind {
    /// The step ends before this message, and all that are on their way are lost.
    Cut,
    /// Only this message is lost.
    Lose,
    /// It arrives in any later step, or never.
    Hold,
    /// It arrives now, and a copy is held.
    Duplicate,
    /// This write and those after it wait for a later step. A restart loses them.
    Stall,
    /// The directory is copied before this write.
    Backup,
}

impl FaultKind {
    pub const ALL: [Self; 6] = [
        Self::Cut,
        Self::Lose,
        Self::Hold,
        Self::Duplicate,
        Self::Stall,
        Self::Backup,
    ];

    pub fn cost(self) -> Cost {
        match self {
            FaultKind::Cut => Cost::Cuts,
            FaultKind::Lose => Cost::Losses,
            FaultKind::Hold | FaultKind::Duplicate => Cost::Delays,
            FaultKind::Stall => Cost::Stalls,
            FaultKind::Backup => Cost::Backups,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fault {
    pub kind: FaultKind,
    /// The number of `event` in its step.
    pub at: usize,
    pub event: Event,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Step {
    pub trigger: Trigger,
    pub reach: Group,
    pub fault: Option<Fault>,
}

impl Step {
    pub fn new(trigger: Trigger, reach: Group) -> Self {
        Step {
            trigger,
            reach,
            fault: None,
        }
    }

    /// Such as `1 campaigns [1 2], cut before append 1>2`.
    pub fn describe(&self, table: &Table) -> String {
        let mut text = match self.trigger {
            Trigger::Nothing => "time passes".to_owned(),
            Trigger::Election(id) => format!("{id} campaigns"),
            Trigger::Resume(id) => format!("{id} resumes writing"),
            Trigger::Input(event) => describe_event(event, table),
        };
        let reach = Vec::from_iter(self.reach.ids().map(|id| id.to_string()));
        write!(text, " [{}]", reach.join(" ")).unwrap();
        if let Some(Fault { kind, event, .. }) = self.fault {
            let verb = match kind {
                FaultKind::Cut => "cut before",
                FaultKind::Lose => "losing",
                FaultKind::Hold => "holding",
                FaultKind::Duplicate => "duplicating",
                FaultKind::Stall => "stall before",
                FaultKind::Backup => "backup before",
            };
            write!(text, ", {verb} {}", describe_event(event, table)).unwrap();
        }
        text
    }
}

fn describe_event((id, input): Event, table: &Table) -> String {
    let packet = |key: Key| {
        let envelope = &table.packets[key].envelope;
        format!("{} {}>{id}", envelope.name(), envelope.sender())
    };
    let what = match input {
        Input::Receive(key) => return packet(key),
        Input::Tick => "ticks",
        Input::Silence => "hears no leader",
        Input::Campaign => "campaigns",
        Input::Write => "writes",
        Input::Save => "saves `member`",
        Input::Propose => "proposes",
        Input::Read { .. } => "reads",
        Input::Add(other) => &format!("adds {other}"),
        Input::Promote(other) => &format!("promotes {other}"),
        Input::Remove(other) => &format!("removes {other}"),
        Input::HandOver(other) => &format!("hands over to {other}"),
        Input::Snapshot => "saves a snapshot",
        Input::DropUnwritten => "drops its unwritten entries",
        Input::Restart => "restarts",
        Input::AcceptLoss => "accepts the loss",
        Input::Rejoin => "is emptied and joins",
        Input::Damage(Damage::Wipe) => "is wiped",
        Input::Damage(Damage::Refound) => "is wiped and founds again",
        Input::Damage(Damage::Restore(_)) => "is restored and marked",
        Input::Damage(Damage::RollBack(_)) => "is rolled back",
        Input::Damage(Damage::LastWrite) => "loses its last write",
        Input::Damage(Damage::Entry(index)) => &format!("loses entry {index}"),
        Input::Damage(Damage::Tail(index)) => &format!("loses its log from {index} on"),
        Input::Damage(Damage::Snapshot) => "loses its snapshot",
        Input::Damage(Damage::Vote) => "loses its vote",
        Input::Damage(Damage::MemberFile) => "loses `member`",
    };
    format!("{id} {what}")
}
