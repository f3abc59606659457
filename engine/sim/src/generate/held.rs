//! An opening in which messages or a read outlive their term. A hold that ends after a drawn time
//! seldom lasts through an election, a truncation and a second election, and then ends just there.
//! These holds end on one of those events.

use afterimage_engine::NodeId;
use afterimage_sim::generate::dense_striker::{Begun, DenseStriker};
use afterimage_sim::generate::ratio;
use afterimage_sim::generate::strikes::{self, Striker};
use afterimage_sim::plan::{Action, Handling, MessageKind, Milestone, Plan, Side, Target};

/// The events after which a hold can end, in their order.
#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Deposed,
    Truncated,
    LeadsAgain,
    /// The member that has had no entries since the first term needs them now.
    Probed,
}

/// A leader gets a tail that nobody else has, is deposed, loses the tail, and leads again.
pub(super) fn held_across_terms(it: &mut DenseStriker, plan: &mut Plan, mut at_ms: u64) -> u64 {
    use Stage::{Deposed, LeadsAgain, Probed, Truncated};
    // Each attempt of a client adds to the tail, which the leader must read to send it again.
    (plan.workload.clients, plan.workload.timeout_ms) = (3, 30);
    (plan.cluster.cache_bytes, plan.cluster.snapshot_every) = (0, 1000);
    plan.node.lends_reads = true;
    let mut members = Vec::from_iter((1..=it.generator.nodes).map(NodeId));
    it.rng().shuffle(&mut members);
    let (leader, behind) = (members[0], members[1]);
    let (target, side) = (Target::Node(leader), Side::Nodes(vec![leader]));
    it.strike(strikes::transfer, at_ms, target);
    it.wait(at_ms, target, Milestone::Leads);
    it.wait(at_ms, target, Milestone::Commits);

    let (all, append) = (it.everybody(), MessageKind::APPEND);
    let unsent = filter(it, at_ms, side.clone(), None, (append, Handling::Lose));
    let lagging = filter(
        it,
        at_ms,
        all,
        Some(Side::Nodes(vec![behind])),
        (append, Handling::Lose),
    );
    at_ms += it.timeouts(0, 1);
    let holds = Vec::from_iter((0..it.rng().between(1, 2)).map(|_| {
        let last = *it
            .rng()
            .pick(&[Deposed, Truncated, LeadsAgain, Probed, Probed]);
        (hold(it, at_ms, &side), last)
    }));
    let end_holds = |it: &mut DenseStriker, at_ms, stage| {
        for (hold, _) in holds.iter().filter(|(_, last)| *last == stage) {
            it.mend(at_ms, *hold);
        }
    };

    at_ms += it.timeouts(0, 1);
    // A follower's rejection makes the leader read its tail.
    let rejection = MessageKind::new("append-rejected");
    it.mend(at_ms, unsent);
    it.wait(at_ms, target, Milestone::Receives(rejection));
    let apart = it.begin(at_ms, |for_ms| Action::Partition {
        side: side.clone(),
        one_way: false,
        for_ms,
        flap_ms: 0,
    });
    it.wait(at_ms, Target::Any, Milestone::Leads);
    it.mend(at_ms, apart);
    end_holds(it, at_ms, Deposed);
    it.wait(at_ms, target, Milestone::Truncates);
    end_holds(it, at_ms, Truncated);
    it.strike(strikes::transfer, at_ms, target);
    it.wait(at_ms, target, Milestone::Leads);
    it.mend(at_ms, lagging);
    end_holds(it, at_ms, LeadsAgain);
    it.wait(at_ms, target, Milestone::Receives(rejection));
    end_holds(it, at_ms, Probed);
    at_ms
}

/// Holds the leader's reads, or one kind of its messages, or copies of any, in either direction.
fn hold(it: &mut DenseStriker, at_ms: u64, leader: &Side) -> Begun {
    let kind = match it.rng().below(4) {
        0 => (*it.generator.rng.pick(&it.messages), Handling::Hold),
        1 => (MessageKind::ANY, Handling::HoldCopies),
        _ => {
            let kind = (MessageKind::READ, Handling::Hold);
            return filter(it, at_ms, leader.clone(), None, kind);
        }
    };
    if it.rng().chance(ratio(1, 2)) {
        filter(it, at_ms, leader.clone(), None, kind)
    } else {
        let all = it.everybody();
        filter(it, at_ms, all, Some(leader.clone()), kind)
    }
}

fn filter(
    it: &mut DenseStriker,
    at_ms: u64,
    from: Side,
    to: Option<Side>,
    (kind, handling): (MessageKind, Handling),
) -> Begun {
    it.begin(at_ms, |for_ms| Action::Filter {
        from,
        to,
        kind,
        handling,
        for_ms,
    })
}
