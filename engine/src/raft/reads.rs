//! Linearizable reads without a log entry (Raft thesis, 6.4). Before a leader serves a read, a
//! quorum must answer a *round*: a heartbeat to each member. That proves that there is no newer
//! leader.

use std::collections::VecDeque;

use super::ReadState;
use crate::ids::Index;
use crate::rule::rule;

/// The reads that wait at a leader. Each is identified by a *context*, an id chosen by the caller.
#[derive(Debug, Default)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Reads {
    /// Reads that arrived before the leader committed an entry of its own term. Until then it
    /// does not know how far the log is committed.
    early: Vec<u64>,
    /// Reads that wait for a quorum, each with the round that confirms it.
    asked: VecDeque<(u64, ReadState)>,
    /// The newest round of heartbeats; every heartbeat carries it.
    round: u64,
    /// The newest round that a quorum has answered.
    confirmed: u64,
}

impl Reads {
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// Queues a read. `index` is the current commit index, which the read must reflect.
    pub(super) fn ask(&mut self, context: u64, index: Index) {
        // Only heartbeats sent from now on prove that no other leader was elected before this
        // read. So a round that has already begun does not count.
        let joins = !rule!(ReadsWaitForANewRound)
            && self.awaits_answers()
            && self
                .asked
                .back()
                .is_none_or(|(round, _)| *round <= self.round);
        let round = self.round + u64::from(!joins);
        self.asked.push_back((round, ReadState { context, index }));
    }

    /// Holds a read back until `commit_is_known` is called.
    pub(super) fn ask_early(&mut self, context: u64) {
        self.early.push(context);
    }

    /// The leader has committed an entry of its own term: queues the reads that were held back.
    pub(super) fn commit_is_known(&mut self, index: Index) {
        for context in std::mem::take(&mut self.early) {
            self.ask(context, index);
        }
    }

    /// Begins a new round if a read needs one, and returns whether it did. Normally the previous
    /// round must be complete, so that reads are batched. A due heartbeat overrides that, because
    /// answers to the previous round may have been lost.
    pub(super) fn start_round(&mut self, heartbeat_is_due: bool) -> bool {
        let is_needed = matches!(self.asked.back(), Some((round, _)) if *round > self.round);
        let begins = is_needed && (heartbeat_is_due || !self.awaits_answers());
        if begins {
            self.round += 1;
        }
        begins
    }

    /// Whether a round is still waiting for answers.
    pub(super) fn awaits_answers(&self) -> bool {
        !self.is_confirmed(self.round)
    }

    pub(super) fn is_confirmed(&self, round: u64) -> bool {
        round <= self.confirmed
    }

    /// A quorum has answered `round`: its reads and all earlier ones are confirmed.
    pub(super) fn take_confirmed(&mut self, round: u64, out: &mut Vec<ReadState>) {
        assert!(round <= self.round, "an answer to an unknown round");
        self.confirmed = self.confirmed.max(round);
        while let Some((_, read)) = self.asked.pop_front_if(|(needed, _)| *needed <= round) {
            out.push(read);
        }
    }

    /// The leadership was lost. Returns the contexts of all waiting reads.
    pub(super) fn fail(self) -> impl Iterator<Item = u64> {
        let asked = self.asked.into_iter().map(|(_, read)| read.context);
        asked.chain(
            self.early
                .into_iter()
                .filter(|_| rule!(EarlyReadsAreRefused)),
        )
    }
}
