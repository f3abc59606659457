//! Finds out from a client's packets which node has answered an operation. The history does not say that.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_history::Done;
use afterimage_host::NodeId;

use crate::model::Contact;

/// What one client machine has exchanged with the nodes. A time is the length of the history then.
#[derive(Default)]
pub(crate) struct Contacts {
    /// When it last sent data to each node, or tried to connect.
    asked: BTreeMap<NodeId, usize>,
    /// When data last came from each node. The latest is last.
    heard: Vec<(NodeId, usize)>,
    /// The nodes that have sent no data since they were last asked.
    silent: BTreeSet<NodeId>,
    open_operations: usize,
    /// The invocation of the open operation that no other operation overlaps.
    lone_operation: Option<usize>,
}

/// The nodes that may have had a part in one operation.
pub(crate) struct Involved {
    pub asked: Vec<NodeId>,
    /// The asked node that has sent data last.
    pub answerer: Option<NodeId>,
    /// No other asked node has sent data. Otherwise the answerer is a guess, because the client's
    /// operations overlap.
    pub is_certain: bool,
}

impl Contacts {
    pub fn ask(&mut self, node: NodeId, lines: usize) {
        self.asked.insert(node, lines);
        self.silent.insert(node);
    }

    pub fn hear(&mut self, node: NodeId, lines: usize) {
        self.heard.retain(|(earlier, _)| *earlier != node);
        self.heard.push((node, lines));
        self.silent.remove(&node);
    }

    /// The nodes for which the open operation from this line may be waiting.
    pub fn awaited(&self, invoked: usize) -> impl Iterator<Item = NodeId> {
        let silent = self.silent.iter().copied();
        silent.filter(move |node| self.asked[node] >= invoked)
    }

    /// For the operation that was invoked on this line, and ends now.
    pub fn since(&self, invoked: usize) -> Involved {
        let asked = self.asked.iter().filter(|(_, line)| **line >= invoked);
        let asked = Vec::from_iter(asked.map(|(node, _)| *node));
        let mut answerers = (self.heard.iter().rev())
            .filter(|(node, line)| *line >= invoked && asked.contains(node))
            .map(|(node, _)| *node);
        Involved {
            answerer: answerers.next(),
            is_certain: answerers.next().is_none(),
            asked,
        }
    }

    /// Takes each of the client's lines of the history, and says what a report may state about it.
    pub fn follow(&mut self, invoked: usize, done: Option<Done>) -> Contact {
        let Some(done) = done else {
            self.lone_operation = (self.open_operations == 0).then_some(invoked);
            self.open_operations += 1;
            return Contact::Unknown;
        };
        self.open_operations = self.open_operations.saturating_sub(1);
        let asked = self.since(invoked).asked;
        if done != Done::Ok {
            // Data that has arrived meanwhile need not be an answer to this operation.
            return match asked[..] {
                [] => Contact::Unknown,
                [node] if self.lone_operation == Some(invoked) => Contact::AddressedTo(node),
                _ => Contact::PerhapsAddressedTo(asked),
            };
        }
        // In some protocols, another node answers than the one that was asked.
        let heard = self.heard.iter().filter(|(_, line)| *line >= invoked);
        let mut senders = Vec::from_iter(heard.map(|(node, _)| *node));
        senders.sort_unstable();
        match senders[..] {
            [] => Contact::Unanswered,
            // The data may be a heartbeat, and the result from a cache.
            _ if asked.is_empty() => Contact::Unknown,
            [node] => Contact::AnsweredBy(node),
            _ => Contact::AnsweredByOneOf(senders),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_was_asked_since_the_invocation_can_have_answered() {
        let [n1, n2] = [1, 2].map(NodeId);
        let mut contacts = Contacts::default();
        contacts.ask(n2, 4);
        contacts.ask(n1, 5);
        assert_eq!(contacts.since(5).answerer, None);
        contacts.hear(n1, 5);
        let awaited = |invoked| Vec::from_iter(contacts.awaited(invoked));
        assert_eq!([awaited(4), awaited(5)], [vec![n2], vec![]]);
        contacts.hear(n2, 5);
        let answer = |invoked| {
            let involved = contacts.since(invoked);
            (involved.answerer, involved.is_certain)
        };
        assert_eq!(answer(5), (Some(n1), true));
        assert_eq!(answer(4), (Some(n2), false));
    }

    #[test]
    fn a_report_names_one_node_only_if_no_other_is_possible() {
        let [n1, n2] = [1, 2].map(NodeId);
        // `(` invokes an operation, `a1` asks n1, and `h1` hears from it. The first operation ends.
        for (script, done, expected) in [
            ("( a1 h1", Done::Ok, Contact::AnsweredBy(n1)),
            ("a2 h2 ( a1 ( a2 h1", Done::Ok, Contact::AnsweredBy(n1)),
            (
                "( a1 h2 h1",
                Done::Ok,
                Contact::AnsweredByOneOf(vec![n1, n2]),
            ),
            ("a1 h1 ( a1", Done::Ok, Contact::Unanswered),
            ("( h1", Done::Ok, Contact::Unknown),
            ("( a1", Done::Info, Contact::AddressedTo(n1)),
            (
                "( ( a1 h1",
                Done::Fail,
                Contact::PerhapsAddressedTo(vec![n1]),
            ),
            (
                "( a1 a2",
                Done::Info,
                Contact::PerhapsAddressedTo(vec![n1, n2]),
            ),
            ("(", Done::Fail, Contact::Unknown),
        ] {
            let mut contacts = Contacts::default();
            let mut lines = 0;
            for word in script.split(' ') {
                let node = || NodeId(word[1..].parse().unwrap());
                match &word[..1] {
                    "a" => contacts.ask(node(), lines),
                    "h" => contacts.hear(node(), lines),
                    _ => {
                        lines += 1;
                        contacts.follow(lines, None);
                    }
                }
            }
            assert_eq!(contacts.follow(1, Some(done)), expected, "{script}");
        }
    }
}
