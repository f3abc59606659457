//! Checks that writes succeed during the faults, while a majority is healthy and linked.
//!
//! The time alone proves nothing, because each client may be waiting at another node. So once it is
//! over, a further operation must also have failed at each node of that majority which takes clients.
//! Without that proof, the outage is still reported.

use std::collections::BTreeSet;

use afterimage_host::NodeId;
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::RuleId;

use crate::model::{Exemption, ProgramFinding};

pub(crate) type Majority = BTreeSet<NodeId>;

pub(crate) struct MajorityWrites {
    limit_ms: u64,
    /// The nodes that no client asks.
    unasked: BTreeSet<NodeId>,
    outage: Outage,
    /// Since when a fault has lasted beside these healthy majorities.
    fault: Option<(u64, Vec<Majority>)>,
    /// A write has succeeded during a fault that had already lasted for the limit. Without that, a
    /// cluster that serves nothing until each fault ends can pass.
    pub is_tested: bool,
    /// The longest outage beyond the limit, in microseconds, and a majority that was healthy in it.
    longest: Option<(u64, Majority)>,
}

/// A time without a successful write, and without a new fault.
#[derive(Default)]
struct Outage {
    since_us: u64,
    /// Those that have been healthy all the time.
    majorities: Vec<Majority>,
    /// The length of the history when the time was over.
    overdue_line: Option<usize>,
    /// The nodes at which a later operation has failed.
    refusing: BTreeSet<NodeId>,
}

impl MajorityWrites {
    pub fn new(limit_ms: u64, unasked: BTreeSet<NodeId>) -> Self {
        MajorityWrites {
            limit_ms,
            unasked,
            outage: Outage::default(),
            fault: None,
            is_tested: false,
            longest: None,
        }
    }

    /// `healthy` is as for [`Self::review`]. `has_fault` says that a node is down, paused or cut off.
    pub fn note_faults(&mut self, now_us: u64, healthy: &[Majority], has_fault: bool) {
        if let Some((_, majorities)) = &mut self.fault {
            majorities.retain(|it| has_fault && healthy.contains(it));
        }
        self.fault.take_if(|(_, majorities)| majorities.is_empty());
        if has_fault && !healthy.is_empty() {
            self.fault.get_or_insert_with(|| (now_us, healthy.to_vec()));
        }
    }

    /// A write has succeeded. [`Self::note_faults`] must have been told the current faults.
    pub fn note_write(&mut self, now_us: u64) {
        let is_long = |(since_us, _): &(u64, _)| now_us >= since_us + self.limit_ms * 1000;
        self.is_tested |= self.fault.as_ref().is_some_and(is_long);
        self.restart();
    }

    /// A fault has begun or ended.
    pub fn restart(&mut self) {
        self.outage = Outage::default();
    }

    pub fn note_failure(&mut self, invoked_line: usize, asked: &[NodeId]) {
        if (self.outage.overdue_line).is_some_and(|line| invoked_line > line) {
            self.outage.refusing.extend(asked);
        }
    }

    /// `healthy` are the majorities whose nodes are now healthy, and all reach each other.
    pub fn review(
        &mut self,
        now_us: u64,
        lines: usize,
        healthy: Vec<Majority>,
    ) -> Option<(Finding, &Majority)> {
        let outage = &mut self.outage;
        outage.majorities.retain(|it| healthy.contains(it));
        if outage.majorities.is_empty() {
            *outage = Outage {
                since_us: now_us,
                majorities: healthy,
                ..Outage::default()
            };
        }
        let lasted_us = now_us - outage.since_us;
        if lasted_us >= self.limit_ms * 1000 {
            outage.overdue_line.get_or_insert(lines);
            if self.longest.as_ref().is_none_or(|(us, _)| *us < lasted_us) {
                self.longest = outage.majorities.first().map(|it| (lasted_us, it.clone()));
            }
        }
        let refuses = |majority: &&Majority| {
            let mut asked = majority.difference(&self.unasked).peekable();
            asked.peek().is_some() && asked.all(|node| outage.refusing.contains(node))
        };
        let majority = outage.majorities.iter().find(refuses)?;
        Some((no_write(self.limit_ms, majority), majority))
    }

