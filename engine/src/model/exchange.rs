//! Carries out one step. Messages and writes take their turns in one queue, which is emptied after
//! the trigger and after each tick of the members in reach.

use std::collections::VecDeque;

use super::member::{ELECTION_TICKS, Input, Member};
use super::safety::{History, Violation};
use super::step::{Event, Fault, FaultKind, Step, Trigger};
use super::table::{Key, Table};
use super::truth::Witnesses;
use super::{Group, MEMBERS_MAX, place};
use crate::ids::NodeId;

const HELD_MAX: usize = 2;
/// A step lasts at most this many election timeouts. No timer of the protocol is longer.
const TIMEOUTS_MAX: usize = 5;
/// A step with more events than this is taken for one that never ends.
const EVENTS_MAX: usize = 5_000;

/// The members in reach, and whose writes to the log and to the file `member` are stalled.
pub(super) type Situation = ([Option<Key>; MEMBERS_MAX], Group, Group);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    pub all: Group,
    pub members: [Key; MEMBERS_MAX],
    /// Sorted.
    pub held: [Option<Key>; HELD_MAX],
    pub stalled_logs: Group,
    pub stalled_saves: Group,
    pub backup: Option<(NodeId, Key)>,
    pub witnesses: Witnesses,
    pub history: History,
    /// Outside the fault model: how many entries each member knows to be committed.
    pub committed: [u8; MEMBERS_MAX],
}

impl Cluster {
    pub fn member<'a>(&self, id: NodeId, table: &'a Table) -> &'a Member {
        &table.members[self.members[place(id)]]
    }

    pub fn members<'a>(&self, table: &'a Table) -> impl Iterator<Item = &'a Member> {
        self.all.ids().map(|id| self.member(id, table))
    }

    pub fn has_room_to_hold(&self) -> bool {
        self.held[0].is_none()
    }
}

pub(super) struct Exchange<'a> {
    table: &'a mut Table,
    pub cluster: Cluster,
    step: Step,
    queue: VecDeque<Event>,
    /// The members that have a `Write` or a `Save` in the queue.
    writing: Group,
    saving: Group,
    is_cut: bool,
    events: usize,
    /// If asked for: each message and write, and whether it has changed anything.
    pub trace: Option<Vec<(Event, bool)>>,
}

impl<'a> Exchange<'a> {
    pub fn new(table: &'a mut Table, cluster: Cluster, step: Step) -> Self {
        Exchange {
            table,
            cluster,
            step,
            queue: VecDeque::with_capacity(32),
            writing: Group::default(),
            saving: Group::default(),
            is_cut: false,
            events: 0,
            trace: None,
        }
    }

    pub fn run(&mut self) -> Result<(), Violation> {
        let before = self.cluster;
        self.trigger()?;
        let had_all = self.cluster.surviving(self.table) == self.cluster.history.committed().len();
        self.empty_queue()?;
        if !self.is_cut {
            self.cluster.witnesses.time_passes(&self.step, self.table);
            self.settle()?;
        }
        if self.cluster.witnesses.is_outside_model {
            self.cluster.check_forks(&before, &self.step, self.table)?;
        } else {
            self.check_within_model(had_all)?;
        }
        let Cluster {
            mut witnesses,
            stalled_saves,
            ..
        } = self.cluster;
        for id in witnesses.meet(&self.step, stalled_saves, self.table).ids() {
            // A witness that has stopped tells nobody.
            let runs = |id| !self.cluster.member(id, self.table).is_diverged();
            let mut met = self
                .cluster
                .witnesses
                .in_reach(id, &self.step, self.table)
                .ids();
            if !self.cluster.member(id, self.table).has_noticed() && runs(id) && met.any(runs) {
                return Err(Violation::Unnoticed(id));
            }
        }
        self.cluster.witnesses = witnesses;
        Ok(())
    }

    /// `had_all`: each committed entry had a copy after the trigger.
    fn check_within_model(&self, had_all: bool) -> Result<(), Violation> {
        let surviving = self.cluster.surviving(self.table);
        if had_all && surviving < self.cluster.history.committed().len() {
            return Err(Violation::CopyDestroyed(surviving + 1));
        }
        self.cluster.check_no_fork(self.table)?;
        if self.step.fault.is_none() && self.cluster.stalled_saves == Group::default() {
            self.cluster.check_told(self.step.reach, self.table)?;
        }
        Ok(())
    }

    /// Lets election timeouts pass, until one of them changes nothing.
    fn settle(&mut self) -> Result<(), Violation> {
        for timeout in 0..TIMEOUTS_MAX {
            let (before, events) = (self.situation(), self.events);
            let is_fault_ahead = self.step.fault.is_some_and(|fault| fault.at >= events);
            if !is_fault_ahead && self.trace.is_none() && self.table.settled.contains_key(&before) {
                break;
            }
            for _ in 0..ELECTION_TICKS {
                let mut reach = self.step.reach.ids();
                reach.try_for_each(|id| self.give((id, Input::Tick)))?;
                self.empty_queue()?;
                if self.is_cut {
                    return Ok(());
                }
            }
            if self.situation() == before && !is_fault_ahead {
                self.table.settled.insert(before, ());
                if let Some(trace) = self.trace.as_mut().filter(|_| timeout > 0) {
                    trace.truncate(events);
                }
                break;
            }
        }
        Ok(())
    }

