//! A member may refuse a command only before it has appended it. After that, another leader may commit
//! the entry even if this member's own copy is replaced (Raft thesis, figure 3.7).

use std::collections::BTreeSet;

use afterimage_engine::Event;
use afterimage_engine::node::{Reply, Request, RequestKind};
use afterimage_sim::verdict::RuleId::RefusalEvidence;

use super::Judged;

/// By client and sequence number.
#[derive(Default, Clone)]
pub(super) struct Commands {
    /// The one that it has just taken, and neither appended nor answered.
    latest: Option<(u64, u64)>,
    appended: BTreeSet<(u64, u64)>,
}

impl Commands {
    pub fn takes(&mut self, request: &Request) {
        let is_command = request.kind == RequestKind::Command;
        self.latest = is_command.then_some((request.client, request.sequence));
    }

    pub fn event(&mut self, event: &Event) {
        if let Event::Appended { .. } = event {
            self.appended.extend(self.latest.take());
        }
    }

    pub fn replies(&mut self, id: (u64, u64), reply: &Reply) -> Judged {
        let is_at_once = self.latest.take_if(|latest| *latest == id).is_some();
        if !is_at_once && self.appended.remove(&id) && matches!(reply, Reply::NotLeader { .. }) {
            let (client, sequence) = id;
            let does = format!("refuses the put c{client}#{sequence}, which it has appended");
            return Err((RefusalEvidence, does));
        }
        Ok(())
    }
}
