//! Checks the rule for overload in every short sequence of arrivals, offers, retries, departures, answers,
//! changes of the leader and steps of time. It drives the real [`Commands`], with its queue and meter.
//!
//! The model keeps its own account of the calls, from what their callers and the node can see. After
//! each step it checks the properties of [`Violation`], and that the server recovers from there.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use tokio::sync::oneshot::{Receiver, error::TryRecvError};

use super::{Commands, Waiter};
use crate::buffers::Held;
use crate::call::{Answer, Call, Session};
use crate::caller::{Caller, Remote};
use crate::config::ELECTION_TICKS;
use crate::deadline::Deadline;
use crate::rt::{self, Instant};
use crate::{Config, NodeId};

/// With more calls, the queue would draw random numbers.
const CLIENTS: usize = 4;
const TICK: Duration = Duration::from_millis(50);
const SHORT_TIMEOUT: Duration = TICK.saturating_mul(2);
/// Two of these are more than the longest wait.
const STALL: Duration = TICK.saturating_mul(3 * ELECTION_TICKS);
const LONGEST_WAIT: Duration = TICK.saturating_mul(5 * ELECTION_TICKS);
/// What a leader proposes before it has measured an answer.
const FIRST_WINDOW: usize = 2;
/// Of each command.
const BYTES: usize = 3;
const ANY_ROOM: usize = usize::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Violation {
    /// The queue's counts are not those of the unanswered calls, or an offer counts for ever.
    WrongCounts,
    /// A call is dropped without an answer, or gets the wrong one.
    WrongAnswer,
    /// A command is proposed twice, or both proposed and refused.
    RefusedCallHasEffect,
    AbandonedCallIsProposed,
    /// More commands are proposed than the window or the followers' room allows.
    TooManyProposed,
    /// A call still waits after a tick, although its caller has left or the longest wait is over.
    CallWaitsTooLong,
    /// Under overload, a call is admitted behind others, although one alone takes longer than it can wait.
    LateCallIsAdmitted,
    /// The queue is overloaded, or refuses a caller that still waits, although nothing has shown an overload.
    OverloadWithoutCause,
    /// A server with nothing under way refuses its only call, or lets a call wait.
    IdleServerDoesNotServe,
    /// A call is refused after an election timeout without any calls.
    OverloadNeverEnds,
}

fn ensure(holds: bool, violation: Violation) -> Result<(), Violation> {
    holds.then_some(()).ok_or(violation)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The first client without a call makes one, with this timeout.
    Arrive(Option<Duration>),
    /// A caller with the short timeout asks whether to send a call.
    Offer,
    /// This client sends its call again, on a new connection.
    Retry(usize),
    Leave(usize),
    /// The node carries out its oldest request.
    Answer,
    /// The node gives up its newest request.
    Fail,
    /// The server leads, and its followers have room for so many commands.
    Lead(usize),
    LoseLead,
    Ticks(u32),
    /// The next tick comes late.
    Stall,
}

const PATIENT: Step = Step::Arrive(None);
const HASTY: Step = Step::Arrive(Some(SHORT_TIMEOUT));
const ELECTION_TIMEOUT: Step = Step::Ticks(ELECTION_TICKS);

/// A call that the server has not answered yet.
#[derive(Clone, Copy, Hash)]
struct Unanswered {
    arrived: Instant,
    timeout: Option<Duration>,
    has_left: bool,
    proposal: Option<Proposal>,
}

#[derive(Clone, Copy, Hash)]
struct Proposal {
    at: Instant,
    was_first: bool,
}

impl Unanswered {
    fn new(arrived: Instant, timeout: Option<Duration>) -> Self {
        Unanswered {
            arrived,
            timeout,
            has_left: false,
            proposal: None,
        }
    }

    fn time_left(&self, now: Instant) -> Duration {
        if self.has_left {
            return Duration::ZERO;
        }
        (self.timeout.unwrap_or(Duration::MAX)).saturating_sub(now - self.arrived)
    }

