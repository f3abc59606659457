//! Repeats a call, from server to server, until an answer is final or the time is up.

use std::collections::BTreeMap;
use std::time::Duration;

use afterimage_engine::rule::Rule;

use super::dials::{Dialed, Dials};
use super::{Client, Unsettled};
use crate::addresses::PEERS_MAX;
use crate::call::{Answer, Call};
use crate::deadline::Deadline;
use crate::net::{Dial, Line, Purpose, Target, Working, connect_timed_out, unless_silent};
use crate::wire::WireError;
use crate::{ClientConfig, Error, NodeId, lock, rt};

const BACKOFF_MIN: Duration = Duration::from_millis(2);
pub(super) const BACKOFF_MAX: Duration = Duration::from_millis(50);
/// A busy server has room for fewer large calls, and may have to receive one to refuse it. So the
/// backoff counts once more for each of these in the call.
const BACKOFF_BYTES: usize = 8 << 10;
/// A smaller command costs a busy server little more than its offer would.
const OFFER_BYTES_MIN: usize = 64 << 10;
/// A call keeps at most one in so many parts of its timeout for a busy server's last answer.
const RESERVE_PARTS: u32 = 8;
/// If a handshake takes this long, another server is connected to as well. It doubles each time.
const HEDGE_MIN: Duration = Duration::from_millis(50);
/// Behind a load balancer, one refusal may be that of a single member.
const BALANCED_REFUSALS_MIN: usize = 8;

pub(super) const NO_ANSWER: WireError = WireError::TimedOut("waiting for an answer");

/// What a call keeps from one attempt to the next.
struct Attempts {
    began: rt::Instant,
    is_of_operator: bool,
    dials: Dials,
    hedge: Duration,
    /// How long to wait for each server, where that is no longer `attempt_timeout`.
    patience: BTreeMap<NodeId, Duration>,
    problems: BTreeMap<NodeId, String>,
    /// The longest time that a server has taken to say that it is busy.
    busy_time: Duration,
    /// How often each server has refused for good. `None` once any has accepted a connection.
    refusals: Option<BTreeMap<NodeId, usize>>,
}

impl Client {
    /// Makes this call, or without one sends the unsettled command.
    pub(super) async fn call(&mut self, call: Option<&Call>) -> Result<Vec<u8>, Error> {
        let unanswered = call.map_or(Error::Unknown as fn(String) -> Error, Call::unanswered);
        self.persist(call, unanswered)
            .await?
            .into_result(unanswered)
    }

