//! The spans and events that a `tracing` subscriber gets from `Tracer`, while a store is opened,
//! appends, saves a snapshot and fails.

use std::fmt::{Debug, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use afterimage_engine::store::{Options, Report, Store, Writer};
use afterimage_engine::threads::Tracer;
use afterimage_engine::{Error, Step};
use afterimage_testing::{Op, StoreExt, Switch, batch, failing, host, meta};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Level, Metadata, Subscriber};

/// A subscriber that notes a line for each event, `+name` when a span opens and `-name` when it
/// closes.
#[derive(Clone, Default)]
struct Notes {
    lines: Arc<Mutex<Vec<String>>>,
    open: Arc<Mutex<Vec<(u64, &'static str)>>>,
    next: Arc<AtomicU64>,
}

#[derive(Default)]
struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" => self.0.insert_str(0, &format!("{value:?}")),
            name => write!(self.0, " {name}={value:?}").unwrap(),
        }
    }
}

impl Notes {
    fn push(&self, line: String) {
        self.lines.lock().unwrap().push(line);
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.lines.lock().unwrap())
    }
}

impl Subscriber for Notes {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "afterimage" && *metadata.level() <= Level::DEBUG
    }
    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let id = self.next.fetch_add(1, Ordering::Relaxed) + 1;
        let name = span.metadata().name();
        self.open.lock().unwrap().push((id, name));
        self.push(format!("+{name}"));
        Id::from_u64(id)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        self.push(format!("{} {}", event.metadata().level(), line.0));
    }
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
    fn try_close(&self, id: Id) -> bool {
        let mut open = self.open.lock().unwrap();
        if let Some(at) = open.iter().position(|(other, _)| *other == id.into_u64()) {
            let (_, name) = open.remove(at);
            self.push(format!("-{name}"));
        }
        true
    }
}

/// Opens a traced store whose file syncs fail while `sync_fails` is on.
fn open(sync_fails: &Switch, dir: &Path) -> (Store, Report) {
    let options = Options {
        segment_bytes: 1024,
        ..Options::default()
    };
    let host = Tracer::host(host(failing(Op::Sync, sync_fails)));
    Store::open(host, dir, options).run().unwrap()
}

fn append(store: &Store, writer: &mut Writer, index: u64) -> Result<(), Error> {
    store.submit(batch(index, 300))?;
    while writer.step()? != Step::Idle {}
    Ok(())
}

#[test]
fn each_phase_of_a_store_is_traced() {
    let notes = Notes::default();
    tracing::subscriber::with_default(notes.clone(), || check_notes(&notes));
}

fn check_notes(notes: &Notes) {
    let dir = tempfile::tempdir().unwrap();
    let sync_fails = Switch::default();
    let (store, _) = open(&sync_fails, dir.path());
    assert_eq!(
        notes.take(),
        [
            "+recovery",
            "DEBUG no hard state, no log, no snapshot: a new store",
            "INFO recovered first_index=1 last_index=0 proven_index=0 commit_hint=0 term=0",
            "-recovery",
        ],
    );
    let mut writer = store.writer();
    for index in 1..=3 {
        append(&store, &mut writer, index).unwrap();
    }
    assert_eq!(
        notes.take(),
        [
            "+roll",
            "DEBUG segment begun base=1 generation=1",
            "-roll",
            // A roll starts a new segment. The second append needs none, and logs nothing.
            "+roll",
            "DEBUG segment begun base=3 generation=2",
            "-roll",
        ],
    );
    store.save(meta(1, 3), Vec::new());
    store.clean();
    assert_eq!(
        notes.take(),
        [
            "+snapshot_save",
            "INFO snapshot saved last_index=3 last_term=1",
            "-snapshot_save",
            "+clean",
            "INFO purged first_index=3 segments=1",
            "-clean",
        ],
    );
    sync_fails.set(true);
    assert!(append(&store, &mut writer, 4).is_err());
    let poisoned =
        "ERROR a write or a sync failed: nothing is acknowledged until the store is opened again";
    assert_eq!(notes.take(), [poisoned]);
    sync_fails.set(false);
    drop((writer, store));
    let (store, report) = open(&sync_fails, dir.path());
    let lines = notes.take();
    assert_eq!(lines.first().map(String::as_str), Some("+recovery"));
    assert!(lines.contains(&format!("DEBUG {}", report.decisions[0])));
    let mut writer = store.writer();
    // The record whose sync failed was recovered. With it, the segment is full.
    let next = report.last_index.next().0;
    append(&store, &mut writer, next).unwrap();
    sync_fails.set(true);
    assert!(append(&store, &mut writer, next + 1).is_err());
    // The span of a roll that failed is closed too.
    assert!(notes.open.lock().unwrap().is_empty());
    assert_eq!(notes.take().last().map(String::as_str), Some("-roll"));
}
