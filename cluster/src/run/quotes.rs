//! Decides where the logs begin that a violation or a refusal quotes.

use afterimage_engine::NodeId;
use afterimage_sim::__private::{Finding, RuleId};

use super::ProgramRun;
use crate::model::{GuestRole, LogFocus, millis};

/// When a client last had a success, or a node last gave one.
#[derive(Default, Clone, Copy)]
pub(super) struct LastSuccess {
    read_us: Option<u64>,
    write_us: Option<u64>,
}

impl LastSuccess {
    pub fn note(&mut self, is_write: bool, now_us: u64) {
        let kind = if is_write {
            &mut self.write_us
        } else {
            &mut self.read_us
        };
        *kind = Some(now_us);
    }

    /// Reads may go on long after the writes have stopped, or the other way round.
    fn earlier(self) -> Option<(u64, &'static str)> {
        let kinds = [(self.read_us, "read"), (self.write_us, "write")].into_iter();
        kinds.filter_map(|(us, kind)| Some((us?, kind))).min()
    }
}

impl ProgramRun {
    /// The latest record shows the violation, and its explanation quotes the logs of these machines.
    /// The violation is about the first of them.
    pub(super) fn violate_quoting(&mut self, violation: Finding, machines: &[NodeId]) {
        let subject = machines.first().copied();
        let unserved = subject
            .filter(|_| matches!(violation.rule, RuleId::ServesAgain | RuleId::MajorityWrites));
        let last_success = unserved.and_then(|id| self.last_success(id));
        let (quoted, focus) = if let Some((time_us, what)) = last_success {
            let mut quoted = vec![format!("The logs since {what}, at {}:", millis(time_us))];
            for id in machines {
                let guest = self.guest(*id);
                quoted.extend(guest.log.quote_since(guest.role, machines.len(), time_us));
            }
            (quoted, Some(LogFocus::LastSuccess { time_us }))
        } else {
            let focus = subject.and_then(|id| {
                let guest = self.guest(id);
                let (role, time_us) = (guest.role, guest.log.reason_us()?);
                Some(LogFocus::Reason { role, time_us })
            });
            (self.quote(machines), focus)
        };
        if self.world.recorder.has_walkthrough() {
            self.trace.quoted = quoted;
            self.trace.focus = focus;
        }
        self.world.recorder.overrule(violation);
    }

    /// The time and a description. A lack of service is detected only a `recovery_limit` later.
    fn last_success(&mut self, id: NodeId) -> Option<(u64, String)> {
        // The adapters are served together, and `[final]` runs only at the end.
        let guest = &self.guests[id.0 as usize - 1];
        let stands_alone = !self.is_adapter(id) && guest.role != GuestRole::Final;
        if let Some((time_us, kind)) = guest.client.last_success.earlier().filter(|_| stands_alone)
        {
            let relation = if guest.role.is_node() { "at" } else { "of" };
            let what = format!("the last successful {kind} {relation} {}", guest.role);
            return Some((time_us, what));
        }
        let all = || self.guests.iter().map(|it| it.client.last_success);
        let of_all = LastSuccess {
            read_us: all().filter_map(|it| it.read_us).max(),
            write_us: all().filter_map(|it| it.write_us).max(),
        };
        let (time_us, kind) = of_all.earlier()?;
        Some((time_us, format!("the last successful {kind}")))
    }
}