    /// For a run in which `review` has proved nothing.
    pub fn unproven_outage(&self) -> Option<ProgramFinding> {
        let (lasted_us, majority) = self.longest.as_ref()?;
        let exemption = Exemption {
            reason: "but the clients did not ask each of its nodes after `available_within`",
            warns: true,
        };
        let found = no_write(lasted_us / 1000, majority);
        Some(ProgramFinding::new(found, Some(exemption)))
    }
}

fn no_write(within_ms: u64, majority: &Majority) -> Finding {
    let names = Vec::from_iter(majority.iter().map(|node| format!("n{node}")));
    let detail = format!(
        "no write has succeeded within {within_ms} ms, although the majority {} is healthy and linked",
        names.join(", "),
    );
    Finding::new(RuleId::MajorityWrites, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One word per second, under a limit of two. `12` says that n1 and n2 are healthy, `-1` that an
    /// operation of this second fails at n1, `~1` that one from the beginning does, and `+` is a success.
    fn fails(words: &str, unasked: &[u64]) -> bool {
        let mut check = MajorityWrites::new(2000, unasked.iter().copied().map(NodeId).collect());
        let nodes =
            |digits: &str| Vec::from_iter(digits.bytes().map(|it| NodeId((it - b'0').into())));
        let mut healthy = Vec::new();
        (1..).zip(words.split(' ')).any(|(second, word)| {
            match word.split_at(1) {
                ("+", _) => check.note_write(second as u64 * 1_000_000),
                ("-", rest) => check.note_failure(second, &nodes(rest)),
                ("~", rest) => check.note_failure(1, &nodes(rest)),
                _ => {
                    healthy =
                        Vec::from_iter(word.split(',').map(|it| nodes(it).into_iter().collect()));
                }
            }
            let now_us = second as u64 * 1_000_000;
            check.review(now_us, second, healthy.clone()).is_some()
        })
    }

    #[test]
    fn only_a_write_late_in_a_fault_beside_one_majority_tests_the_limit() {
        // One word per second: a node that forms a majority with n1, `-` for none, or `+` for no fault.
        // With `w`, a write succeeds in that second.
        let is_tested = |words: &str| {
            let mut check = MajorityWrites::new(2000, BTreeSet::new());
            for (second, word) in (1..).zip(words.split(' ')) {
                let (writes, word) = (word.ends_with('w'), word.trim_end_matches('w'));
                let peer = word.parse().ok().or((word == "+").then_some(2));
                let healthy = Vec::from_iter(peer.map(|id| [NodeId(1), NodeId(id)].into()));
                check.note_faults(second * 1_000_000, &healthy, word != "+");
                if writes {
                    check.note_write(second * 1_000_000);
                }
            }
            check.is_tested
        };
        assert!(is_tested("+ 2 2 2w +") && is_tested("- 3 2 2 2w"));
        for words in [
            "+ + + +w",
            "2 2 + 2 2w",
            "2 2 3 3w",
            "2 2 - 2 2w",
            "- - - -w",
            "2w 2w 2 2 +w",
        ] {
            assert!(!is_tested(words), "{words}");
        }
    }

    #[test]
    fn each_node_of_a_majority_must_have_refused_after_the_limit() {
        for (words, expected) in [
            ("12 12 12 -1 -2", true),
            ("12,23 12 12,13 -1 -2", true),
            ("12 -1 -2 12 12 12", false),
            ("12 12 12 -1 -3 -1", false),
            ("12 12 12 -1 ~2", false),
            ("12 12 12 -1 + -2 -1", false),
            ("12 12 23 12 -1 -2", false),
        ] {
            assert_eq!(fails(words, &[]), expected, "{words}");
        }
        assert!(fails("12 12 12 -1", &[2]));
        assert!(!fails("12 12 12 -3", &[1, 2]));
    }
}
