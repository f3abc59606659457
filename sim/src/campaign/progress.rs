//! Tells a person at a terminal how far a campaign is. It writes whole lines, because other tests
//! print to the same terminal, and directly, because `cargo test` holds back `eprintln!`.

use std::fmt;
use std::io::{IsTerminal, Stderr, Write, stderr};
use std::time::{Duration, Instant};

/// A shorter campaign prints nothing.
const FIRST: Duration = Duration::from_secs(1);
const EVERY: Duration = Duration::from_secs(3);

pub(super) struct Progress<W = Stderr> {
    terminal: Option<W>,
    name: String,
    began: Instant,
    due: Duration,
}

impl Progress {
    #[allow(clippy::disallowed_methods)] // No run and no report reads it.
    pub fn new(protocol: &str) -> Self {
        let thread = std::thread::current();
        let test = thread.name().filter(|name| *name != "main");
        Progress {
            terminal: Some(stderr()).filter(IsTerminal::is_terminal),
            name: test.unwrap_or(protocol).to_owned(),
            began: Instant::now(),
            due: FIRST,
        }
    }
}

impl<W: Write> Progress<W> {
    pub fn show(&mut self, text: fmt::Arguments<'_>) {
        self.show_at(self.began.elapsed(), text);
    }

    fn show_at(&mut self, now: Duration, text: fmt::Arguments<'_>) {
        if let Some(terminal) = self.terminal.as_mut().filter(|_| now >= self.due) {
            self.due = now + EVERY;
            let line = format!("{:>5} s  {}: {text}\n", now.as_secs(), self.name);
            // A terminal that has gone away must not fail the test.
            let _ = terminal.write_all(line.as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_begin_after_a_second_and_keep_their_distance() {
        let Progress { began, due, .. } = Progress::new("");
        let (terminal, name) = (Some(Vec::new()), "abd".to_owned());
        let mut progress = Progress {
            terminal,
            name,
            began,
            due,
        };
        for n in 0..12 {
            progress.show_at(Duration::from_millis(500 * n), format_args!("{n} seeds"));
        }
        let shown = String::from_utf8(progress.terminal.unwrap()).unwrap();
        assert_eq!(shown, "    1 s  abd: 2 seeds\n    4 s  abd: 8 seeds\n");
    }
}
