//! Decides where the logs begin that a violation or a refusal quotes.

use afterimage_host::NodeId;
use afterimage_sim::verdict::RuleId;

use super::guests::Guests;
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

/// The ends of the logs of these machines.
pub(super) fn quote(guests: &Guests, machines: &[NodeId]) -> Vec<String> {
    let quote = |id: &NodeId| guests[*id].log.quote(guests[*id].role, machines.len());
    machines.iter().flat_map(quote).collect()
}

/// What the explanation of a violation quotes from the logs of these machines. The violation is about
/// the first of them, which may be an adapter.
pub(super) fn quote_for_violation(
    guests: &Guests,
    rule: RuleId,
    machines: &[NodeId],
    is_adapter: impl Fn(NodeId) -> bool,
) -> (Vec<String>, Option<LogFocus>) {
    let subject = machines.first().copied();
    let unserved = subject.filter(|_| matches!(rule, RuleId::ServesAgain | RuleId::MajorityWrites));
    if let Some((time_us, what)) = unserved.and_then(|id| last_success(guests, id, is_adapter(id)))
    {
        let mut quoted = vec![format!("The logs since {what}, at {}:", millis(time_us))];
        for id in machines {
            let guest = &guests[*id];
            quoted.extend(guest.log.quote_since(guest.role, machines.len(), time_us));
        }
        return (quoted, Some(LogFocus::LastSuccess { time_us }));
    }
    let focus = subject.and_then(|id| {
        Some(LogFocus::Reason {
            role: guests[id].role,
            time_us: guests[id].log.reason_us()?,
        })
    });
    (quote(guests, machines), focus)
}

/// The time and a description. A lack of service is detected only a `recovery_limit` later.
fn last_success(guests: &Guests, id: NodeId, is_adapter: bool) -> Option<(u64, String)> {
    // The adapters are served together, and `[final]` runs only at the end.
    let guest = &guests[id];
    let stands_alone = !is_adapter && guest.role != GuestRole::Final;
    if let Some((time_us, kind)) = guest.client.last_success.earlier().filter(|_| stands_alone) {
        let relation = if guest.role.is_node() { "at" } else { "of" };
        let what = format!("the last successful {kind} {relation} {}", guest.role);
        return Some((time_us, what));
    }
    let all = || guests.iter().map(|guest| guest.client.last_success);
    let of_all = LastSuccess {
        read_us: all().filter_map(|last| last.read_us).max(),
        write_us: all().filter_map(|last| last.write_us).max(),
    };
    let (time_us, kind) = of_all.earlier()?;
    Some((time_us, format!("the last successful {kind}")))
}
