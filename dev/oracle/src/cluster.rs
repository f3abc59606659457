//! Differential testing: each member runs the engine's Raft (`ours`) and raft-rs (`theirs`) on the
//! same inputs. An `Err` describes a disagreement. Only the engine's messages are delivered.

use afterimage_engine::raft::{Body, Message};

use crate::ours::Ours;
use crate::rng::Rng;
use crate::theirs::{self, Theirs};
use crate::translate::{self, translate};
use crate::{Answer, Role, Standing};

/// The most messages in flight. Beyond that, the oldest are dropped.
const IN_FLIGHT_MAX: usize = 60;

/// Event counts, with which a test checks that its runs covered the interesting cases.
#[derive(Debug, Default, Clone, Copy)]
pub struct Seen {
    pub inputs: u64,
    pub elections_won: u64,
    pub step_downs: u64,
    pub votes_granted: u64,
    pub votes_refused: u64,
    pub accepted: u64,
    pub rejected: u64,
    pub truncations: u64,
    pub commits: u64,
}

struct Member {
    ours: Ours,
    theirs: Theirs,
}

pub struct Cluster {
    members: Vec<Member>,
    in_flight: Vec<Message>,
    pub seen: Seen,
}

/// Gives a cluster `inputs` random inputs. Stops at the first disagreement.
pub fn run(seed: u64, inputs: u64) -> Result<Seen, String> {
    let mut rng = Rng::new(seed);
    let members = 3 + 2 * rng.below(2); // 3 or 5
    let mut cluster = Cluster::new(members);
    // In some seeds messages arrive as sent, in others anything may happen.
    let (disorder_percent, loss_percent) = (rng.below(40), rng.below(30));
    let mut isolated = None;
    for _ in 0..inputs {
        if rng.chance(1, 150) {
            isolated = rng.chance(2, 3).then(|| 1 + rng.below(members));
        }
        let id = 1 + rng.below(members);
        match rng.below(20) {
            0..=2 => cluster.tick(id)?,
            3 => cluster.propose(id, &vec![7; 1 + rng.below(10) as usize])?,
            4 if rng.chance(1, 40) => cluster.restart(id)?,
            _ => {
                let disorder = rng.chance(disorder_percent, 100);
                cluster.deliver(&mut rng, disorder, loss_percent, isolated)?;
            }
        }
    }
    Ok(cluster.seen)
}

impl Cluster {
    pub fn new(members: u64) -> Self {
        let member = |id| Member {
            ours: Ours::new(id, members),
            theirs: Theirs::new(id, members),
        };
        Cluster {
            members: (1..=members).map(member).collect(),
            in_flight: Vec::new(),
            seen: Seen::default(),
        }
    }

    /// The member's role, term, vote, leader, commit index and log, as the engine has them.
    pub fn standing(&self, id: u64) -> Standing {
        self.members[id as usize - 1].ours.standing()
    }

    pub fn tick(&mut self, id: u64) -> Result<(), String> {
        self.apply_and_compare(id, "tick", |member| {
            member.theirs.tick();
            member.ours.tick()
        })
    }

    pub fn propose(&mut self, id: u64, data: &[u8]) -> Result<(), String> {
        let (mut we_accept, mut they_accept) = (false, false);
        self.apply_and_compare(id, "proposal", |member| {
            (they_accept, _) = member.theirs.propose(data);
            let (is_accepted, sent) = member.ours.propose(data);
            we_accept = is_accepted;
            sent
        })?;
        if we_accept != they_accept {
            let who = if we_accept { "the engine" } else { "raft-rs" };
            return Err(format!("n{id}: only {who} accepts a proposal"));
        }
        Ok(())
    }

    pub fn restart(&mut self, id: u64) -> Result<(), String> {
        self.apply_and_compare(id, "restart", |member| {
            member.theirs.restart();
            member.ours.restart();
            Vec::new()
        })
    }

    /// Delivers the oldest message, or any with `disorder`. Drops those to or from `isolated`.
    fn deliver(
        &mut self,
        rng: &mut Rng,
        disorder: bool,
        loss_percent: u64,
        isolated: Option<u64>,
    ) -> Result<(), String> {
        if self.in_flight.is_empty() {
            return Ok(());
        }
        let at = if disorder {
            rng.below(self.in_flight.len() as u64) as usize
        } else {
            0
        };
        let is_duplicated = disorder && rng.chance(1, 3);
        let message = if is_duplicated {
            self.in_flight[at].clone()
        } else {
            self.in_flight.remove(at)
        };
        let cut = isolated.is_some_and(|id| message.from.0 == id || message.to.0 == id);
        if cut || rng.chance(loss_percent, 100) {
            return Ok(());
        }
        self.step(message)
    }

