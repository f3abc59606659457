//! Milestones: the events at a cluster member that an `await` step of a plan can wait for, and
//! their text form. Also the kinds of messages, which steps can wait for or drop.

use afterimage_host::{Event, Role};

use super::words::{Word, one_of};
use crate::model::member::interned;
use crate::model::trace::TraceEvent;

/// An event at a member that a step can wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Milestone {
    /// It is the leader, or becomes it.
    Leads,
    /// It is up, or comes up.
    Up,
    /// Its store refuses to open.
    Refuses,
    /// It loses power, is killed, or ends by itself.
    Dies,
    /// Entries are handed to its store.
    Appends,
    /// Its store reports entries as durable.
    Durable,
    Truncates,
    Commits,
    Votes,
    /// It has saved a snapshot of its own. `Installs` is the same for a leader's snapshot.
    Saves,
    Installs,
    Purges,
    /// A write to its log has to wait, because the disk is full.
    Stalls,
    Sends(MessageKind),
    Receives(MessageKind),
}

impl Milestone {
    /// Whether this event at the member is the milestone.
    pub fn matches(self, event: &TraceEvent) -> bool {
        self.matches_in(Naming::Messages, event)
    }

    pub(crate) fn matches_in(self, naming: Naming, event: &TraceEvent) -> bool {
        match (self, event) {
            (Milestone::Up, TraceEvent::Up(_))
            | (Milestone::Leads, TraceEvent::Leads { .. })
            | (Milestone::Refuses, TraceEvent::OpenFailed { .. })
            | (
                Milestone::Dies,
                TraceEvent::PowerCut(_) | TraceEvent::Killed | TraceEvent::Died { .. },
            ) => true,
            (Milestone::Sends(kind), TraceEvent::Sent(sent)) => {
                kind.covers(naming, sent.message.kind())
            }
            (Milestone::Receives(kind), TraceEvent::Delivered { kind: seen, .. }) => {
                kind.covers(naming, seen)
            }
            (milestone, TraceEvent::Engine(event)) => milestone.matches_engine(event),
            _ => false,
        }
    }

    fn matches_engine(self, event: &Event) -> bool {
        match event {
            Event::RoleChanged { role, .. } => self == Milestone::Leads && *role == Role::Leader,
            Event::Appended { .. } => self == Milestone::Appends,
            Event::Durable { .. } => self == Milestone::Durable,
            Event::Truncated { .. } => self == Milestone::Truncates,
            Event::Committed { .. } => self == Milestone::Commits,
            Event::Voted { .. } => self == Milestone::Votes,
            Event::SnapshotSaved { .. } => self == Milestone::Saves,
            Event::SnapshotInstalled { .. } => self == Milestone::Installs,
            Event::Purged { .. } => self == Milestone::Purges,
            Event::Stalled => self == Milestone::Stalls,
            _ => false,
        }
    }
}

const NAME_BYTES_MAX: usize = 64;

/// A kind of message, by its name in traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessageKind(&'static str);

/// What a step does with the messages of its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handling {
    Lose,
    /// They arrive when the step ends.
    Hold,
    /// They arrive as usual, and a copy of each when the step ends.
    HoldCopies,
}

impl Handling {
    pub(crate) fn holds(self) -> bool {
        self != Handling::Lose
    }
}

/// How the kinds of a run are named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Naming {
    /// The protocol chooses the names of its messages.
    Messages,
    /// A real program's packet keeps its plain kind while its sender has unsynced writes.
    Packets,
}

impl MessageKind {
    pub const APPEND: MessageKind = MessageKind::new("append");
    pub const PRE_VOTE: MessageKind = MessageKind::new("pre-vote");
    /// No message: a `hold` of this kind keeps the engine's lent reads from returning to their node.
    pub const READ: MessageKind = MessageKind::new("read");
    /// The data between real programs. They can still connect while it is lost or held.
    pub const DATA: MessageKind = MessageKind::new("data");
    pub const ANY: MessageKind = MessageKind::new("*");

    pub const fn new(name: &'static str) -> Self {
        MessageKind(name)
    }

    /// `None` if a plan's text can't have this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::read(name).ok()
    }

    /// Whether a message with this name is of this kind.
    pub fn covers(self, naming: Naming, name: &str) -> bool {
        let includes = naming == Naming::Packets
            && matches!(
                (self.0, name),
                ("data", "data-unsynced") | ("reply", "reply-unsynced")
            );
        self.0 == Self::ANY.0 || self.0 == name || includes
    }

    pub fn name(self) -> &'static str {
        self.0
    }
}

impl Word for MessageKind {
    fn print(&self) -> String {
        self.0.to_owned()
    }
    fn read(text: &str) -> Result<Self, String> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        let is_valid =
            !text.is_empty() && text.len() <= NAME_BYTES_MAX && text.chars().all(is_name);
        if is_valid || text == Self::ANY.0 {
            Ok(MessageKind::new(interned(text)))
        } else {
            Err("the name of a message, as traces have it: append, say, or * for any".to_owned())
        }
    }
}

/// The milestones whose text is the name of their variant, in lower case.
const SIMPLE: [Milestone; 13] = [
    Milestone::Leads,
    Milestone::Up,
    Milestone::Refuses,
    Milestone::Dies,
    Milestone::Appends,
    Milestone::Durable,
    Milestone::Truncates,
    Milestone::Commits,
    Milestone::Votes,
    Milestone::Saves,
    Milestone::Installs,
    Milestone::Purges,
    Milestone::Stalls,
];

impl Word for Milestone {
    fn print(&self) -> String {
        match self {
            Milestone::Sends(kind) => format!("sends:{}", kind.name()),
            Milestone::Receives(kind) => format!("receives:{}", kind.name()),
            simple => format!("{simple:?}").to_lowercase(),
        }
    }
    fn read(text: &str) -> Result<Self, String> {
        if let Some(kind) = text.strip_prefix("sends:") {
            return MessageKind::read(kind).map(Milestone::Sends);
        }
        if let Some(kind) = text.strip_prefix("receives:") {
            return MessageKind::read(kind).map(Milestone::Receives);
        }
        one_of(&SIMPLE, text).map_err(|allowed| allowed + " sends:MESSAGE receives:MESSAGE")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protocols_message_is_known_by_its_whole_name() {
        let awaited = Milestone::Receives(MessageKind::new("data"));
        for (kind, matches) in [("data", true), ("data-unsynced", false)] {
            let (from, claim) = (
                afterimage_host::NodeId(1),
                crate::model::member::Claim::Nothing,
            );
            let event = TraceEvent::Delivered { from, kind, claim };
            assert_eq!(awaited.matches(&event), matches, "{kind}");
        }
    }

    #[test]
    fn each_milestone_can_be_read_back() {
        let kinds = ["append", "Vote", "vote-reply"].map(MessageKind::new);
        let (sends, receives) = (kinds.map(Milestone::Sends), kinds.map(Milestone::Receives));
        for milestone in SIMPLE.into_iter().chain(sends).chain(receives) {
            assert_eq!(Milestone::read(&milestone.print()), Ok(milestone));
        }
        assert!(Milestone::read("sends:").is_err() && Milestone::read("sleeps").is_err());
    }
}
