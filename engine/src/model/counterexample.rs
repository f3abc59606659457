//! The text of a counterexample: each step, and the members after it.

use std::fmt::{self, Write};

use super::exchange::Cluster;
use super::member::Member;
use super::safety::Violation;
use super::step::Step;
use super::table::Table;
use crate::repair::Doubt;

pub(super) struct Counterexample {
    pub violation: Violation,
    lines: Vec<(String, String)>,
}

impl Counterexample {
    pub fn new(violation: Violation, steps: &[(Step, Cluster)], table: &Table) -> Self {
        let line = |(step, after): &(Step, Cluster)| {
            let members = Vec::from_iter(after.members(table).map(summary));
            (step.describe(table), members.join("  "))
        };
        let lines = steps.iter().map(line).collect();
        Counterexample { violation, lines }
    }
}

/// Such as `t2*(1 1|2)`: it leads term 2, and has committed two of its three entries.
fn summary(member: &Member) -> String {
    let role = if member.raft.is_leader() { "*" } else { "" };
    let mut text = format!("t{}{role}(", member.raft.term());
    for (at, digest) in member.log.digests.iter().enumerate() {
        let gap = match at {
            _ if at == member.committed().len() => "|",
            0 => "",
            _ => " ",
        };
        let place = if at < member.log.covered() { "s" } else { "" };
        write!(text, "{gap}{place}{}", digest.term()).unwrap();
    }
    text + match member.doubt() {
        None => ")",
        Some(_) if member.is_diverged() => ")diverged",
        Some(Doubt::Entries(_)) => ")?",
        Some(Doubt::Votes) => ")??",
    }
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.lines.iter().map(|(step, _)| step.len()).max();
        for (step, members) in &self.lines {
            writeln!(f, "{step:0$}  {members}", width.unwrap_or(0))?;
        }
        write!(f, "{}", self.violation)
    }
}
