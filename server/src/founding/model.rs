//! Checks the rules of a founding in every schedule of three servers, two callers and three wipes.
//!
//! A caller asks the servers in the order of their IDs. A founding that has been sent may arrive at any
//! server at any later time and any number of times, as a call or in a handshake. So an interrupted or
//! repeated call adds no schedule: with its receipt, it can only send the same founding again.

use std::collections::{BTreeSet, VecDeque};

use super::Tickets;
use crate::NodeId;

const SERVERS: usize = 3;
const CALLERS: usize = 2;
const WIPES_MAX: u8 = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    TicketsAreChecked,
    ServersAreAskedTwice,
    ReceiptsAreHeeded,
}

/// A cluster is named by the first caller that has sent its founding.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Directory {
    #[default]
    Blank,
    Founder(usize),
    InDoubt(usize),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Caller {
    answers: usize,
    tickets: [u8; SERVERS],
    has_sent: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    directories: [Directory; SERVERS],
    /// The number of a server's wipes serves as its ticket.
    tickets: [u8; SERVERS],
    callers: [Caller; CALLERS],
    /// By cluster and server.
    has_had_founder: [[bool; SERVERS]; CALLERS],
    /// The last cluster that has had a majority of founders, and so may have acknowledged a write.
    begun: Option<usize>,
    /// At some moment since, no directory was of that cluster.
    was_erased: bool,
}

struct Model {
    shares_receipt: bool,
    broken: Option<Rule>,
}

fn founding(tickets: [u8; SERVERS]) -> Tickets {
    Tickets((0..).zip(tickets.map(u64::from)).collect())
}

impl Model {
    fn keeps(&self, rule: Rule) -> bool {
        self.broken != Some(rule)
    }

    fn questions(&self) -> usize {
        SERVERS * (1 + usize::from(self.keeps(Rule::ServersAreAskedTwice)))
    }

    /// A call that is bound to fail does no more than a call that has not begun, so the search leaves
    /// it out.
    fn is_doomed(&self, state: &State, caller: &Caller) -> bool {
        (caller.answers..self.questions()).any(|question| {
            let server = question % SERVERS;
            server < caller.answers && caller.tickets[server] != state.tickets[server]
        })
    }

    /// `None` if the call fails, or has ended.
    fn step_caller(&self, mut state: State, at: usize) -> Option<State> {
        let other = state.callers[1 - at];
        let caller = &mut state.callers[at];
        if caller.answers < self.questions() {
            let server = caller.answers % SERVERS;
            if caller.answers < SERVERS {
                caller.tickets[server] = state.tickets[server];
            }
            caller.answers += 1;
            let is_same = caller.tickets[server] == state.tickets[server];
            return (is_same && state.directories[server] == Directory::Blank).then_some(state);
        }
        // The callers are alike, so the first to send may as well be caller 0.
        if caller.has_sent || (at == 1 && !other.has_sent) {
            return None;
        }
        let has_receipt = self.shares_receipt && self.keeps(Rule::ReceiptsAreHeeded);
        let id_of = |caller: &Caller| founding(caller.tickets).cluster_id();
        // The other caller's founding is on its way already, so the same one adds nothing.
        if other.has_sent && (has_receipt || id_of(&other) == id_of(caller)) {
            return None;
        }
        caller.has_sent = true;
        Some(state)
    }

    fn found(
        &self,
        mut state: State,
        server: usize,
        cluster: usize,
    ) -> Result<State, &'static str> {
        if std::mem::replace(&mut state.has_had_founder[cluster][server], true) {
            return Err("two directories of one member vote without a repair");
        }
        state.directories[server] = Directory::Founder(cluster);
        let is_founder = |directory: &&Directory| **directory == Directory::Founder(cluster);
        let has_majority = 2 * state.directories.iter().filter(is_founder).count() > SERVERS;
        if has_majority && state.begun != Some(cluster) {
            if state.begun.is_some() && self.shares_receipt {
                return Err("a second cluster begins in spite of the receipt");
            }
            if state.begun.is_some() && !state.was_erased {
                return Err("a second cluster begins beside a survivor");
            }
            (state.begun, state.was_erased) = (Some(cluster), false);
        }
        Ok(state)
    }

    fn successors(&self, state: State) -> Result<Vec<State>, &'static str> {
        let mut next = Vec::from_iter((0..CALLERS).filter_map(|at| self.step_caller(state, at)));
        for server in 0..SERVERS {
            if state.tickets.iter().sum::<u8>() < WIPES_MAX {
                let mut wiped = state;
                wiped.tickets[server] += 1;
                wiped.directories[server] = Directory::Blank;
                wiped.was_erased |= wiped.begun.is_some_and(|cluster| {
                    let held = [Directory::Founder(cluster), Directory::InDoubt(cluster)];
                    !wiped.directories.iter().any(|found| held.contains(found))
                });
                if !(wiped.callers.iter()).any(|caller| self.is_doomed(&wiped, caller)) {
                    next.push(wiped);
                }
            }
            for (cluster, caller) in state.callers.iter().enumerate() {
                if !caller.has_sent || state.directories[server] != Directory::Blank {
                    continue;
                }
                let ticket = Some(u64::from(state.tickets[server]));
                if founding(caller.tickets).admit(NodeId(server as u64), ticket)
                    || !self.keeps(Rule::TicketsAreChecked)
                {
                    next.push(self.found(state, server, cluster)?);
                }
                if state.has_had_founder[cluster].contains(&true) {
                    let mut called = state;
                    called.directories[server] = Directory::InDoubt(cluster);
                    next.push(called);
                }
            }
        }
        Ok(next)
    }

    /// Returns whether any schedule begins a second cluster, within the invariants.
    fn check(&self) -> Result<bool, &'static str> {
        let mut seen = BTreeSet::from([State::default()]);
        let mut queue = VecDeque::from([State::default()]);
        let mut begins_twice = false;
        while let Some(state) = queue.pop_front() {
            for next in self.successors(state)? {
                begins_twice |= state.begun.is_some() && next.begun != state.begun;
                if seen.insert(next) {
                    queue.push_back(next);
                }
            }
        }
        Ok(begins_twice)
    }
}

fn check(shares_receipt: bool, broken: Option<Rule>) -> Result<bool, &'static str> {
    let model = Model {
        shares_receipt,
        broken,
    };
    model.check()
}

#[test]
fn a_second_cluster_needs_the_loss_of_the_receipt_and_of_every_directory() {
    assert_eq!(check(true, None), Ok(false));
    assert_eq!(check(false, None), Ok(true));
}

#[test]
fn each_rule_is_needed() {
    for (rule, shares_receipt, symptom) in [
        (Rule::TicketsAreChecked, true, "two directories"),
        (Rule::ServersAreAskedTwice, false, "beside a survivor"),
        (Rule::ReceiptsAreHeeded, true, "in spite of the receipt"),
    ] {
        let found = check(shares_receipt, Some(rule)).unwrap_err();
        assert!(found.contains(symptom), "{found}");
    }
}
