//! Makes the calls that a store must refuse.

use std::io;

use afterimage_engine::store::{Batch, Store};
use afterimage_engine::{Entry, Error, Index, Term};
use afterimage_sim::plan::HostSetup;

use super::audit::Audit;
use super::data::meta;
use crate::check::one_store::probes::{Audited, demand};

impl Audit<'_> {
    pub(super) fn misuse(&mut self) -> Audited {
        let (store, last, (covered, covered_term)) =
            (self.store, self.mirror.last, self.mirror.snapshot);
        let term = self
            .mirror
            .log
            .get(&last)
            .map_or(covered_term, |it| it.term);
        let submit = |entries: &[(Term, Index)]| {
            let entries = entries
                .iter()
                .map(|(term, index)| Entry::command(*index, *term, []));
            store.submit(Batch::from(Vec::from_iter(entries))).map(drop)
        };
        let (what, result) = match self.rng.below(7) {
            0 => ("an append after a gap", submit(&[(term, last + 2)])),
            1 => (
                "a batch with a gap",
                submit(&[(term, last + 1), (term, last + 3)]),
            ),
            2 => (
                "a batch whose terms fall",
                submit(&[(term.next(), last + 1), (term, last + 2)]),
            ),
            3 if term > Term(0) => (
                "an entry of an older term",
                submit(&[(Term(term.0 - 1), last + 1)]),
            ),
            4 if covered > Index(0) => {
                ("an append inside the snapshot", submit(&[(term, covered)]))
            }
            5 => (
                "a snapshot of entries that are not durable",
                begin_save(store, store.durable_index().next()),
            ),
            _ => (
                "a truncation inside the snapshot",
                store.truncate_suffix(covered).map(drop),
            ),
        };
        match result {
            Err(Error::Misuse(_)) => Ok(()),
            result => demand(
                result.map(|()| false)?,
                format_args!("{what} is not refused"),
            ),
        }
    }
}

fn begin_save(store: &Store, last: Index) -> Result<(), Error> {
    let mut job = store.save_snapshot(
        meta(last, Term(1), HostSetup::default()),
        Box::new(io::empty()),
    );
    job.step().transpose().map(drop)
}

/// Whether a poisoned store takes no further change.
pub(super) fn refuses_changes(store: &Store) -> bool {
    let status = store.status();
    let mut install = store.install(meta(
        status.last_index.next(),
        Term(1),
        HostSetup::default(),
    ));
    let results = [
        store.submit(Batch::default()).map(drop),
        store.truncate_suffix(status.last_index.next()).map(drop),
        store.writer().step().map(drop),
        begin_save(store, status.durable_index),
        install.step().map(drop),
    ];
    results.iter().all(|it| matches!(it, Err(Error::Poisoned)))
        && !store.writer().has_work()
        && !store.preallocator().has_work()
        && !store.hint_writer().has_work()
}