    /// Delivers the message to both implementations. Compares their states and last answers to it.
    pub fn step(&mut self, message: Message) -> Result<(), String> {
        let (from, to) = (message.from.0, message.to.0);
        let before = self.standing(to);
        let (mut our_answer, mut their_answer) = (None, None);
        self.apply_and_compare(to, &format!("{message:?}"), |member| {
            let commit = before.commit;
            // raft-rs ignores an append that begins below its commit index. `translate` trims it.
            let translated = translate(&message, commit, member.ours.term_at(commit));
            let theirs = member.theirs.step(translated);
            let ours = member.ours.step(message.clone());
            let to_asker = ours.iter().filter(|answer| answer.to.0 == from);
            our_answer = to_asker.filter_map(translate::answer).next_back();
            let to_asker = theirs.iter().filter(|answer| answer.to == from);
            their_answer = to_asker.filter_map(theirs::answer).next_back();
            ours
        })?;
        let after = self.standing(to);
        self.count_answer(our_answer);
        if answers_agree(&message, &before, &after, (our_answer, their_answer)) {
            return Ok(());
        }
        Err(format!(
            "n{to}: {message:?} is answered {our_answer:?} by the engine, {their_answer:?} by \
             raft-rs; before: {before:?}"
        ))
    }

    /// Runs `input` on a member, sends the messages that it returns, and compares the two states.
    fn apply_and_compare(
        &mut self,
        id: u64,
        what: &str,
        input: impl FnOnce(&mut Member) -> Vec<Message>,
    ) -> Result<(), String> {
        let before = self.standing(id);
        let member = &mut self.members[id as usize - 1];
        let sent = input(member);
        let (ours, theirs) = (member.ours.standing(), member.theirs.standing());
        self.in_flight.extend(sent);
        let old = self.in_flight.len().saturating_sub(IN_FLIGHT_MAX);
        self.in_flight.drain(..old);
        self.count(&before, &ours);
        if ours == theirs {
            Ok(())
        } else {
            Err(format!(
                "n{id} after {what}:\n  before  {before:?}\n  engine  {ours:?}\n  raft-rs {theirs:?}"
            ))
        }
    }

    fn count(&mut self, before: &Standing, after: &Standing) {
        let seen = &mut self.seen;
        let (led, leads) = (before.role == Role::Leader, after.role == Role::Leader);
        seen.inputs += 1;
        seen.elections_won += u64::from(!led && leads);
        seen.step_downs += u64::from(led && !leads);
        seen.truncations += u64::from(!after.log.starts_with(&before.log));
        seen.commits += u64::from(after.commit > before.commit);
    }

    fn count_answer(&mut self, answer: Option<Answer>) {
        let seen = &mut self.seen;
        match answer {
            Some(Answer::Vote { granted: true }) => seen.votes_granted += 1,
            Some(Answer::Vote { granted: false }) => seen.votes_refused += 1,
            Some(Answer::Accepted { .. }) => seen.accepted += 1,
            Some(Answer::Rejected { .. }) => seen.rejected += 1,
            _ => {}
        }
    }

    /// Removes and returns the messages in flight, oldest first.
    pub fn take_wire(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.in_flight)
    }
}

/// Whether the answers (engine, raft-rs) agree, apart from the differences that `lib.rs` lists.
fn answers_agree(
    message: &Message,
    before: &Standing,
    after: &Standing,
    answers: (Option<Answer>, Option<Answer>),
) -> bool {
    if message.term.0 < before.term {
        // The two differ in how they inform an outdated sender of the newer term.
        return true;
    }
    match (&message.body, answers) {
        (_, (ours, theirs)) if ours == theirs => true,
        // The engine never grants a pre-vote for its current term. raft-rs may.
        (Body::PreVote { .. }, (ours, _)) if message.term.0 == before.term => {
            ours != Some(Answer::PreVote { granted: true })
        }
        // The engine reports the highest index known to match, raft-rs the end of the append.
        (
            Body::Append { .. },
            (Some(Answer::Accepted { upto: ours }), Some(Answer::Accepted { upto: theirs })),
        ) => theirs <= ours && ours as usize <= after.log.len(),
        // The engine's hint of where to retry stops at its commit index. raft-rs may go lower.
        (
            Body::Append { .. },
            (
                Some(Answer::Rejected { hint: ours, .. }),
                Some(Answer::Rejected { hint: theirs, .. }),
            ),
        ) => theirs < ours && ours == before.commit,
        _ => false,
    }
}