    /// Tries until an answer is final.
    pub(super) async fn persist(
        &mut self,
        call: Option<&Call>,
        unanswered: fn(String) -> Error,
    ) -> Result<Answer, Error> {
        call.map_or(Ok(()), Call::validate)
            .map_err(Error::Refused)?;
        let command = self.unsettled.as_ref().filter(|_| call.is_none());
        let body = call
            .map(Call::body)
            .or(command.map(|command| &*command.body));
        let weight = 1 + (body.unwrap_or_default().len() / BACKOFF_BYTES) as u32;
        let mut may_have_effect = command.is_some_and(|command| command.sent.is_some());
        let mut attempts = Attempts::new(call.is_some_and(Call::is_of_operator));
        let mut backoff = BACKOFF_MIN;
        let mut may_follow_at_once = true;
        while let Some((asked, connected)) = self.connect(&mut attempts).await {
            let patience = self.patience(&attempts, asked);
            let (mut was_sent, mut is_redirected) = (false, false);
            let (asked_at, mut pause) = (rt::now(), backoff);
            let connected = connected.and_then(|line| self.pin.check(&line).map(|()| line));
            attempts.note(asked, &connected);
            let result = match connected {
                Ok(line) => {
                    self.attempt_within(&mut attempts, (asked, line), call, &mut was_sent)
                        .await
                }
                Err(why) => Err(why),
            };
            // `follow` may have forgotten a server that was still being connected to.
            if self.members.contains_key(&asked) {
                self.target = asked;
            }
            let problem = match result {
                Ok(Answer::NotLeader(leader, address)) => {
                    let leader = leader.map(NodeId);
                    is_redirected = self.follow(leader, address);
                    Error::NotLeader { leader }.to_string()
                }
                Ok(Answer::Elsewhere(why)) => {
                    self.follow(None, None);
                    why
                }
                Ok(Answer::Busy(why)) => {
                    attempts.busy_time = attempts.busy_time.max(asked_at.elapsed());
                    if was_sent || (call.is_none() && self.makes_offer()) {
                        pause = (weight * backoff).min(self.config.attempt_timeout.max(backoff));
                    }
                    why
                }
                Ok(Answer::Unknown(why)) => {
                    may_have_effect = true;
                    why
                }
                Ok(Answer::Expired) if !may_have_effect => "the session had expired".to_owned(),
                // The refusal is that of this attempt, and says nothing about an earlier one.
                Ok(Answer::Refused(why)) if may_have_effect && !call.is_some_and(Call::is_read) => {
                    return Err(unanswered(why));
                }
                Ok(answer) => {
                    self.leader = Some(asked);
                    if let Some(command) = self.unsettled.as_mut().filter(|_| call.is_none()) {
                        command.is_lost = matches!(answer, Answer::Expired | Answer::Forgotten);
                    }
                    return Ok(answer);
                }
                Err(why) => {
                    may_have_effect |= was_sent;
                    self.target = self.member_after(asked);
                    // Or a leader that is slower than one attempt would never be heard.
                    if matches!(why, WireError::TimedOut(_)) {
                        attempts.patience.insert(asked, patience.saturating_mul(2));
                    }
                    // An attempt that the call's own deadline has cut short explains little.
                    let is_over = self.time_left(attempts.began).is_none();
                    let earlier = attempts.problems.remove(&asked).filter(|_| is_over);
                    earlier.unwrap_or_else(|| why.to_string())
                }
            };
            attempts.problems.insert(asked, problem);
            if !may_have_effect && attempts.are_hopeless(&self.config) {
                let why = attempts.explain(&self.config);
                // Not `Refused`: a caller that repeats the call outlasts a server's bad certificate.
                return Err(Error::Unavailable(format!("no server can be used{why}")));
            }
            if let Some(command) = &mut self.unsettled
                && call.is_none()
                && !may_have_effect
            {
                // The next server may have sessions where this one had none.
                command.sent = None;
            }
            // Not twice in a row: two servers may name each other.
            may_follow_at_once = !(is_redirected && may_follow_at_once);
            if may_follow_at_once {
                rt::sleep(self.fit_pause(&attempts, pause, backoff)).await;
                backoff = (2 * backoff).min(BACKOFF_MAX);
            }
        }
        let why = format!(
            "no answer in {:?}{}",
            self.config.timeout,
            attempts.explain(&self.config)
        );
        Err(if may_have_effect {
            unanswered(why)
        } else {
            Error::Unavailable(why)
        })
    }

    /// The pause lasts until the call's end if the next attempt would be cut short: it
    /// would leave the outcome unknown.
    fn fit_pause(&self, attempts: &Attempts, pause: Duration, backoff: Duration) -> Duration {
        let left = self.time_left(attempts.began).unwrap_or_default();
        let reserve = (2 * attempts.busy_time).min(self.config.timeout / RESERVE_PARTS);
        let is_last = left < pause + backoff + reserve;
        if is_last { left } else { pause }
    }

    /// Returns the connection to the target, or whichever is opened or fails first. `None` once the
    /// call's time is over.
    async fn connect(&mut self, attempts: &mut Attempts) -> Option<(NodeId, Dialed)> {
        self.time_left(attempts.began)?;
        // It is put back only after an answer, so a late answer never meets another call.
        let kept = lock(&self.connection).take();
        if let Some((id, mut line)) = kept
            && id == self.target
            && line.is_usable()
        {
            return Some((id, Ok(line)));
        }
        self.dial(attempts, self.target);
        loop {
            let mut wait = self.time_left(attempts.began)?;
            if Rule::ClientsDialPastASilentServer.is_kept() {
                wait = wait
                    .min(attempts.hedge)
                    .min(self.config.attempt_timeout / 4);
            }
            if let Ok(dialed) = rt::timeout(wait, attempts.dials.next()).await {
                return Some(dialed);
            }
            attempts.hedge = attempts.hedge.saturating_mul(2);
            let (before, after) = (
                self.members.range(..self.target),
                self.members.range(self.target..),
            );
            after
                .chain(before)
                .find(|(id, _)| self.dial(attempts, **id));
        }
    }

