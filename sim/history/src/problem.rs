//! Precomputes tables from one key's history, for the search for a linearization.
//!
//! Time is counted in **rounds**: in each, one operation returns. If A and B begin, B returns, C
//! begins, and A and C return, then B is **open** in round 0, A in 0 and 1, and C in 1 and 2.
//! An **unknown** operation never returns, and may take effect at any time after its beginning, or
//! never. Values are numbered: a number is a **state** (`space.rs`), and `OTHER` stands for all
//! values that no later operation can distinguish. A **configuration** is a partial linearization,
//! which the search extends.

use std::collections::BTreeMap;
use std::ops::Range;

use super::history::{Call, Done};
use super::part::Part;
use super::space::{OTHER, Space, State};

#[derive(Debug)]
pub(super) struct Problem {
    pub space: Space,
    /// Operations that returned, in that order: operation `n` returns in round `n`.
    pub operations: Vec<Required>,
    pub unknown: Vec<UnknownGroup>,
    /// For each round, the indexes into `unknown` of the groups that have begun and still matter
    /// individually, unlike those counted in `spare`.
    pub live: Vec<Vec<usize>>,
    /// For each round, how many unknown writes have begun whose value is `OTHER` by then. They are
    /// interchangeable, so a count is enough.
    pub spare: Vec<usize>,
    /// The operations that are open in each round, including the returning one.
    pub open: Vec<Vec<usize>>,
    /// The number of slots for open operations in a configuration.
    pub slots: usize,
    pub needs: Needs,
    /// The last round in which a compare-and-set fails.
    pub last_failed_cas: Option<usize>,
}

/// An operation that has a place in every linearization.
#[derive(Debug)]
pub(super) struct Required {
    pub action: Action,
    /// The round in which it becomes open.
    pub since: usize,
    /// Its bit in a configuration's sets of open operations. It is reused after the return.
    pub slot: usize,
}

/// Unknown operations with the same action. Any that has begun can take the place of any other.
#[derive(Debug)]
pub(super) struct UnknownGroup {
    pub action: Action,
    /// The rounds in which they became open, sorted.
    pub since: Vec<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Read(State),
    /// A compare-and-set that expected this state, and saw another.
    FailedCas(State),
    Write(State),
    Cas(State, State),
    Append(String),
}

/// The states that later operations must see. Configurations that can't produce them are pruned.
#[derive(Debug)]
pub(super) enum Needs {
    /// Without appends: the needs by state.
    Values(Vec<Need>),
    /// With appends: later reads must begin with the current value.
    Prefixes(Prefixes),
}

#[derive(Debug, Default, Clone)]
pub(super) struct Need {
    /// The rounds in which operations return that must see this state.
    pub seen: Vec<usize>,
    /// The rounds in which operations return that produce it.
    pub made: Vec<usize>,
    /// The groups of unknown operations that can produce it.
    pub unknown: Vec<usize>,
    /// The rounds in which compare-and-sets fail that must see another state.
    pub avoided: Vec<usize>,
    /// In the rounds before this one, an operation still has to see this state, or a state that an
    /// unknown compare-and-set makes of it.
    pub wanted_until: usize,
    /// In the rounds before this one, an unknown compare-and-set can turn this state into one that
    /// is wanted.
    pub source_until: usize,
}

#[derive(Debug)]
pub(super) struct Prefixes {
    /// For each state, the depth-first trie positions of the values that begin with it, its own
    /// first. If "a" is at 1, "ab" at 2 and "b" at 3, then "a" has the range `1..3`.
    pub ranges: Vec<Range<u32>>,
    /// For each round, the lowest and the highest position among the reads that begin after it.
    /// A state whose range contains both is a prefix of all that these reads see.
    pub later: Vec<Option<(u32, u32)>>,
    /// The round in which the last `Action::Write` begins. Only a write can undo appends.
    pub last_put: Option<usize>,
}

impl UnknownGroup {
    /// How many of them have begun by this round.
    pub fn begun(&self, round: usize) -> usize {
        self.since.partition_point(|since| *since <= round)
    }
}

impl Action {
    pub fn changes(&self) -> bool {
        !matches!(self, Action::Read(_) | Action::FailedCas(_))
    }
    /// Whether it can be done in any state, and leaves nothing of that state.
    pub fn is_write(&self) -> bool {
        matches!(self, Action::Write(_))
    }
    /// Whether it can be done in any state.
    pub fn always_applies(&self) -> bool {
        matches!(self, Action::Write(_) | Action::Append(_))
    }
    /// The state that a write or a compare-and-set leaves, unless no operation sees that value.
    pub fn produces(&self) -> Option<State> {
        match self {
            Action::Write(to) | Action::Cas(_, to) if *to != OTHER => Some(*to),
            _ => None,
        }
    }
    /// The state it must find.
    pub fn sees(&self) -> Option<State> {
        match self {
            Action::Read(state) | Action::Cas(state, _) => Some(*state),
            _ => None,
        }
    }
}

