//! Checks availability while the faults last: a healthy majority keeps serving, whatever
//! the other members suffer. `docs/internals/availability.md` states the rule for users.
//!
//! - `health`: who is up, able to write and linked, and since when.
//! - `calls`: with a healthy majority, each call completes.
//! - `catch_up`: a healthy member reaches its leader under load, without wasting the link.
//! - `changes`: a change of the members neither destroys the majority nor is refused forever.
//!
//! Besides the records, it is given [`Condition`]s: what the faults do at the moment. A deadline
//! counts only the time in which a member has no necessary work: see `Health::idle_us`.

mod calls;
mod catch_up;
mod changes;
mod health;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use afterimage_disk::health::Ailment;
use afterimage_host::{Event, Index, NodeId};

use self::calls::Calls;
use self::catch_up::CatchUp;
use self::changes::Changes;
use self::health::Health;
use super::{Checked, Checker, ClusterModel, Observation};
use crate::model::member::{Claim, Sent};
use crate::model::trace::{Record, TraceEvent};
use crate::model::{Finding, RuleId};

pub(crate) use self::calls::Overdue;

/// The default deadline, in election timeouts.
pub const DEADLINE_TIMEOUTS: u64 = 20;
/// The watermark of the longest time for which calls were checked while a voter was unhealthy.
pub(crate) const CHECKED: &str = "ms-served-despite-a-fault";
/// A sender that probes for the link's speed can't keep it busy all the time, and may take this
/// many times as long.
const PROBING_MARGIN: u64 = 3;

/// The sender and the receiver.
pub(crate) type Link = (NodeId, NodeId);

/// What helps or hinders the members at the moment.
#[derive(Debug)]
pub enum Condition {
    /// The faults in force. Members that are down are known from the records.
    Faults {
        sick: BTreeMap<NodeId, Ailment>,
        broken: BTreeSet<Link>,
    },
    /// The member waits this long for its disk, its state machine, or a message that got lost or
    /// was held back.
    Waits { node: NodeId, us: u64 },
    /// A random fault holds up the member's read of entries for its followers.
    ReadStalls { node: NodeId, us: u64 },
    /// The leader says that the learner has not caught up.
    PromotionRefused { leader: NodeId, learner: NodeId },
    /// An election timeout has passed, and the deadlines are checked.
    Timeout,
}

/// What the cluster has to work with.
#[derive(Debug, Clone)]
pub struct Resources {
    /// The shortest election timeout.
    pub timeout_us: u64,
    pub deadline_us: u64,
    /// The longest round trip between two members that are close enough to keep a leader.
    pub round_trips_us: BTreeMap<Link, u64>,
    /// In bytes per millisecond; 0: no limit.
    pub bandwidth: u64,
    /// The most bytes of entries, and of a snapshot, that the settings allow in flight to a member.
    pub pipeline_bytes: u64,
    pub piece_bytes: u64,
    /// Like `piece_bytes`, but within the plan's limit of that name.
    pub limited_piece_bytes: u64,
    /// The size of the largest entry or chunk.
    pub largest_bytes: u64,
    /// The mean size of an entry in a message.
    pub entry_bytes: u64,
    /// The longest time for which a message is held back.
    pub late_us: u64,
    /// Every message arrives, once and in order, unless its link is cut or overloaded.
    pub is_reliable: bool,
    /// No call is answered unless a member reports that it leads.
    pub needs_leader: bool,
    /// The records of logs and messages show how a member catches up with its leader, so that is checked.
    pub shows_catch_up: bool,
}

impl Resources {
    fn round_trip_us(&self, link: Link) -> u64 {
        self.round_trips_us.get(&link).copied().unwrap_or(0)
    }

    /// The time that these bytes need on a link, by its bandwidth and by its round trip.
    fn transfer_us(&self, link: Link, bytes: u64, inflight_bytes: u64) -> u64 {
        (bytes * 1000).checked_div(self.bandwidth).unwrap_or(0)
            + bytes * self.round_trip_us(link) / inflight_bytes
    }

    /// How long the receiver of a message may wait for the `bytes` of it that it needs.
    fn allowed_us(&self, sent: &Sent, bytes: u64) -> u64 {
        let link = (sent.from, sent.to);
        let us = |inflight_bytes| self.transfer_us(link, bytes, inflight_bytes);
        let Claim::Leads(_, None) = sent.claim else {
            return PROBING_MARGIN * us(self.pipeline_bytes);
        };
        // A small limit costs at most one round trip for each piece. A sender at that limit has
        // nothing left to probe for, so this time replaces the margin if it is longer.
        let unlimited_us = us(self.piece_bytes);
        let limited_us = us(self.limited_piece_bytes).min(unlimited_us + self.round_trip_us(link));
        limited_us.max(PROBING_MARGIN * unlimited_us)
    }
}

/// When each index was first committed, for the last few election timeouts.
#[derive(Clone, Default)]
struct Commits(VecDeque<(u64, Index)>);

impl Commits {
    fn add(&mut self, time_us: u64, index: Index) {
        if self.0.back().is_none_or(|(_, last)| *last < index) {
            self.0.push_back((time_us, index));
        }
    }

    fn at(&self, time_us: u64) -> Index {
        let after = self.0.partition_point(|(at_us, _)| *at_us <= time_us);
        after.checked_sub(1).map_or(Index(0), |at| self.0[at].1)
    }

