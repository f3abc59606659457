//! Shows the progress of long commands on stderr: a bar on a terminal, otherwise periodic lines.

use std::fmt;
use std::io::IsTerminal;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};

use crate::clock::Stopwatch;
use crate::out;

/// The time until the first line in a log file. Shorter work needs no line.
const LINE_FIRST: Duration = Duration::from_secs(1);
const LINE_EVERY: Duration = Duration::from_secs(5);
/// One item may take minutes. After this long without a line, a log says that the work goes on.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// How often the bar is drawn, so that its clock moves even while a seed takes long.
const TICK: Duration = Duration::from_millis(250);

pub struct Progress {
    what: &'static str,
    total: Option<u64>,
    done: u64,
    clock: Stopwatch,
    show: Show,
}

enum Show {
    Bar(ProgressBar),
    Lines {
        due: Duration,
        /// Tells [`break_silence`] of each line.
        printed: mpsc::Sender<()>,
    },
}

impl Progress {
    /// `what` names the items that are counted, for example "seeds".
    pub fn new(what: &'static str, total: Option<u64>) -> Self {
        let show = if std::io::stderr().is_terminal() {
            Show::Bar(bar(what, total))
        } else {
            Show::Lines {
                due: LINE_FIRST,
                printed: break_silence(what),
            }
        };
        Progress {
            what,
            total,
            done: 0,
            clock: Stopwatch::start(),
            show,
        }
    }

    /// One more item is done. `note` is called only if it is shown.
    pub fn advance(&mut self, note: impl FnOnce() -> String) {
        self.set_done(self.done + 1, note);
    }

    pub fn set_note(&mut self, note: impl FnOnce() -> String) {
        self.set_done(self.done, note);
    }

    /// Sets the count of finished items. `note` is appended verbatim: include a separator.
    pub fn set_done(&mut self, done: u64, note: impl FnOnce() -> String) {
        self.done = done;
        let now = self.clock.elapsed();
        match &mut self.show {
            Show::Bar(bar) => {
                bar.set_position(self.done);
                bar.set_message(note());
            }
            Show::Lines { due, printed } if now >= *due => {
                // Without its thread, the log only lacks the reminders.
                _ = printed.send(());
                *due = now + LINE_EVERY;
                let of = self.total.map_or(String::new(), |n| format!(" of {n}"));
                let what = counted(self.what, self.total.unwrap_or(done));
                let s = now.as_secs();
                out::note(&format!("{s:>5} s  {done}{of} {what}{}", note()));
            }
            Show::Lines { .. } => {}
        }
    }

    /// Calls `print` while the bar is hidden, so that the two do not mix.
    pub fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        match &self.show {
            Show::Bar(bar) => bar.suspend(print),
            Show::Lines { .. } => print(),
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Show::Bar(bar) = &self.show {
            bar.finish_and_clear();
        }
    }
}

/// The plural `what` as it follows this number.
fn counted(what: &str, number: u64) -> String {
    match (number, what.strip_suffix("ies"), what.strip_suffix('s')) {
        (1, Some(stem), _) => format!("{stem}y"),
        (1, None, Some(singular)) => singular.to_owned(),
        _ => what.to_owned(),
    }
}

/// Starts a thread that prints a line after each long silence, until the result is dropped.
fn break_silence(what: &'static str) -> mpsc::Sender<()> {
    let (sender, lines) = mpsc::channel();
    let clock = Stopwatch::start();
    let watch = move || {
        loop {
            match lines.recv_timeout(SILENCE_MAX) {
                Ok(()) => {}
                Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {
                    let s = clock.elapsed().as_secs();
                    out::note(&format!("{s:>5} s  still running {what}"));
                }
            }
        }
    };
    if let Err(error) = std::thread::Builder::new().spawn(watch) {
        out::note(&format!("warning: cannot show the progress: {error}"));
    }
    sender
}

fn bar(what: &'static str, total: Option<u64>) -> ProgressBar {
    // Text that does not fit into a narrow terminal is cut: a bar of two lines would leave traces
    // when it is drawn again.
    let template = match total {
        Some(_) => "{elapsed:>4} {bar:16} {pos}/{len} {what}, {eta} left{wide_msg}",
        None => "{elapsed:>4} {spinner} {pos} {what}{wide_msg}",
    };
    let noun = move |state: &ProgressState, out: &mut dyn fmt::Write| {
        // The bar is drawn into a string, which takes any text.
        _ = out.write_str(&counted(what, total.unwrap_or(state.pos())));
    };
    let style = ProgressStyle::with_template(template).expect("a literal template");
    let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr())
        .with_style(style.with_key("what", noun));
    bar.enable_steady_tick(TICK);
    bar
}

#[test]
fn one_item_is_named_in_the_singular() {
    assert_eq!(counted("seeds", 1), "seed");
    assert_eq!(counted("recoveries", 1), "recovery");
    assert_eq!([0, 2].map(|number| counted("seeds", number)), ["seeds"; 2]);
}
