//! What the checkers have found in one run. An exemption marks a finding, and never drops it.

use afterimage_sim::report::Finding;
use afterimage_sim::verdict::{Invariant, RuleId};

use super::{GuestRole, Headline};

/// Why a finding does not fail its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exemption {
    /// A clause that can follow the finding's message.
    pub reason: &'static str,
    /// The finding may be a bug all the same, so `--deny-warnings` does not accept it.
    pub warns: bool,
}

#[derive(Debug, Clone)]
pub struct ProgramFinding {
    pub found: Finding,
    pub headline: Headline,
    pub exemption: Option<Exemption>,
    /// The lines that say why a process has ended or hangs. Its exit status alone tells few bugs apart.
    pub last_words: Vec<String>,
    /// The lines of that process's log that a report quotes.
    pub(crate) quoted: Vec<String>,
    /// What its node has logged since the latest start. After a lack of service, all nodes.
    pub(crate) node_logs: Vec<String>,
    /// The machine and the time of a crash that has not ended the run.
    pub(crate) crash: Option<(GuestRole, u64)>,
}

impl ProgramFinding {
    pub(crate) fn new(found: Finding, exemption: Option<Exemption>) -> Self {
        let headline = match found.rule {
            RuleId::NodeRestarts => Headline::NoRestart,
            RuleId::NodeStaysUp => Headline::NodeEnds,
            RuleId::ServesAgain => Headline::NoService,
            RuleId::MajorityWrites => Headline::NoWrites,
            RuleId::Own(_) => Headline::Assertion,
            rule if rule == Invariant::NoPanic.into() => Headline::Panic,
            // The check of the history knows more.
            _ => Headline::Contradiction,
        };
        ProgramFinding {
            found,
            headline,
            exemption,
            last_words: Vec::new(),
            quoted: Vec::new(),
            node_logs: Vec::new(),
            crash: None,
        }
    }

    /// The rule, the message, the reason for an exemption, and the last words.
    pub fn describe(&self) -> String {
        let mut text = format!("{}: {}", self.found.rule, self.found.detail);
        if let Some(exemption) = self.exemption {
            text += &format!(", {}", exemption.reason);
        }
        for line in &self.last_words {
            text += &format!(" | {line}");
        }
        text
    }
}