    fn forget_before(&mut self, time_us: u64) {
        while self.0.get(1).is_some_and(|(at_us, _)| *at_us <= time_us) {
            self.0.pop_front();
        }
    }
}

/// What the parts of the checker look at.
struct Scene<'a> {
    now_us: u64,
    model: &'a ClusterModel,
    health: &'a Health,
    commits: &'a Commits,
    resources: &'a Resources,
}

impl Scene<'_> {
    /// The member that leads in the highest term.
    fn leader(&self) -> Option<NodeId> {
        let nodes = self.model.nodes.iter();
        let up = nodes.filter(|(_, node)| node.state == super::NodeState::Up);
        let leaders = up.filter_map(|(id, node)| Some((node.leader_term?, *id)));
        leaders.max().map(|(_, id)| id)
    }

    /// Whether all that was committed `us` ago is durable on this member.
    fn lags_less_than(&self, id: NodeId, us: u64) -> bool {
        let durable = self.model.node(id).store.durable_index();
        durable >= self.commits.at(self.now_us.saturating_sub(us))
    }
}

#[cold]
fn unavailable(rule: RuleId, node: Option<NodeId>, detail: String) -> Box<Finding> {
    let mut violation = Finding::new(rule, detail);
    violation.about.node = node;
    Box::new(violation)
}

#[derive(Clone)]
pub(crate) struct Availability {
    resources: Resources,
    health: Health,
    commits: Commits,
    calls: Calls,
    catch_up: CatchUp,
    changes: Changes,
}

/// Borrows only the fields that the parts do not change.
macro_rules! scene {
    ($this:ident, $now_us:expr, $model:expr) => {
        &Scene {
            now_us: $now_us,
            model: $model,
            health: &$this.health,
            commits: &$this.commits,
            resources: &$this.resources,
        }
    };
}

impl Checker for Availability {
    #[inline(always)]
    fn observe(&mut self, seen: Observation, model: &ClusterModel) -> Checked {
        match seen {
            Observation::Record(record) => self.check_record(record, model),
            Observation::Condition(now_us, what) => self.condition(now_us, what, model),
            _ => Ok(()),
        }
    }
}

impl Availability {
    pub fn new(resources: Resources) -> Self {
        Availability {
            health: Health::new(&resources),
            commits: Commits::default(),
            calls: Calls::default(),
            catch_up: CatchUp::default(),
            changes: Changes::default(),
            resources,
        }
    }

    /// `model` is the state before the record.
    #[inline]
    fn check_record(&mut self, record: &Record, model: &ClusterModel) -> Checked {
        let now_us = record.time_us;
        match (&record.event, record.node) {
            (TraceEvent::Sent(sent), _) => {
                if let Some(new_bytes) = self.catch_up.sent(sent) {
                    let us = self.resources.allowed_us(sent, new_bytes);
                    self.health.waits(sent.to, now_us, us);
                }
            }
            (
                &TraceEvent::Delivered {
                    from,
                    kind: "pre-vote",
                    ..
                },
                Some(to),
            ) => {
                self.catch_up.campaigns((from, to), now_us);
            }
            (
                &TraceEvent::Invoke {
                    client, sequence, ..
                },
                _,
            ) => {
                self.calls.invoked(client, sequence, now_us);
            }
            (&TraceEvent::Reply { client, .. }, _) => self.calls.answered(client),
            (&TraceEvent::Engine(Event::Committed { index, .. }), _) => {
                self.commits.add(now_us, index);
            }
            (TraceEvent::Engine(Event::MembershipChanged { membership, .. }), Some(id)) => {
                self.changes.membership_changed();
                self.catch_up.changes_members(id, membership, model);
                return changes::check_proposal(scene!(self, now_us, model), id, membership);
            }
            (event, Some(id)) => self.health.record(id, event, now_us),
            _ => {}
        }
        Ok(())
    }

    fn condition(&mut self, now_us: u64, what: &Condition, model: &ClusterModel) -> Checked {
        match *what {
            Condition::Faults {
                ref sick,
                ref broken,
            } => {
                self.health.set_faults(now_us, sick.clone(), broken.clone());
            }
            Condition::Waits { node, us } => self.health.waits(node, now_us, us),
            Condition::ReadStalls { node, us } => self.catch_up.read_stalls(node, us),
            Condition::PromotionRefused { leader, learner } => {
                let scene = scene!(self, now_us, model);
                return self.changes.promotion_refused(scene, leader, learner);
            }
            Condition::Timeout => {
                let kept_us = 3 * self.resources.timeout_us;
                self.commits.forget_before(now_us.saturating_sub(kept_us));
                let scene = scene!(self, now_us, model);
                self.calls.check(scene)?;
                return self.catch_up.check(scene);
            }
        }
        Ok(())
    }

    /// As of the last [`Condition::Timeout`].
    pub fn overdue(&self) -> Option<&Overdue> {
        self.calls.overdue.as_ref()
    }

    /// The value of the watermark [`CHECKED`].
    pub fn checked_ms(&self) -> u64 {
        self.calls.checked_us / 1000
    }
}

/// Such as `n1, n2 and n4`.
fn names(ids: &[NodeId]) -> String {
    let names: Vec<String> = ids.iter().map(|id| format!("n{id}")).collect();
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}