    fn dial(&self, attempts: &mut Attempts, id: NodeId) -> bool {
        let dial = self.dial_to(id, attempts.is_of_operator);
        // An operator's own connection is served even if all slots are taken.
        let lines = self.lines.clone().filter(|_| !attempts.is_of_operator);
        let connect = async move {
            match lines {
                Some(lines) => lines.connect(dial).await,
                None => Line::connect(dial).await,
            }
        };
        let limit = self.patience(attempts, id);
        attempts
            .dials
            .start(id, self.members[&id].clone(), connect, limit)
    }

    pub(super) fn dial_to(&self, to: NodeId, is_operator: bool) -> Dial {
        Dial {
            security: self.config.security.clone(),
            cluster: self.config.cluster.clone(),
            to,
            target: Target {
                address: self.members[&to].clone(),
                failures: self.failures.get(&to).copied().unwrap_or(0),
            },
            purpose: Purpose {
                is_operator,
                is_balanced: self.config.is_balanced,
                wants_cluster_id: true,
                ..Purpose::default()
            },
        }
    }

    fn patience(&self, attempts: &Attempts, id: NodeId) -> Duration {
        let raised = attempts.patience.get(&id);
        *raised.unwrap_or(&self.config.attempt_timeout)
    }

    fn time_left(&self, began: rt::Instant) -> Option<Duration> {
        let left = self.config.timeout.saturating_sub(began.elapsed());
        (!left.is_zero()).then_some(left)
    }

    /// Chooses whom to ask after a server has said that it does not lead. Returns whether that is
    /// the leader that it has named.
    fn follow(&mut self, leader: Option<NodeId>, address: Option<String>) -> bool {
        let leader = leader.filter(|_| !self.config.is_balanced);
        // The load balancer may lead the next connection to another member.
        if let Some((_, line)) = lock(&self.connection).take_if(|_| self.config.is_balanced) {
            line.retire();
        }
        if let (Some(leader), Some(address)) = (leader, address)
            && !self.config.members.contains_key(&leader)
        {
            if self.members.len() >= self.config.members.len() + PEERS_MAX {
                self.members = self.config.members.clone();
                self.failures.clear();
            }
            self.members.insert(leader, address);
        }
        let leader = leader.filter(|id| self.members.contains_key(id));
        self.target = leader.unwrap_or_else(|| self.member_after(self.target));
        leader.is_some()
    }

    /// Whom to ask after `failed`. The turn does not follow redirects: a server that names a former
    /// leader would keep sending the client back to it, and the others would never be asked.
    pub(super) fn member_after(&mut self, failed: NodeId) -> NodeId {
        *self.failures.entry(failed).or_default() += 1;
        let in_turn = self.members.keys().filter(|id| **id > self.turn);
        let mut in_turn = in_turn.chain(self.members.keys());
        self.turn = in_turn.find(|id| **id != failed).copied().unwrap_or(failed);
        self.turn
    }

    /// Gives up on a silent server, but waits for one that reports progress until the call's time is over.
    async fn attempt_within(
        &mut self,
        attempts: &mut Attempts,
        (to, line): (NodeId, Line),
        call: Option<&Call>,
        was_sent: &mut bool,
    ) -> Result<Answer, WireError> {
        let (left, patience) = (
            self.time_left(attempts.began).unwrap_or_default(),
            self.patience(attempts, to),
        );
        let working = (call.is_none_or(Call::is_read) && patience < left).then(Working::default);
        let deadline = Deadline {
            began: attempts.began,
            timeout: self.config.timeout,
        };
        let attempt = self.attempt(to, line, call, deadline, was_sent, working.as_ref());
        let attempt = unless_silent(left.min(patience), working.as_ref(), attempt);
        let answer = match working {
            None => attempt.await,
            Some(_) => rt::timeout(left, attempt).await.or(Err(match call {
                Some(_) => WireError::TimedOut("while a query runs"),
                None => NO_ANSWER,
            }))?,
        };
        answer.unwrap_or(Err(NO_ANSWER))
    }

