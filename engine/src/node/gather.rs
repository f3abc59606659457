//! Gathers entries while there is no leader. If each member has lost some, none can be elected,
//! although together they have them all.
//!
//! As long as one of them is in doubt, the members tell each other their [`Holdings`]. Each then
//! extends its log as far as it can (`repair/holdings.rs`), until one is long enough to win.

use std::collections::BTreeMap;

use crate::entry::{Entry, fitting};
use crate::error::{Error, Result};
use crate::ids::{Index, NodeId, Term};
use crate::raft::LogView;
use crate::repair::aside::Aside;
use crate::repair::envelope::Note;
use crate::repair::holdings::{SPANS_MAX, Wanted, next_wanted};
use crate::repair::{Doubt, Holdings, Position, RepairEvent, RepairStatus, Span};
use crate::rule::rule;

use super::{Node, StateMachine};

/// After this many election timeouts, a peer's holdings no longer count.
const HEARD_TIMEOUTS: u64 = 3;
/// Waiting is reported once nothing has been fetched for this many.
const PATIENCE_TIMEOUTS: u64 = 4;
const FETCH_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Default)]
pub(super) struct Gather {
    aside: Aside,
    /// Each with the tick at which it came. Empty unless entries are being gathered.
    holdings: BTreeMap<NodeId, (u64, Holdings)>,
    /// What was asked for, and when.
    asked: Option<(Wanted, u64)>,
    /// Each attempt goes to the next holder.
    attempts: usize,
    advanced_tick: u64,
    reported: Option<RepairStatus>,
}

impl Gather {
    pub fn new(aside: Aside) -> Self {
        Gather {
            aside,
            ..Gather::default()
        }
    }

    pub fn forget_aside(&mut self) {
        self.aside = Aside::default();
    }

    pub fn holdings(&self) -> BTreeMap<NodeId, Holdings> {
        let all = self.holdings.iter();
        all.map(|(id, (_, holdings))| (*id, holdings.clone()))
            .collect()
    }
}

impl<S: StateMachine> Node<S> {
    /// With the present tick.
    fn gather(&mut self) -> (&mut Gather, u64) {
        let repairer = self.repairer.as_mut().expect("only such a node gathers");
        (&mut repairer.gather, repairer.ticks)
    }

    fn timeout_ticks(&self) -> u64 {
        self.settings.config.raft.election_ticks.into()
    }

    pub(super) fn tick_gather(&mut self) -> Result<()> {
        let (own, timeout) = (self.settings.config.raft.id, self.timeout_ticks());
        let (has_leader, is_in_doubt) = (self.raft.is_in_lease(), self.raft.doubt().is_some());
        let (gather, now) = self.gather();
        let is_recent = |tick: u64| now - tick < HEARD_TIMEOUTS * timeout;
        (gather.holdings).retain(|id, (tick, _)| *id == own || is_recent(*tick));
        let peer_is_in_doubt =
            (gather.holdings.iter()).any(|(id, (_, held))| *id != own && held.doubt.is_some());
        if has_leader || !(is_in_doubt || peer_is_in_doubt) {
            gather.holdings.clear();
            (gather.asked, gather.advanced_tick, gather.reported) = (None, now, None);
            return Ok(());
        }
        gather.asked.take_if(|(_, tick)| now - *tick >= timeout);
        let is_stuck = now - gather.advanced_tick >= PATIENCE_TIMEOUTS * timeout;
        if gather.holdings.contains_key(&own) && !now.is_multiple_of(timeout.div_ceil(2)) {
            return Ok(());
        }
        let holdings = self.update_own_holdings()?;
        for to in self.peers() {
            self.send_note(to, Note::Holdings(holdings.clone()));
        }
        let status = is_stuck.then(|| self.repair_status());
        if let Some(status) = status
            && self.gather().0.reported.replace(status.clone()).as_ref() != Some(&status)
        {
            self.host.env.observe_repair(RepairEvent::Waiting(status));
        }
        self.fetch().map(drop)
    }

    /// The last index of each term in the log, from the snapshot's end on.
    fn term_ends(&self) -> Result<BTreeMap<Term, Index>> {
        let snapshot = self.store.snapshot().unwrap_or_default();
        let mut ends = BTreeMap::from([(snapshot.last_term, snapshot.last_index)]);
        let (mut first, last) = (snapshot.last_index.next(), self.store.last_index());
        while first <= last {
            let term = self.store.term(first)?;
            let (mut low, mut high) = (first, last);
            while low < high {
                let middle = low + (high - low).div_ceil(2);
                if self.store.term(middle)? == term {
                    low = middle;
                } else {
                    high = middle.prev();
                }
            }
            ends.insert(term, low);
            first = low.next();
        }
        Ok(ends)
    }

