//! Checks the rules of a founding in every schedule of three servers, two callers, one copy of a
//! directory, and three losses of a directory.
//!
//! A caller asks the servers in the order of their IDs. A founding that has been sent may arrive at any
//! server at any later time and any number of times, as a call or in a handshake. So an interrupted or
//! repeated call adds no schedule: with its receipt, it can only send the same founding again.
//!
//! The copy is taken at any time. After a loss, the server starts on an empty directory, or the operator
//! restores the copy and marks it, any number of times. Marking refuses a copy without entries.

use std::collections::{BTreeSet, VecDeque};

use super::Tickets;
use crate::NodeId;

const SERVERS: usize = 3;
const CALLERS: usize = 2;
const LOSSES_MAX: u8 = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    TicketsAreChecked,
    ServersAreAskedTwice,
    ReceiptsAreHeeded,
    CopiesAreMarked,
    OnlyCopiesWithEntriesAreMarked,
}

/// A cluster is named by the first caller that has sent its founding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Directory {
    Blank { ticket: u8 },
    Founder(usize),
    InDoubt(usize),
}

impl Default for Directory {
    fn default() -> Self {
        Directory::Blank { ticket: 0 }
    }
}

impl Directory {
    /// A mark only adds doubt. A blank directory is in doubt anyway, and keeps its ticket.
    fn marked(self) -> Self {
        match self {
            Directory::Founder(cluster) => Directory::InDoubt(cluster),
            Directory::Blank { .. } | Directory::InDoubt(_) => self,
        }
    }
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
    /// The number of a server's losses serves as the ticket of its next empty directory.
    losses: [u8; SERVERS],
    /// A server, and what it would start on if the operator restored the copy.
    copy: Option<(usize, Directory)>,
    callers: [Caller; CALLERS],
    /// By cluster and server.
    has_had_founder: [[bool; SERVERS]; CALLERS],
    /// The last cluster that has had a majority of founders, and so may have acknowledged a write.
    begun: Option<usize>,
    /// At some moment since, no directory was of that cluster.
    was_erased: bool,
}

impl State {
    fn may_lose(&self) -> bool {
        self.losses.iter().sum::<u8>() < LOSSES_MAX
    }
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
            let ticket = caller.tickets[server];
            let awaited = Directory::Blank { ticket };
            let may_return = state.copy == Some((server, awaited));
            server < caller.answers && state.directories[server] != awaited && !may_return
        })
    }

    /// `None` if the call fails, or has ended.
    fn step_caller(&self, mut state: State, at: usize) -> Option<State> {
        let other = state.callers[1 - at];
        let caller = &mut state.callers[at];
        if caller.answers < self.questions() {
            let server = caller.answers % SERVERS;
            let Directory::Blank { ticket } = state.directories[server] else {
                return None;
            };
            if caller.answers < SERVERS {
                caller.tickets[server] = ticket;
            }
            caller.answers += 1;
            return (caller.tickets[server] == ticket).then_some(state);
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

    /// What the operator makes of a copy. `None` if marking refuses it, which leaves an empty directory.
    fn restored(&self, copy: Directory, has_entries: bool) -> Option<Directory> {
        if !has_entries && self.keeps(Rule::OnlyCopiesWithEntriesAreMarked) {
            return None;
        }
        Some(if self.keeps(Rule::CopiesAreMarked) {
            copy.marked()
        } else {
            copy
        })
    }

    /// The server loses its directory, and starts on another.
    fn replace(
        &self,
        mut state: State,
        server: usize,
        directory: Directory,
    ) -> Result<State, &'static str> {
        state.losses[server] += 1;
        if !state.may_lose() {
            state.copy = None;
        }
        if let Directory::Founder(cluster) = directory {
            return self.found(state, server, cluster);
        }
        state.directories[server] = directory;
        state.was_erased |= state.begun.is_some_and(|cluster| {
            let held = [Directory::Founder(cluster), Directory::InDoubt(cluster)];
            !state.directories.iter().any(|found| held.contains(found))
        });
        Ok(state)
    }

    fn successors(&self, state: State) -> Result<Vec<State>, &'static str> {
        let mut next = Vec::from_iter((0..CALLERS).filter_map(|at| self.step_caller(state, at)));
        for (server, directory) in state.directories.into_iter().enumerate() {
            if state.may_lose() {
                let ticket = state.losses[server] + 1;
                next.push(self.replace(state, server, Directory::Blank { ticket })?);
                if let Some((_, restored)) = state.copy.filter(|(of, _)| *of == server) {
                    next.push(self.replace(state, server, restored)?);
                }
            }
            if state.may_lose() && state.copy.is_none() {
                // By rule 3, a server takes no entry while it has a ticket.
                let may_have_entries = !matches!(directory, Directory::Blank { .. });
                for has_entries in [false, may_have_entries] {
                    let copy = self
                        .restored(directory, has_entries)
                        .map(|restored| (server, restored));
                    next.extend(copy.map(|_| State { copy, ..state }));
                }
            }
            let Directory::Blank { ticket } = directory else {
                continue;
            };
            for (cluster, caller) in state.callers.iter().enumerate() {
                if !caller.has_sent {
                    continue;
                }
                let ticket = Some(u64::from(ticket));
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
        next.retain(|state| !(state.callers.iter()).any(|caller| self.is_doomed(state, caller)));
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
        (Rule::CopiesAreMarked, true, "two directories"),
        (
            Rule::OnlyCopiesWithEntriesAreMarked,
            true,
            "two directories",
        ),
    ] {
        let found = check(shares_receipt, Some(rule)).unwrap_err();
        assert!(found.contains(symptom), "{found}");
    }
}