/// An operation to linearize. Its times are line numbers in the history.
struct Timed<'a> {
    call: &'a Call,
    failed: bool,
    invoked: usize,
    /// `None` if it is unknown whether it took effect.
    returned: Option<usize>,
}

impl Problem {
    pub fn new(part: &Part) -> Self {
        let timed = operations_to_place(part);
        let mut returns: Vec<usize> = timed.iter().filter_map(|t| t.returned).collect();
        returns.sort_unstable();
        // The round of the first return at or after this line.
        let round = |line: usize| returns.partition_point(|r| *r < line);

        let mut space = new_space(part.initial(), &timed, &round);
        let mut by_round: Vec<Option<Required>> = returns.iter().map(|_| None).collect();
        let mut unknown_by_action: BTreeMap<Action, Vec<usize>> = BTreeMap::new();
        for t in &timed {
            let (action, since) = (action(t, &space), round(t.invoked));
            match t.returned {
                Some(line) => {
                    by_round[round(line)] = Some(Required {
                        action,
                        since,
                        slot: 0, // set by `assign_slots`
                    });
                }
                None => unknown_by_action.entry(action).or_default().push(since),
            }
        }
        let mut operations: Vec<Required> = by_round.into_iter().flatten().collect();
        assert_eq!(operations.len(), returns.len(), "one return per line");
        let (open, slots) = assign_slots(&mut operations);
        let unknown: Vec<UnknownGroup> = unknown_by_action
            .into_iter()
            .map(|(action, since)| UnknownGroup { action, since })
            .collect();
        let needs = match space.ranges() {
            Some(ranges) => Needs::Prefixes(needed_prefixes(ranges, &operations)),
            None => Needs::Values(needs_by_state(&mut space, &operations, &unknown)),
        };
        let fails = |operation: &Required| matches!(operation.action, Action::FailedCas(_));
        let last_failed_cas = operations.iter().rposition(fails);
        let (live, spare) = live_and_spare(&space, operations.len(), &unknown);
        Problem {
            space,
            operations,
            unknown,
            live,
            spare,
            open,
            slots,
            needs,
            last_failed_cas,
        }
    }

    pub fn rounds(&self) -> usize {
        self.operations.len()
    }

    pub fn open_in(&self, round: usize) -> impl Iterator<Item = &Required> {
        self.open[round].iter().map(|open| &self.operations[*open])
    }

    /// The state after `action` on `state`, if it can be done there.
    pub fn apply(&self, action: &Action, state: State, round: usize) -> Option<State> {
        let to = match action {
            Action::Read(seen) => return (state == *seen).then_some(state),
            Action::FailedCas(from) => return (state != *from).then_some(state),
            Action::Cas(from, _) if state != *from => return None,
            Action::Cas(_, to) | Action::Write(to) => *to,
            Action::Append(value) => self.space.append(state, value),
        };
        Some(self.space.as_of(to, round))
    }
}

fn operations_to_place<'a>(part: &Part<'a>) -> Vec<Timed<'a>> {
    let mut timed = Vec::new();
    for (operation, ended) in part.with_ends() {
        if operation.invoked > part.end {
            continue;
        }
        let (failed, returned) = match (&operation.call, ended) {
            (_, Some((line, Done::Ok))) => (false, Some(line)),
            (Call::Cas { .. }, Some((line, Done::Fail))) if part.semantics.failed_cas_compared => {
                (true, Some(line))
            }
            // It took no effect, or cannot have one, so there is nothing to place.
            (_, Some((_, Done::Fail))) | (Call::Read { .. }, _) => continue,
            (_, Some((_, Done::Info)) | None) => (false, None), // it timed out, or has not ended
        };
        timed.push(Timed {
            call: &operation.call,
            failed,
            invoked: operation.invoked,
            returned,
        });
    }
    timed
}

fn new_space(initial: &str, timed: &[Timed], round: &impl Fn(usize) -> usize) -> Space {
    let appends = timed.iter().any(|t| matches!(t.call, Call::Append { .. }));
    let seen = timed.iter().filter_map(|t| match t.call {
        Call::Read { seen: Some(value) } | Call::Cas { from: value, .. } => {
            // An unknown one gets round 0. `needs_by_state` raises that if its result is wanted.
            Some((value.as_str(), t.returned.map_or(0, round)))
        }
        _ => None,
    });
    Space::new(initial, appends, seen)
}

fn action(timed: &Timed, space: &Space) -> Action {
    match timed.call {
        Call::Read { seen } => Action::Read(space.find(seen.as_deref().unwrap_or_default())),
        Call::Write { value } => Action::Write(space.find(value)),
        Call::Append { value } => Action::Append(value.clone()),
        Call::Cas { from, .. } if timed.failed => Action::FailedCas(space.find(from)),
        Call::Cas { from, to } => Action::Cas(space.find(from), space.find(to)),
    }
}