    fn caller(&self) -> (Caller, Option<Receiver<Held>>) {
        let remote = Remote {
            buffers: &Default::default(),
            deadline: self.timeout.map(|timeout| Deadline {
                began: self.arrived,
                timeout,
            }),
        };
        let (caller, receiver) = Caller::new(&Call::Status, Some(remote));
        (caller, (!self.has_left).then_some(receiver))
    }
}

/// What the server could have measured since it last stepped down.
#[derive(Clone, Default, Hash)]
struct Evidence {
    has_answered: bool,
    was_last_in_vain: bool,
    /// `None` until a sign of overload has come.
    ticks_since_overload: Option<u32>,
    /// The time of the last answered call, if that was alone and the server has not been idle since.
    time_alone: Option<Duration>,
}

impl Evidence {
    /// Whether an overload lasts, and one call alone has taken longer than this timeout.
    fn shows_late(&self, timeout: Option<Duration>) -> bool {
        let is_overloaded = (self.ticks_since_overload).is_some_and(|ticks| ticks < ELECTION_TICKS);
        is_overloaded && timeout.is_some() && timeout < self.time_alone
    }
}

#[derive(Clone, Hash)]
struct Account {
    now: Instant,
    /// `None` unless the server leads.
    room: Option<usize>,
    calls: [Option<Unanswered>; CLIENTS],
    /// The clients of the node's requests. The node still answers those of an earlier term.
    requests: VecDeque<usize>,
    evidence: Evidence,
}

struct World {
    commands: Commands,
    receivers: [Option<Receiver<Held>>; CLIENTS],
    account: Account,
}

fn session_of(client: usize) -> Session {
    Session {
        client: client as u64,
        sequence: 0,
    }
}

impl Clone for World {
    fn clone(&self) -> Self {
        let mut receivers: [_; CLIENTS] = Default::default();
        let callers = self.commands.callers.iter().map(|(session, waiter)| {
            let client = session.client as usize;
            let call = self.account.calls[client].expect("the counts are checked");
            let (caller, receiver) = call.caller();
            receivers[client] = receiver;
            let ticket = waiter.ticket;
            (*session, Waiter { caller, ticket })
        });
        World {
            commands: Commands {
                callers: callers.collect(),
                held: self.commands.held.clone(),
            },
            receivers,
            account: self.account.clone(),
        }
    }
}

