//! Chooses which of the check's messages a report quotes. Only this file looks at a message, and
//! only after the search has ended.

use super::cause::Cause;
use super::events::Events;

/// At most this many examples of one kill window are shown.
const EXAMPLES_MAX: usize = 4;

pub(super) struct Quotes {
    /// The check words even one state differently each time, so all messages read alike.
    messages_vary: bool,
}

impl Quotes {
    /// `repeats`: pairs of messages about the same state.
    pub fn new(repeats: &[[String; 2]]) -> Self {
        let messages_vary = repeats.iter().any(|[a, b]| kind_of(a) != kind_of(b));
        Quotes { messages_vary }
    }

    /// Whether a report gains nothing by quoting both messages.
    pub fn read_alike(&self, one: &str, other: &str) -> bool {
        self.messages_vary || kind_of(one) == kind_of(other)
    }

    /// The examples to show for a cause. A kill window has one for each kind of message, and a tear
    /// at its end adds none if it reads like the kill.
    pub fn examples(&self, events: &Events<'_>, mut cause: Cause) -> Vec<Cause> {
        let says = |cause: &Cause, message: &str| self.read_alike(&cause.smallest.message, message);
        if cause.kill_before.iter().any(|kill| says(&cause, kill)) {
            return Vec::new();
        }
        let later = std::mem::take(&mut cause.later_kills);
        let mut examples = vec![cause];
        for kill in later {
            if examples.len() < EXAMPLES_MAX && !examples.iter().any(|it| says(it, &kill.message)) {
                let (syncs, end) = (&examples[0].found_with, examples[0].kill_window_end);
                examples.push(Cause::of_kill(events, kill, syncs, end));
            }
        }
        examples
    }
}

/// The beginning of a check's message, without its numbers. A report quotes one message of each
/// kind.
pub fn kind_of(message: &str) -> String {
    let letters = message.chars().filter(|c| !c.is_ascii_digit());
    letters.take(60).collect()
}