    /// Whether to ask before the unsettled command is sent. A retry of one that may have had effect
    /// needs no room.
    fn makes_offer(&self) -> bool {
        let is_large_and_unsent =
            |command: &Unsettled| command.sent.is_none() && command.body.len() >= OFFER_BYTES_MIN;
        self.expects_overload && self.unsettled.as_ref().is_some_and(is_large_and_unsent)
    }

    /// Sets `was_sent` once the server may have received the call.
    async fn attempt(
        &mut self,
        to: NodeId,
        mut line: Line,
        call: Option<&Call>,
        deadline: Deadline,
        was_sent: &mut bool,
        working: Option<&Working>,
    ) -> Result<Answer, WireError> {
        let is_command = call.is_none();
        let offer = self.makes_offer().then_some(deadline);
        self.expects_overload |= is_command;
        let call = match (call, &mut self.unsettled) {
            (Some(call), _) => Ok(call),
            (
                None,
                Some(Unsettled {
                    sent: Some(call), ..
                }),
            ) => Ok(&*call),
            (None, Some(Unsettled { body, sent, .. })) => {
                let named = self.sessions.name(&mut line, body, offer, working).await?;
                named.map(|call| &*sent.insert(call))
            }
            (None, None) => unreachable!("`retry` has checked"),
        };
        let answer = match call {
            Ok(call) => {
                // A leader has answered for the session. No retry may go to another cluster.
                if call.is_command() {
                    self.pin.set(&line)?;
                }
                *was_sent = true;
                let answer = line
                    .exchange_reporting(call, Some(deadline), working)
                    .await?;
                if is_command && matches!(answer, Answer::Done(_)) {
                    self.expects_overload = false;
                }
                // The last member of a lost cluster still answers a stale read.
                let needs_quorum = !matches!(call, Call::ReadAfter(..));
                if needs_quorum
                    && matches!(
                        answer,
                        Answer::Done(_) | Answer::TooLarge(_) | Answer::Index(_)
                    )
                {
                    self.pin.set(&line)?;
                }
                answer
            }
            Err(answer) => answer,
        };
        if answer == Answer::Expired {
            self.sessions.expire();
        }
        *lock(&self.connection) = Some((to, line));
        Ok(answer)
    }
}

impl Attempts {
    fn new(is_of_operator: bool) -> Self {
        Attempts {
            began: rt::now(),
            is_of_operator,
            dials: Dials::default(),
            hedge: HEDGE_MIN,
            patience: BTreeMap::new(),
            problems: BTreeMap::new(),
            busy_time: Duration::ZERO,
            refusals: Some(BTreeMap::new()),
        }
    }

    fn note(&mut self, id: NodeId, dialed: &Dialed) {
        match (dialed, &mut self.refusals) {
            (Ok(_), refusals) => *refusals = None,
            (Err(WireError::Permanent(_)), Some(refusals)) => *refusals.entry(id).or_default() += 1,
            _ => {}
        }
    }

    /// Whether all servers were tried in vain, and most refuse for good. A few with bad certificates
    /// must not fail a call that the others will serve when they are back.
    fn are_hopeless(&self, config: &ClientConfig) -> bool {
        let needed = if config.is_balanced {
            BALANCED_REFUSALS_MIN
        } else {
            1
        };
        let refusing = self
            .refusals
            .iter()
            .flatten()
            .filter(|(_, count)| **count >= needed);
        2 * refusing.count() > config.members.len()
            && config
                .members
                .keys()
                .all(|id| self.problems.contains_key(id))
    }

    /// The last problem with each server.
    fn explain(mut self, config: &ClientConfig) -> String {
        for id in self.dials.unfinished() {
            let problem = self.problems.entry(id);
            problem.or_insert_with(|| {
                connect_timed_out(config.members.get(&id).map_or("", String::as_str)).to_string()
            });
        }
        let each = self.problems.iter();
        each.map(|(id, why)| {
            if config.is_balanced {
                format!("; {}: {why}", config.members[id])
            } else {
                format!("; node {id}: {why}")
            }
        })
        .collect()
    }
}