impl World {
    fn new() -> Self {
        let mut config = Config::new("test", NodeId(1), "dir", [(NodeId(1), "localhost:1")]);
        config.election_timeout = TICK * ELECTION_TICKS;
        World {
            commands: Commands::new(&config),
            receivers: Default::default(),
            account: Account {
                now: rt::now(),
                room: Some(ANY_ROOM),
                calls: [None; CLIENTS],
                requests: VecDeque::new(),
                evidence: Evidence::default(),
            },
        }
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.account, &self.commands.held).hash(&mut hasher);
        (self.commands.callers.values()).for_each(|waiter| waiter.ticket.hash(&mut hasher));
        hasher.finish()
    }

    /// The numbers of the calls that wait, and of those that are proposed.
    fn counts(&self) -> (usize, usize) {
        let (mut waiting, mut proposed) = (0, 0);
        for call in &self.account.calls {
            match call {
                Some(Unanswered { proposal: None, .. }) => waiting += 1,
                Some(_) => proposed += 1,
                None => {}
            }
        }
        (waiting, proposed)
    }

    fn possible_steps(&self) -> Vec<Step> {
        let mut steps = vec![Step::Ticks(1), ELECTION_TIMEOUT, Step::Stall, Step::Offer];
        if self.account.calls.iter().any(Option::is_none) {
            steps.extend([PATIENT, HASTY]);
        }
        for (client, call) in self.account.calls.iter().enumerate() {
            match call {
                Some(call) if call.has_left => steps.push(Step::Retry(client)),
                Some(_) => steps.extend([Step::Retry(client), Step::Leave(client)]),
                None => {}
            }
        }
        if !self.account.requests.is_empty() {
            steps.extend([Step::Answer, Step::Fail]);
        }
        steps.extend_from_slice(match self.account.room {
            None => &[Step::Lead(0), Step::Lead(ANY_ROOM)],
            Some(0) => &[Step::Lead(1), Step::Lead(ANY_ROOM), Step::LoseLead],
            Some(_) => &[Step::Lead(0), Step::LoseLead],
        });
        steps
    }

    fn take(&mut self, step: Step) -> Result<(), Violation> {
        match step {
            Step::Arrive(timeout) => self.arrive(timeout)?,
            Step::Offer => drop(self.offer()?),
            Step::Retry(client) => self.retry(client)?,
            Step::Leave(client) => {
                self.call_of(client).has_left = true;
                self.receivers[client] = None;
            }
            Step::Answer => {
                let client = self.account.requests.pop_front().expect("a possible step");
                self.answer(client, Answer::Done(Vec::new()))?;
            }
            Step::Fail => {
                let client = self.account.requests.pop_back().expect("a possible step");
                self.answer(client, Answer::NotLeader(None, None))?;
            }
            Step::Lead(room) => self.account.room = Some(room),
            Step::LoseLead => self.step_down()?,
            Step::Ticks(ticks) => return (0..ticks).try_for_each(|_| self.tick(TICK)),
            Step::Stall => return self.tick(STALL),
        }
        self.flush()
    }

    fn call_of(&mut self, client: usize) -> &mut Unanswered {
        (self.account.calls[client].as_mut()).expect("a possible step")
    }

    /// Returns the receiver of the client's last attempt.
    fn send(&mut self, client: usize) -> Option<Receiver<Held>> {
        let (caller, receiver) = self.call_of(client).caller();
        (self.commands).add(session_of(client), vec![0; BYTES], caller, self.account.now);
        std::mem::replace(&mut self.receivers[client], receiver)
    }

    fn arrive(&mut self, timeout: Option<Duration>) -> Result<(), Violation> {
        let is_only_call = self.counts() == (0, 0);
        let client = self.account.calls.iter().position(Option::is_none);
        let client = client.expect("a possible step");
        self.account.calls[client] = Some(Unanswered::new(self.account.now, timeout));
        self.send(client);
        self.collect_refusals()?;
        let is_admitted = self.account.calls[client].is_some();
        if is_only_call {
            return ensure(is_admitted, Violation::IdleServerDoesNotServe);
        }
        let is_late = self.account.evidence.shows_late(timeout);
        ensure(!(is_late && is_admitted), Violation::LateCallIsAdmitted)
    }

    /// Returns whether the offer is accepted.
    fn offer(&mut self) -> Result<bool, Violation> {
        let call = Unanswered::new(self.account.now, Some(SHORT_TIMEOUT));
        let (caller, receiver) = call.caller();
        self.commands.offer(BYTES, caller, call.arrived);
        let is_accepted = match receiver.map(|mut receiver| receiver.try_recv()) {
            Some(Ok(Held(Answer::Done(_), _))) => true,
            Some(Ok(Held(Answer::Busy(_), _))) => false,
            _ => return Err(Violation::WrongAnswer),
        };
        let evidence = &self.account.evidence;
        if is_accepted {
            let is_late = self.counts() != (0, 0) && evidence.shows_late(call.timeout);
            ensure(!is_late, Violation::LateCallIsAdmitted)?;
        } else {
            let has_cause = evidence.ticks_since_overload.is_some();
            ensure(has_cause, Violation::OverloadWithoutCause)?;
        }
        Ok(is_accepted)
    }

    fn retry(&mut self, client: usize) -> Result<(), Violation> {
        self.call_of(client).has_left = false;
        self.send(client).map_or(Ok(()), expect_unknown)
    }

    fn answer(&mut self, client: usize, answer: Answer) -> Result<(), Violation> {
        let now = self.account.now;
        let caller = self.commands.finish(session_of(client), &answer, now);
        let call = self.account.calls[client].take_if(|call| call.proposal.is_some());
        ensure(caller.is_some() == call.is_some(), Violation::WrongAnswer)?;
        let (Some(call), Answer::Done(_)) = (call, answer) else {
            return Ok(());
        };
        let proposal = call.proposal.expect("checked");
        let was_alone = proposal.was_first && self.counts().1 == 0;
        let evidence = &mut self.account.evidence;
        evidence.has_answered = true;
        evidence.time_alone = was_alone.then(|| now - proposal.at);
        let is_in_vain = call.time_left(now).is_zero();
        if std::mem::replace(&mut evidence.was_last_in_vain, is_in_vain) && is_in_vain {
            evidence.ticks_since_overload = Some(0);
        }
        Ok(())
    }

    fn step_down(&mut self) -> Result<(), Violation> {
        self.commands.dismiss(&Answer::Unknown(String::new()));
        (self.account.room, self.account.evidence) = (None, Evidence::default());
        let calls = std::mem::take(&mut self.account.calls);
        let receivers = calls.iter().zip(std::mem::take(&mut self.receivers));
        (receivers.filter_map(|(call, receiver)| call.and(receiver))).try_for_each(expect_unknown)
    }

    fn tick(&mut self, time: Duration) -> Result<(), Violation> {
        self.account.now += time;
        let (now, is_idle) = (self.account.now, self.counts() == (0, 0));
        let evidence = &mut self.account.evidence;
        if let Some(ticks) = &mut evidence.ticks_since_overload {
            *ticks = ELECTION_TICKS.min(*ticks + 1);
        }
        for call in &self.account.calls {
            if let Some(call @ Unanswered { proposal: None, .. }) = call
                && let time_left = call.time_left(now)
                && !time_left.is_zero()
                && now - call.arrived >= time_left.min(LONGEST_WAIT)
            {
                evidence.ticks_since_overload = Some(0);
            }
        }
        evidence.time_alone.take_if(|_| is_idle);
        self.commands.tick(now);
        self.collect_refusals()?;
        for call in &self.account.calls {
            if let Some(call @ Unanswered { proposal: None, .. }) = call {
                let may_wait = !call.time_left(now).is_zero() && now - call.arrived <= LONGEST_WAIT;
                ensure(may_wait, Violation::CallWaitsTooLong)?;
            }
        }
        self.flush()
    }

    /// Proposes what is due, as the core does after any work.
    fn flush(&mut self) -> Result<(), Violation> {
        let (now, window) = (self.account.now, self.commands.held.window());
        let mut batch = Vec::new();
        let count = self.commands.release(self.account.room, &mut batch, now);
        for request in &batch {
            let (client, was_first) = (request.client as usize, self.counts().1 == 0);
            let call = self.account.calls[client].as_mut();
            let call = call.filter(|call| call.proposal.is_none());
            let call = call.ok_or(Violation::RefusedCallHasEffect)?;
            let is_awaited = !call.time_left(now).is_zero();
            ensure(is_awaited, Violation::AbandonedCallIsProposed)?;
            call.proposal = Some(Proposal { at: now, was_first });
            self.account.requests.push_back(client);
        }
        self.collect_refusals()?;

        let (waiting, proposed) = self.counts();
        let held = &self.commands.held;
        let are_right = count == batch.len()
            && (held.bytes(), held.under_way()) == (waiting * BYTES, proposed)
            && self.commands.callers.len() == waiting + proposed;
        ensure(are_right, Violation::WrongCounts)?;
        let has_cause = self.account.evidence.ticks_since_overload.is_some();
        ensure(
            has_cause || !held.is_overloaded(),
            Violation::OverloadWithoutCause,
        )?;
        if let Some(room) = &mut self.account.room
            && count > 0
        {
            let is_measured = self.account.evidence.has_answered;
            let fits =
                count <= *room && proposed <= window && (is_measured || proposed <= FIRST_WINDOW);
            ensure(fits, Violation::TooManyProposed)?;
            if *room != ANY_ROOM {
                *room -= count;
            }
        }
        let is_served = waiting == 0 || proposed > 0 || self.account.room == Some(0);
        ensure(is_served, Violation::IdleServerDoesNotServe)
    }

    fn collect_refusals(&mut self) -> Result<(), Violation> {
        let Account {
            now,
            calls,
            evidence,
            ..
        } = &mut self.account;
        for (client, place) in calls.iter_mut().enumerate() {
            let Some(call) = *place else { continue };
            let is_refused = match self.receivers[client].as_mut().map(Receiver::try_recv) {
                None => !self.commands.callers.contains_key(&session_of(client)),
                Some(Err(TryRecvError::Empty)) => false,
                Some(Ok(Held(Answer::Busy(_), _))) => true,
                Some(_) => return Err(Violation::WrongAnswer),
            };
            if is_refused {
                ensure(call.proposal.is_none(), Violation::RefusedCallHasEffect)?;
                let has_cause =
                    evidence.ticks_since_overload.is_some() || call.time_left(*now).is_zero();
                ensure(has_cause, Violation::OverloadWithoutCause)?;
                *place = None;
            }
        }
        Ok(())
    }

    /// The server leads, and its node answers until no call is left.
    fn drain(&mut self) -> Result<(), Violation> {
        self.take(Step::Lead(ANY_ROOM))?;
        while !self.account.requests.is_empty() {
            self.take(Step::Answer)?;
        }
        ensure(self.counts() == (0, 0), Violation::IdleServerDoesNotServe)
    }

    /// A server without calls serves a hasty one at once, and after an election timeout it takes a burst.
    fn recover(mut self) -> Result<(), Violation> {
        self.take(HASTY)?;
        ensure(self.counts() == (0, 1), Violation::IdleServerDoesNotServe)?;
        self.take(Step::Fail)?;
        self.take(ELECTION_TIMEOUT)?;
        ensure(self.commands.held.offers() == 0, Violation::WrongCounts)?;
        ensure(self.offer()?, Violation::OverloadNeverEnds)?;
        (0..CLIENTS).try_for_each(|_| self.take(HASTY))?;
        let (waiting, proposed) = self.counts();
        ensure(waiting + proposed == CLIENTS, Violation::OverloadNeverEnds)
    }
}

