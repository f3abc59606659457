//! A panic that ends a worker fails the run, because the closure may never hear of it. A panic that the
//! store catches does not. The call stack at the catch tells them apart.

use std::collections::BTreeMap;
use std::panic;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use super::channel::Message;
use super::scheduler::{Id, Step};
use super::symbols::SYMBOLS;
use super::{baton, process};
use crate::linux::lock;

/// The number of workers' panics that have not been caught yet.
static UNWINDING: AtomicU32 = AtomicU32::new(0);
/// The end of a process waits for so many turns of those.
const UNWINDING_TURNS_MAX: u32 = 100;

/// Has the processes of this template report each panic of a worker.
pub(super) fn watch() {
    let former = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if let Some(id @ 1..) = baton::me() {
            baton::inside(|| UNWINDING.fetch_add(1, SeqCst));
            let text = info.to_string().replace(":\n", ": ").replace('\n', ": ");
            process::report(&Message::Panics(
                id,
                format!("{} {text}", baton::own_name()),
            ));
        }
        former(info);
    }));
}

pub(super) fn on_catch() {
    if let Some(id @ 1..) = baton::me() {
        UNWINDING.store(UNWINDING.load(SeqCst).saturating_sub(1), SeqCst);
        process::report(&Message::Catches(id));
    }
}

/// Gives way while a worker unwinds, because the store may be about to catch that panic.
pub(super) fn await_catches() {
    for _ in (0..UNWINDING_TURNS_MAX).take_while(|_| baton::inside(|| UNWINDING.load(SeqCst) > 0)) {
        baton::inside(|| baton::table().scheduler.end_holds());
        baton::step(Step::Yield);
    }
}

/// The panics of one process's workers, in their order.
#[derive(Default)]
pub(super) struct Panics(Vec<Panic>);

struct Panic {
    thread: Id,
    text: String,
    /// `None` while it unwinds.
    is_handled: Option<bool>,
}

impl Panics {
    pub fn begin(&mut self, thread: Id, text: String) {
        self.0.push(Panic {
            thread,
            text,
            is_handled: None,
        });
    }

    /// A panic that is resumed is caught again, perhaps on another thread.
    pub fn catch(&mut self, thread: Id, stack: Vec<usize>) {
        static KNOWN: Mutex<BTreeMap<Vec<usize>, bool>> = Mutex::new(BTreeMap::new());
        let is_handled = *lock(&KNOWN)
            .entry(stack)
            .or_insert_with_key(|it| is_caught_by_store(it));
        let own = self
            .0
            .iter()
            .rposition(|it| it.thread == thread && it.is_handled.is_none());
        if let Some(at) = own.or(self.0.len().checked_sub(1).filter(|_| !is_handled)) {
            self.0[at].is_handled = Some(is_handled);
        }
    }

    /// The text of the first panic that the store has handled, or of the first other one.
    pub fn first(&self, is_handled: bool) -> Option<String> {
        let found = self
            .0
            .iter()
            .find(|it| it.is_handled.unwrap_or(false) == is_handled);
        found.map(|it| it.text.clone())
    }
}

/// std runs a thread's closure within a marker function, and catches its panic outside that. The end of
/// a task of tokio counts as that of a thread.
fn is_caught_by_store(stack: &[usize]) -> bool {
    const CATCHING: [&str; 4] = [
        "rust_panic_cleanup",
        "rust_try",
        "3std9panicking",
        "3std5panic",
    ];
    let is_catching = |name: &&str| CATCHING.iter().any(|it| name.contains(it));
    let names = Vec::from_iter(stack.iter().map(|it| SYMBOLS.caller(*it)));
    let catcher = names
        .iter()
        .copied()
        .skip_while(|it| !is_catching(it))
        .find(|it| !is_catching(it));
    catcher.is_some_and(|it| !it.contains("5tokio7runtime4task"))
        && names
            .iter()
            .any(|it| it.contains("rust_begin_short_backtrace"))
}
