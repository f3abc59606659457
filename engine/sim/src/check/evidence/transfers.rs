//! A snapshot costs far more than entries. So a member that has just installed one gets no second
//! snapshot while its leader's log still continues the first.

use std::collections::BTreeMap;

use afterimage_engine::raft::{Body, Message};
use afterimage_engine::{Event, Index, NodeId, Phase};
use afterimage_sim::verdict::RuleId::SnapshotEvidence;

use super::Judged;

#[derive(Default, Clone)]
pub(super) struct Transfers {
    /// For each member, the snapshot that this leader has sent it last in the present term.
    sent: BTreeMap<NodeId, SentSnapshot>,
    /// The log has every entry from here on that came after the process's first snapshot.
    purged_below: Index,
    /// The cleaner reports a purge only when it has deleted the files.
    may_be_purging: bool,
}

#[derive(Clone, Copy)]
struct SentSnapshot {
    last: Index,
    is_installed: bool,
}

impl Transfers {
    pub fn event(&mut self, event: &Event) {
        match *event {
            Event::RoleChanged { .. } => self.sent.clear(),
            Event::Begin(Phase::Clean) => self.may_be_purging = true,
            Event::End(Phase::Clean) => self.may_be_purging = false,
            Event::Purged { first, .. } => self.purged_below = first,
            _ => {}
        }
    }

    /// The message is of the member's own term.
    pub fn takes(&mut self, message: &Message) {
        match message.body {
            Body::AppendAccepted { match_index } => {
                if let Some(sent) = self.sent.get_mut(&message.from) {
                    sent.is_installed |= match_index == sent.last;
                }
            }
            // The member may have lost its snapshot.
            Body::AppendRejected { .. } => {
                self.sent.remove(&message.from);
            }
            _ => {}
        }
    }

    pub fn sends(&mut self, message: &Message) -> Judged {
        let Body::Snapshot { meta, offset, .. } = &message.body else {
            return Ok(());
        };
        let to = message.to;
        let last = meta.last_index;
        match self.sent.get(&to) {
            Some(sent) if sent.last == last => {}
            Some(sent)
                if sent.is_installed
                    && self.purged_below <= sent.last.next()
                    && !self.may_be_purging =>
            {
                // The leader may have begun to read a first piece before it learned of the install.
                if *offset > 0 {
                    let does = format!(
                        "sends n{to} a snapshot up to {last}, although n{to} has installed the one \
                         up to {}, and the log has all later entries",
                        sent.last
                    );
                    return Err((SnapshotEvidence, does));
                }
            }
            _ => {
                let is_installed = false;
                self.sent.insert(to, SentSnapshot { last, is_installed });
            }
        }
        Ok(())
    }
}