    fn situation(&self) -> Situation {
        let mut members = [None; MEMBERS_MAX];
        for id in self.step.reach.ids() {
            members[place(id)] = Some(self.cluster.members[place(id)]);
        }
        (
            members,
            self.cluster.stalled_logs,
            self.cluster.stalled_saves,
        )
    }

    fn trigger(&mut self) -> Result<(), Violation> {
        match self.step.trigger {
            Trigger::Nothing => {}
            Trigger::Election(candidate) => {
                for id in self.step.reach.ids() {
                    self.give((id, Input::Silence))?;
                }
                self.give((candidate, Input::Campaign))?;
            }
            Trigger::Resume(id) => {
                self.resume(id);
                self.queue.extend([(id, Input::Write), (id, Input::Save)]);
            }
            Trigger::Input((id, input)) if input.restarts() => self.restart(id, input)?,
            Trigger::Input(event) => {
                if let (_, Input::Receive(packet)) = event {
                    let held = &mut self.cluster.held;
                    *held.iter_mut().find(|it| **it == Some(packet)).unwrap() = None;
                    held.sort_unstable();
                }
                self.give(event)?;
            }
        }
        Ok(())
    }

    fn restart(&mut self, id: NodeId, input: Input) -> Result<(), Violation> {
        let before = self.cluster;
        self.resume(id);
        self.give((id, input))?;
        let (cluster, table) = (&mut self.cluster, &*self.table);
        let after = cluster.member(id, table);
        cluster.witnesses.restarted(&before, after, input, table);
        // A wiped joiner sends nothing, so no cut could end the step before its wait is over.
        self.is_cut |= after.raft.membership().voters.is_empty()
            && cluster.witnesses.awaits(id)
            && self.step.reach.ids().eq([id]);
        if cluster.history.is_loss_accepted || input == Input::AcceptLoss {
            cluster.accept_loss(table);
        }
        Ok(())
    }

    fn resume(&mut self, id: NodeId) {
        self.cluster.stalled_logs.set(id, false);
        self.cluster.stalled_saves.set(id, false);
    }

    fn back_up(&mut self, id: NodeId) {
        let files = self.cluster.member(id, self.table).files().clone();
        self.cluster.backup = Some((id, self.table.backups.intern(files)));
    }

    fn empty_queue(&mut self) -> Result<(), Violation> {
        while let Some(event) = self.queue.pop_front() {
            let (id, input) = event;
            match input {
                Input::Write => self.writing.set(id, false),
                Input::Save => self.saving.set(id, false),
                _ if self.is_cut => continue,
                _ => {}
            }
            let fault = self.step.fault.filter(|fault| fault.at == self.events);
            self.events += 1;
            if self.events > EVENTS_MAX {
                return Err(Violation::EndlessExchange);
            }
            let before = (self.cluster.members, self.queue.len());
            if fault.is_none_or(|fault| self.survives(fault)) {
                self.give(event)?;
            }
            if let Some(trace) = &mut self.trace {
                trace.push((event, before != (self.cluster.members, self.queue.len())));
            }
        }
        Ok(())
    }

    /// Whether the event still takes place.
    fn survives(&mut self, Fault { kind, event, .. }: Fault) -> bool {
        match (kind, event) {
            (FaultKind::Cut, _) => self.is_cut = true,
            (FaultKind::Hold | FaultKind::Duplicate, (_, Input::Receive(packet))) => {
                self.cluster.held[0] = Some(packet);
                self.cluster.held.sort_unstable();
            }
            (FaultKind::Stall, (id, Input::Write)) => self.cluster.stalled_logs.set(id, true),
            (FaultKind::Stall, (id, _)) => self.cluster.stalled_saves.set(id, true),
            (FaultKind::Backup, (id, _)) => self.back_up(id),
            _ => {}
        }
        matches!(kind, FaultKind::Duplicate | FaultKind::Backup)
    }

    fn give(&mut self, (id, input): Event) -> Result<(), Violation> {
        let cluster = &mut self.cluster;
        let transition = self.table.transition(cluster.members[place(id)], input)?;
        cluster.members[place(id)] = transition.next;
        for at in transition.sent {
            let (to, packet) = self.table.sent[at as usize];
            if self.step.reach.has(to) {
                self.queue.push_back((to, Input::Receive(packet)));
            }
        }
        if transition.has_write && !self.writing.has(id) && !cluster.stalled_logs.has(id) {
            self.writing.set(id, true);
            self.queue.push_back((id, Input::Write));
        }
        if transition.has_save && !self.saving.has(id) && !cluster.stalled_saves.has(id) {
            self.saving.set(id, true);
            self.queue.push_back((id, Input::Save));
        }
        if transition.needs_check {
            cluster.check(id, self.table)?;
        }
        Ok(())
    }
}