fn expect_unknown(mut receiver: Receiver<Held>) -> Result<(), Violation> {
    let is_unknown = matches!(receiver.try_recv(), Ok(Held(Answer::Unknown(_), _)));
    ensure(is_unknown, Violation::WrongAnswer)
}

/// Tries every sequence of up to `depth` steps after the opening. `AFTERIMAGE_MODEL=large` adds two.
fn check(opening: &[Step], mut depth: usize) {
    if std::env::var_os("AFTERIMAGE_MODEL").is_some_and(|size| size == "large") {
        depth += 2;
    }
    let mut first = World::new();
    for step in opening {
        first.take(*step).expect("the opening");
    }
    let (mut seen, mut seen_idle) = (BTreeSet::new(), BTreeSet::new());
    let mut visit = |world: &mut World, step: Step| -> Result<bool, Violation> {
        world.take(step)?;
        if !seen.insert(world.fingerprint()) {
            return Ok(false);
        }
        let mut idle = world.clone();
        idle.drain()?;
        if seen_idle.insert(idle.fingerprint()) {
            idle.recover()?;
        }
        Ok(true)
    };
    let mut queue = VecDeque::from([(first, opening.to_vec())]);
    while let Some((world, steps)) = queue.pop_front() {
        for step in world.possible_steps() {
            let (mut next, steps) = (world.clone(), [&steps[..], &[step]].concat());
            let is_new = (visit(&mut next, step))
                .unwrap_or_else(|violation| panic!("{violation:?} in or after {steps:?}"));
            if is_new && steps.len() < opening.len() + depth {
                queue.push_back((next, steps));
            }
        }
    }
    println!("{} states", seen.len());
}

#[test]
fn a_new_leader_keeps_the_rule() {
    check(&[], 5);
}

#[test]
fn a_leader_with_a_queue_keeps_the_rule() {
    check(
        &[
            PATIENT,
            ELECTION_TIMEOUT,
            Step::Answer,
            PATIENT,
            PATIENT,
            HASTY,
        ],
        4,
    );
}

#[test]
fn a_leader_whose_callers_leave_keeps_the_rule() {
    let in_vain = [PATIENT, Step::Leave(0), ELECTION_TIMEOUT, Step::Answer];
    check(&[in_vain, in_vain].concat(), 5);
}