    fn update_own_holdings(&mut self) -> Result<Holdings> {
        let snapshot = self.store.snapshot().unwrap_or_default();
        let ends = match self.term_ends() {
            // A snapshot was saved on another thread meanwhile. The next attempt sees it.
            Err(Error::Purged { .. }) => BTreeMap::new(),
            ends => ends?,
        };
        let mut prev = Position::new(snapshot.last_term, snapshot.last_index);
        let mut spans = Vec::new();
        for (&term, &last) in ends.iter().filter(|(_, last)| **last > snapshot.last_index) {
            spans.push(Span {
                term,
                first: prev.index.next(),
                last,
                is_intact: true,
                prev_term: Some(prev.term),
            });
            prev = Position::new(term, last);
        }
        let mut holdings = Holdings {
            doubt: self.raft.doubt(),
            snapshot_index: snapshot.last_index,
            last_index: self.store.last_index(),
            spans: Vec::new(),
        };
        let own = self.settings.config.raft.id;
        let (gather, now) = self.gather();
        let is_new = |span: &Span| {
            span.last > snapshot.last_index && ends.get(&span.term) < Some(&span.last)
        };
        for span in gather.aside.spans().filter(is_new) {
            if !spans.last_mut().is_some_and(|last| last.absorb(&span)) {
                spans.push(span);
            }
        }
        spans.truncate(SPANS_MAX);
        holdings.spans = spans;
        gather.holdings.insert(own, (now, holdings.clone()));
        Ok(holdings)
    }

    pub(super) fn take_holdings(&mut self, from: NodeId, holdings: Holdings) -> Result<()> {
        if self.raft.is_in_lease() {
            return Ok(());
        }
        let (gather, now) = self.gather();
        let earlier = gather.holdings.insert(from, (now, holdings.clone()));
        if earlier.is_some_and(|(_, earlier)| earlier == holdings) {
            return Ok(());
        }
        self.fetch().map(drop)
    }

    fn wanted(&mut self) -> Result<Option<Wanted>> {
        let ends = match self.term_ends() {
            Err(Error::Purged { .. }) => return Ok(None),
            ends => ends?,
        };
        let all = self.gather().0.holdings.values();
        let spans = Vec::from_iter(all.flat_map(|(_, held)| &held.spans).copied());
        let wanted = next_wanted(&ends, &spans);
        Ok(wanted.filter(|wanted| self.raft.may_adopt(wanted.first.index, &self.store)))
    }

    /// Asks for the next entries, unless some are on their way to this member or to its disk.
    /// Returns whether it has.
    pub(super) fn fetch(&mut self) -> Result<bool> {
        let is_idle = |it: &Gather| !it.holdings.is_empty() && it.asked.is_none();
        let may_fetch = self.repairer.as_ref().is_some_and(|it| is_idle(&it.gather))
            // It could not be elected with them.
            && self.raft.doubt() != Some(Doubt::Votes)
            && rule!(EntriesAreGatheredWithoutALeader);
        let Some(wanted) = (if may_fetch { self.wanted()? } else { None }) else {
            return Ok(false);
        };
        let own = self.settings.config.raft.id;
        let (gather, now) = self.gather();
        let has_it = |held: &Holdings| held.spans.iter().any(|span| span.has(wanted.first));
        let holders = gather.holdings.iter().filter(|(_, (_, held))| has_it(held));
        let holders = Vec::from_iter(holders.map(|(id, _)| *id));
        gather.asked = Some((wanted, now));
        if holders.contains(&own) {
            let entries = self.entries_for_repair(wanted.first)?;
            return self.take_fetched(own, entries).map(|()| true);
        }
        let holder = holders[gather.attempts % holders.len()];
        gather.attempts += 1;
        self.send_note(holder, Note::Fetch(wanted.first));
        Ok(true)
    }

    /// Entries of one term from `first` on, from the log or the files set aside.
    pub(super) fn entries_for_repair(&mut self, first: Position) -> Result<Vec<Entry>> {
        let bytes_max = self
            .settings
            .config
            .raft
            .append_bytes_max
            .min(FETCH_BYTES_MAX);
        let mut entries = match self.store.entries(first.index, bytes_max) {
            Err(Error::Purged { .. } | Error::Unavailable { .. }) => Vec::new(),
            entries => entries?,
        };
        if entries.first().map(Position::of) != Some(first) {
            let dir = self.store.directory();
            entries = self.gather().0.aside.entries(&dir, first)?;
        }
        let of_term = entries.iter().take_while(|entry| entry.term == first.term);
        Ok(fitting(of_term, bytes_max))
    }

    pub(super) fn take_fetched(&mut self, from: NodeId, mut entries: Vec<Entry>) -> Result<()> {
        let first = entries.first().map(Position::of);
        let asked = &mut self.gather().0.asked;
        if asked
            .take_if(|(wanted, _)| Some(wanted.first) == first)
            .is_none()
        {
            return Ok(());
        }
        // Again, because the log may have changed since the request.
        let Some(wanted) = self.wanted()?.filter(|wanted| Some(wanted.first) == first) else {
            return Ok(());
        };
        entries.retain(|entry| entry.index <= wanted.last);
        self.raft.adopt(&entries, &self.store)?;
        let (gather, now) = self.gather();
        gather.advanced_tick = now;
        let first = wanted.first.index;
        let last = first + (entries.len() as u64 - 1);
        (self.host.env).observe_repair(RepairEvent::Fetched { from, first, last });
        Ok(())
    }
}
