//! Takes the messages of one process, and makes its result of them.

use std::io;
use std::sync::OnceLock;

use afterimage_disk::explore::launcher::{
    CallingThread, Deed, Launch, LaunchReport, Launched, StopKind,
};
use afterimage_disk::recording::on_behalf_of;
use xxhash_rust::xxh3::xxh3_64;

use super::blocked::Blocked;
use super::channel::{Frame, Message, Sender};
use super::panics::Panics;
use super::record::decode_points;
use super::remote::{Request, Server};
use super::stuck::{self, Halt, Waiter};

/// Rough costs in a test's build, for `Launched::cost_us`.
const PROCESS_US: u64 = 2500;
const THREAD_US: u64 = 400;
const MESSAGE_US: u64 = 90;
const BYTES_PER_US: usize = 30;

pub(super) struct Transcript<'a> {
    launch: &'a Launch,
    report: &'a mut dyn FnMut(LaunchReport),
    /// The thread that a trace has named last.
    last_thread: String,
    calls: Vec<String>,
    waiters: Vec<(CallingThread, Waiter)>,
    pub blocked: Blocked,
    panics: Panics,
    cost_us: u64,
    end: Option<(Launched, Option<Halt>)>,
}

pub(super) fn in_sequence(first: Option<String>, second: Option<String>) -> Option<String> {
    first
        .into_iter()
        .chain(second)
        .reduce(|first, second| format!("{first}; then: {second}"))
}

impl<'a> Transcript<'a> {
    pub fn new(launch: &'a Launch, report: &'a mut dyn FnMut(LaunchReport)) -> Self {
        Transcript {
            launch,
            report,
            last_thread: String::new(),
            calls: Vec::new(),
            waiters: Vec::new(),
            blocked: Blocked::default(),
            panics: Panics::default(),
            cost_us: PROCESS_US,
            end: None,
        }
    }

    pub fn take(&mut self, frame: Frame<Message>, server: &mut Server) -> io::Result<()> {
        let (stack, bytes) = (frame.stack.addresses(), frame.bytes);
        self.cost_us += MESSAGE_US;
        match frame.message {
            Message::File(sender, request) => {
                let thread = self.note_time(sender);
                self.calls
                    .extend(self.launch.wants_calls.then(|| match bytes.len() {
                        0 => format!("{thread}: {request:?}"),
                        len => format!(
                            "{thread}: {request:?}, {len} bytes, hash {:016x}",
                            xxh3_64(&bytes)
                        ),
                    }));
                if request.changes() {
                    self.turn(thread, &stack, Deed::Changes);
                } else if matches!(request, Request::Open(_)) {
                    self.turn(thread, &stack, Deed::Opens);
                }
                on_behalf_of(stack, || server.answer(&request, &bytes))?;
                self.cost_us +=
                    ((bytes.len() + std::mem::take(&mut server.bytes_read)) / BYTES_PER_US) as u64;
            }
            Message::Ack(sender, ack) => {
                let thread = self.note_time(sender);
                self.calls.extend(
                    self.launch
                        .wants_calls
                        .then(|| format!("{thread}: ack {}", ack.text)),
                );
                self.turn(thread, &stack, Deed::Changes);
                on_behalf_of(stack, || (self.report)(LaunchReport::Ack(ack)));
            }
            Message::Note(id, deed) => {
                self.last_thread.clear();
                self.turn(format!("thread {}", id + 1), &stack, deed);
            }
            Message::Waits(thread, waiter) => {
                self.waiters.push((CallingThread { thread, stack }, waiter));
            }
            Message::Blocked(thread, wait) => {
                self.blocked.add(CallingThread { thread, stack }, wait);
            }
            Message::Panics(id, text) => self.panics.begin(id, text),
            Message::Catches(id) => self.panics.catch(id, stack),
            Message::End(launched, halt) => {
                self.end = Some((
                    Launched {
                        points: decode_points(&bytes),
                        ..*launched
                    },
                    halt,
                ));
            }
            Message::Ready { .. } | Message::Holders(_) => {
                return Err(io::ErrorKind::InvalidData.into());
            }
        }
        Ok(())
    }

    /// Returns the sender's name.
    fn note_time(&mut self, sender: Sender) -> String {
        (self.report)(LaunchReport::Age(
            self.launch.age_ns.saturating_add(sender.now_ns),
        ));
        sender.thread
    }

    fn turn(&mut self, thread: String, stack: &[usize], deed: Deed) {
        let is_repeat = deed == Deed::Changes
            && std::mem::replace(&mut self.last_thread, thread.clone()) == thread;
        if self.launch.wants_stacks && !is_repeat {
            (self.report)(LaunchReport::Turn(
                CallingThread {
                    thread,
                    stack: stack.to_vec(),
                },
                deed,
            ));
        }
    }

    /// What the process has reported at its end, if it has ended in order.
    pub fn end(&self) -> Option<&Launched> {
        self.end.as_ref().map(|(launched, _)| launched)
    }

    /// `hang`: the first report of a hang.
    pub fn finish(self, hang: &OnceLock<String>) -> Launched {
        let killed = || Launched {
            lacks_points: true,
            ..Launched::default()
        };
        let (mut launched, halt) = self.end.unwrap_or_else(|| (killed(), None));
        launched.cost_us += self.cost_us + THREAD_US * launched.threads.len() as u64;
        let stuck = halt.map(|halt| {
            let describe = || stuck::describe(halt, &self.waiters);
            if halt == Halt::Hang {
                hang.get_or_init(describe).clone()
            } else {
                describe()
            }
        });
        let deadlock = self.blocked.deadlock(&launched);
        if deadlock.is_some() {
            launched.error_kind = StopKind::Failure;
        } else if launched.error_kind == StopKind::TypedError && self.panics.first(false).is_some()
        {
            // The closure's error may be only the consequence of a worker's failed assertion.
            launched.error_kind = StopKind::Text;
        }
        let error = launched.error.or(stuck).or(deadlock);
        let caught_panic = self.panics.first(true);
        // A panic that was caught may still be the cause of an error.
        let panic = self
            .panics
            .first(false)
            .or_else(|| error.as_ref().and(caught_panic.clone()));
        Launched {
            error: in_sequence(panic, error),
            caught_panic,
            blocked: self.blocked.suspects(),
            calls: self.calls,
            ..launched
        }
    }
}
