//! What the simulation, the trace and the checkers need to know of the messages that members send
//! each other. A protocol has its own type of messages, which implements [`Wire`].

use std::collections::BTreeSet;
use std::fmt::{self, Write};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};

use afterimage_host::{Index, NodeId, Term};

/// The trace shows this many characters of a message. The data of its entries would fill pages.
const SHOWN_CHARS: usize = 160;

/// A protocol's message. All methods have defaults, so `impl Wire for MyMessage {}` is enough.
pub trait Wire: fmt::Debug + Send + Sync {
    /// Its name in traces and plans: the name of its variant, if it is an enum.
    fn kind(&self) -> &'static str {
        variant_name(&self)
    }

    /// Its approximate size on the network.
    fn bytes(&self) -> u64 {
        64
    }

    /// What the message asserts about its sender's Raft state. The Raft checkers verify it.
    fn claim(&self, _from: NodeId, _to: NodeId) -> Claim {
        Claim::Nothing
    }

    /// Adds the whole message to the digest of the run: two runs are the same if they send the same
    /// messages.
    fn digest(&self, mut digest: &mut dyn Hasher) {
        format!("{self:?}").hash(&mut digest);
    }

    /// What the trace shows after the receiver's name. By default, this is the beginning of the
    /// `Debug` text.
    fn show(&self, f: &mut dyn Write) -> fmt::Result {
        let text = format!("{self:?}");
        match text.char_indices().nth(SHOWN_CHARS) {
            Some((end, _)) => write!(f, "{}...", &text[..end]),
            None => f.write_str(&text),
        }
    }

    /// A labelled quantity, such as a number of entries. A campaign reports each label's maximum.
    fn watermark(&self) -> Option<(&'static str, u64)> {
        None
    }
}

/// What a message claims about its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub enum Claim {
    /// No claim that the receiver relies on, as in a mere query.
    #[default]
    Nothing,
    /// The sender answers in this term.
    Answers(Term),
    /// The sender leads in this term, and has sent the receiver its log up to this index.
    Leads(Term, Option<Index>),
    /// The sender leads in this term, and tells the receiver to lead in the next one.
    HandsOver(Term),
    /// The sender votes for this node in this term.
    Votes(Term, NodeId),
    /// The sender's log is durable, and the same as the log of this term's leader, up to here.
    Accepts(Term, Index),
}

impl Claim {
    /// The term of the claim.
    pub fn term(self) -> Option<Term> {
        match self {
            Claim::Nothing => None,
            Claim::Answers(term)
            | Claim::Leads(term, _)
            | Claim::HandsOver(term)
            | Claim::Votes(term, _)
            | Claim::Accepts(term, _) => Some(term),
        }
    }
}

/// A message that was sent, as the trace records it.
#[derive(Debug, Clone)]
pub struct Sent {
    pub from: NodeId,
    pub to: NodeId,
    pub message: Arc<dyn Wire>,
    pub claim: Claim,
}

impl Sent {
    /// Wraps a message, and computes its claim for the checkers.
    pub fn new(from: NodeId, to: NodeId, message: impl Wire + 'static) -> Self {
        Sent {
            from,
            to,
            claim: message.claim(from, to),
            message: Arc::new(message),
        }
    }
}

impl Hash for Sent {
    fn hash<H: Hasher>(&self, digest: &mut H) {
        (self.from, self.to, self.claim).hash(digest);
        self.message.digest(digest);
    }
}

/// The name of an enum's variant: the beginning of its `Debug` text.
fn variant_name(value: &dyn fmt::Debug) -> &'static str {
    struct Name(String);
    impl Write for Name {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
            self.0.push_str(&text[..end.unwrap_or(text.len())]);
            // The error stops the formatting: the rest of the text is not needed.
            end.map_or(Ok(()), |_| Err(fmt::Error))
        }
    }
    let mut name = Name(String::new());
    // The error means only that the name has ended.
    let _ = write!(name, "{value:?}");
    interned(&name.0)
}

/// The same text with a `'static` lifetime. Its memory is never freed, so use this only where there
/// are few different texts.
pub fn interned(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = names.get(name) {
        return known;
    }
    let new: &'static str = Box::leak(name.into());
    names.insert(new);
    new
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_named_by_its_variant() {
        #[derive(Debug)]
        #[allow(dead_code)]
        enum Message {
            Vote { term: u64 },
            Voted(bool),
            Hello,
        }
        impl Wire for Message {}
        assert_eq!(Message::Vote { term: 1 }.kind(), "Vote");
        assert_eq!(Message::Voted(true).kind(), "Voted");
        assert_eq!(Message::Hello.kind(), "Hello");
    }
}
