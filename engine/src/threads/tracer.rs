//! Reports a store's events to the `tracing` crate. Open the store on a [`Tracer::host`] to use it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tracing::{Span, debug, debug_span, error, info, info_span, trace, trace_span, warn};

use crate::event::{Event, Phase, Why};
use crate::host::{Env, Host};
use crate::repair::RepairEvent;

/// Turns the events of a host into spans and events with the target `afterimage`.
///
/// Each [`Phase`] of the store's work has a span, from its first file operation to its last:
/// `recovery` (info); `roll`, `truncate`, `snapshot_save`, `snapshot_install`, `clean`, `prepare`
/// (debug); `append`, `hard_state` (trace). A phase may move between threads, so spans are not
/// entered. If an error interrupts a phase, its span closes when that phase next begins, or when a
/// failed write or sync stops (*poisons*) the store.
///
/// Without an interested subscriber, an event costs one or two atomic loads.
pub struct Tracer {
    inner: Arc<dyn Env>,
    spans: Mutex<BTreeMap<Phase, Span>>,
    /// The number of open spans, so that the lock is not taken if there are none.
    open: AtomicUsize,
}

impl Tracer {
    /// The host, with its events traced.
    pub fn host(host: Host) -> Host {
        Host {
            fs: host.fs,
            env: Arc::new(Tracer {
                inner: host.env,
                spans: Mutex::default(),
                open: AtomicUsize::new(0),
            }),
        }
    }

    fn spans(&self) -> MutexGuard<'_, BTreeMap<Phase, Span>> {
        self.spans.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin(&self, phase: Phase) {
        let span = span(phase);
        if !span.is_disabled() {
            let mut spans = self.spans();
            spans.insert(phase, span);
            self.open.store(spans.len(), Ordering::Relaxed);
        }
    }

    /// Closes the span of `phase`, or all spans if it is `None`.
    fn end(&self, phase: Option<Phase>) {
        if self.open.load(Ordering::Relaxed) > 0 {
            let mut spans = self.spans();
            match phase {
                Some(phase) => drop(spans.remove(&phase)),
                None => spans.clear(),
            }
            self.open.store(spans.len(), Ordering::Relaxed);
        }
    }
}

fn span(phase: Phase) -> Span {
    match phase {
        Phase::Recovery => info_span!(target: "afterimage", "recovery"),
        Phase::Append => trace_span!(target: "afterimage", "append"),
        Phase::HardState => trace_span!(target: "afterimage", "hard_state"),
        Phase::Roll => debug_span!(target: "afterimage", "roll"),
        Phase::Truncate => debug_span!(target: "afterimage", "truncate"),
        Phase::Prepare => debug_span!(target: "afterimage", "prepare"),
        Phase::SnapshotSave => debug_span!(target: "afterimage", "snapshot_save"),
        Phase::SnapshotInstall => debug_span!(target: "afterimage", "snapshot_install"),
        Phase::Clean => debug_span!(target: "afterimage", "clean"),
    }
}

impl Env for Tracer {
    fn now_ms(&self) -> i64 {
        self.inner.now_ms()
    }

    fn random(&self) -> u64 {
        self.inner.random()
    }

    fn wants_entries(&self) -> bool {
        self.inner.wants_entries()
    }

    fn observe(&self, event: Event) {
        match &event {
            Event::Begin(phase) => self.begin(*phase),
            Event::End(phase) => self.end(Some(*phase)),
            event => trace_event(event),
        }
        if let Event::Poisoned = event {
            self.end(None);
        }
        self.inner.observe(event);
    }
}

fn trace_event(event: &Event) {
    match event {
        Event::Decided { what } => debug!(target: "afterimage", "{what}"),
        Event::Repair(event) => match **event {
            RepairEvent::Scrubbed { .. } => trace!(target: "afterimage", "{event}"),
            _ => warn!(target: "afterimage", "{event}"),
        },
        Event::Recovered(report) => {
            info!(
                target: "afterimage",
                first_index = report.first_index.0,
                last_index = report.last_index.0,
                proven_index = report.proven_index.0,
                commit_hint = report.commit_hint.0,
                term = report.hard_state.term.0,
                "recovered"
            );
            if let Some((path, offset)) = &report.torn_tail {
                let path = path.display();
                let ambiguous = report.ambiguous_tail;
                warn!(target: "afterimage", %path, offset, ambiguous, "torn tail");
            }
            if report.bad_hard_state_slot {
                warn!(target: "afterimage", "a slot of the hard state was bad");
            }
        }
        Event::Durable { index } => trace!(target: "afterimage", index = index.0, "durable"),
        Event::Truncated { from } => info!(target: "afterimage", from = from.0, "truncated"),
        Event::HardStateDurable { hard_state } => debug!(
            target: "afterimage",
            term = hard_state.term.0,
            vote = hard_state.vote.map(|id| id.0),
            "hard state"
        ),
        Event::SegmentCreated { base, generation } => {
            debug!(target: "afterimage", base = base.0, generation, "segment begun");
        }
        Event::SnapshotSaved { meta } => info!(
            target: "afterimage",
            last_index = meta.last_index.0,
            last_term = meta.last_term.0,
            "snapshot saved"
        ),
        Event::SnapshotInstalled { meta, kept_suffix } => info!(
            target: "afterimage",
            last_index = meta.last_index.0,
            last_term = meta.last_term.0,
            kept_suffix,
            "snapshot installed"
        ),
        Event::Purged { first, segments } => {
            info!(target: "afterimage", first_index = first.0, segments, "purged");
        }
        Event::Stalled => warn!(target: "afterimage", "no space: the log waits for it"),
        Event::PutOff { why } => warn!(target: "afterimage", why, "failed, tried again later"),
        Event::Poisoned => error!(
            target: "afterimage",
            "a write or a sync failed: nothing is acknowledged until the store is opened again"
        ),
        Event::RoleChanged {
            term,
            role,
            leader,
            why,
        } => info!(
            target: "afterimage",
            term = term.0,
            ?role,
            leader = leader.map(|id| id.0),
            why = why.map(Why::name),
            "role"
        ),
        Event::Voted { term, candidate } => {
            info!(target: "afterimage", term = term.0, candidate = candidate.0, "vote");
        }
        Event::MembershipChanged { index, membership } => info!(
            target: "afterimage",
            index = index.0,
            voters = ?membership.voters,
            learners = ?membership.learners,
            "membership"
        ),
        Event::Restored { last_index, .. } => {
            info!(target: "afterimage", last_index = last_index.0, "state restored");
        }
        Event::Committed { index, term } => {
            trace!(target: "afterimage", index = index.0, term = term.0, "committed");
        }
        Event::Begin(_)
        | Event::End(_)
        | Event::Appended { .. }
        | Event::TruncateRequested { .. }
        | Event::HardStateSubmitted { .. }
        | Event::Applied { .. } => {}
    }
}