/// Gives each operation a slot, which is reused after its return. Returns the open operations of
/// each round, and the number of slots.
fn assign_slots(operations: &mut [Required]) -> (Vec<Vec<usize>>, usize) {
    let mut begin: Vec<Vec<usize>> = operations.iter().map(|_| Vec::new()).collect();
    for (at, operation) in operations.iter().enumerate() {
        begin[operation.since].push(at);
    }
    let (mut open, mut now) = (Vec::new(), Vec::new());
    let (mut free, mut slots) = (Vec::new(), 0);
    for (round, new) in begin.into_iter().enumerate() {
        for at in new {
            operations[at].slot = free.pop().unwrap_or_else(|| {
                slots += 1;
                slots - 1
            });
            now.push(at);
        }
        open.push(now.clone());
        now.retain(|at| *at != round);
        free.push(operations[round].slot);
    }
    (open, slots)
}

fn needs_by_state(
    space: &mut Space,
    operations: &[Required],
    unknown: &[UnknownGroup],
) -> Vec<Need> {
    let mut needs = vec![Need::default(); space.len()];
    for (round, operation) in operations.iter().enumerate() {
        if let Action::FailedCas(state) = operation.action {
            needs[state as usize].avoided.push(round);
        }
        if let Some(state) = operation.action.sees() {
            needs[state as usize].seen.push(round);
            needs[state as usize].wanted_until = round + 1;
        }
        if let Some(state) = operation.action.produces() {
            needs[state as usize].made.push(round);
        }
    }
    // The states before and after each unknown compare-and-set.
    let mut conversions: Vec<(usize, usize)> = Vec::new();
    for (group, unknown) in unknown.iter().enumerate() {
        if let Some(state) = unknown.action.produces() {
            needs[state as usize].unknown.push(group);
        }
        if let Action::Cas(from, to) = unknown.action
            && to != OTHER
        {
            conversions.push((from as usize, to as usize));
        }
    }
    // A state that leads to a wanted state is wanted for as long as that one.
    let mut changed = true;
    while changed {
        changed = false;
        for &(from, to) in &conversions {
            let wanted = needs[to].wanted_until;
            changed |= needs[from].wanted_until < wanted;
            needs[from].wanted_until = needs[from].wanted_until.max(wanted);
            needs[from].source_until = needs[from].source_until.max(wanted);
        }
    }
    // Keep each state from merging into `OTHER` while it is wanted.
    for (state, need) in (0..).zip(&needs) {
        if need.wanted_until > 0 {
            space.keep(state, need.wanted_until - 1);
        }
    }
    needs
}

/// See [`Problem::live`] and [`Problem::spare`].
fn live_and_spare(
    space: &Space,
    rounds: usize,
    unknown: &[UnknownGroup],
) -> (Vec<Vec<usize>>, Vec<usize>) {
    let (mut live, mut spare) = (vec![Vec::new(); rounds], vec![0; rounds]);
    for (group, unknown) in unknown.iter().enumerate() {
        let is_dead = |round: usize| match unknown.action {
            // The result of such a compare-and-set is not wanted either.
            Action::Write(state) | Action::Cas(state, _) => space.as_of(state, round) == OTHER,
            _ => false,
        };
        let mut round = unknown.since[0];
        while round < rounds && !is_dead(round) {
            live[round].push(group);
            round += 1;
        }
        // A state never matters again, so each write is spare from one round to the end.
        if unknown.action.is_write() {
            let spare_from = unknown.since.iter().map(|since| round.max(*since));
            for from in spare_from.filter(|from| *from < rounds) {
                spare[from] += 1;
            }
        }
    }
    for round in 1..rounds {
        spare[round] += spare[round - 1];
    }
    (live, spare)
}

/// For a history with appends: sums up, for each round, what later reads will see.
fn needed_prefixes(ranges: Vec<Range<u32>>, operations: &[Required]) -> Prefixes {
    let widen = |bounds: &mut Option<(u32, u32)>, low: u32, high: u32| {
        let (min, max) = bounds.unwrap_or((low, high));
        *bounds = Some((min.min(low), max.max(high)));
    };
    let mut later = vec![None; operations.len()];
    let mut last_put = None;
    for operation in operations {
        match operation.action {
            Action::Read(state) if operation.since > 0 => {
                let position = ranges[state as usize].start;
                let begins_after = operation.since - 1;
                widen(&mut later[begins_after], position, position);
            }
            Action::Write(_) => last_put = last_put.max(Some(operation.since)),
            _ => {}
        }
    }
    // A read that begins after one round also begins after all earlier ones.
    for round in (1..later.len()).rev() {
        if let Some((low, high)) = later[round] {
            widen(&mut later[round - 1], low, high);
        }
    }
    Prefixes {
        ranges,
        later,
        last_put,
    }
}
