//! Prints and parses the *words* of a plan's text: single values without spaces, such as `n2`,
//! `1/100` or `leader`. `fields.rs` combines them into lines. The limits of numbers are here too.

use std::fmt::Display;
use std::str::FromStr;

use afterimage_host::{Index, NodeId, Phase, Term};

use super::{CountFrom, StoreEntry};
use crate::disk::{CrashPoint, FaultKind, Keep, Pattern, Profile};
use crate::model::plan::action_name::ActionName;
use crate::model::{Side, Target};
use crate::rng::Ratio;

/// The maximum number of a cluster's members at the beginning, and of its spares.
pub(crate) const NODES_MAX: u64 = 7;
pub(super) const SPARES_MAX: u64 = 7;
const NODE_ID_MAX: u64 = NODES_MAX + SPARES_MAX;
/// The maximum index and term. It is so low that adding to it can't overflow.
pub(super) const POSITION_MAX: u64 = 1 << 40;
/// The maximum size of a snapshot, and of a batch of entries. A run may hold this much in memory
/// many times over.
pub(super) const DATA_BYTES_MAX: u64 = 1 << 20;
/// The maximum space that a full disk has left.
pub(super) const SPACE_BYTES_MAX: u64 = 1 << 30;
/// The maximum of every time and duration.
pub const HOUR_MS: u64 = 3_600_000;
/// The maximum number of operations or events that a step waits for.
pub(super) const NTH_MAX: u64 = 1_000_000;

/// A value that is one word of text.
pub(super) trait Word: Sized {
    fn print(&self) -> String;
    /// The error says what is allowed.
    fn read(text: &str) -> Result<Self, String>;
}

/// Reads a word of a fixed list.
pub(super) fn one_of<T: Word + Clone>(choices: &[T], text: &str) -> Result<T, String> {
    let names: Vec<String> = choices.iter().map(Word::print).collect();
    match names.iter().position(|name| name == text) {
        Some(place) => Ok(choices[place].clone()),
        None => Err(format!("one of {}", names.join(" "))),
    }
}

/// A word that is written by `Display` and read by `FromStr`.
trait Plain: Display + FromStr {
    /// The error of [`Word::read`].
    const ALLOWED: &str;
}

impl<T: Plain> Word for T {
    fn print(&self) -> String {
        self.to_string()
    }
    fn read(text: &str) -> Result<Self, String> {
        let value = text.parse().ok().filter(|_| !text.is_empty());
        value.ok_or_else(|| T::ALLOWED.to_string())
    }
}

impl Plain for Pattern {
    const ALLOWED: &str = "an operation such as write, sync:log-*, rename:snapshot or *";
}

/// The name of a file, or a pattern of names.
impl Plain for String {
    const ALLOWED: &str = "a name such as hardstate or log-*";
}

/// The number of a sector, a bit or a step.
impl Plain for u32 {
    const ALLOWED: &str = "a number from 0 to 4294967295";
}

impl Plain for ActionName {
    const ALLOWED: &str = ActionName::ALLOWED;
}

impl Plain for Keep {
    const ALLOWED: &str = "none, or fates as a power cut reports them";
}

impl Word for Profile {
    fn print(&self) -> String {
        self.to_string()
    }
    fn read(text: &str) -> Result<Self, String> {
        text.parse()
            .map_err(|_| format!("one of {}", Profile::names()))
    }
}

impl Plain for Ratio {
    const ALLOWED: &str = "a ratio from 0/1 to 1/1, such as 1/100";
}

/// In stored plans, a store's `vote=any` is a vote for this node.
const NOBODY: NodeId = NodeId(0);

impl Word for NodeId {
    fn print(&self) -> String {
        match *self {
            NOBODY => "any".to_owned(),
            NodeId(number) => format!("n{number}"),
        }
    }
    fn read(text: &str) -> Result<Self, String> {
        if text == NOBODY.print() {
            return Ok(NOBODY);
        }
        text.strip_prefix('n')
            .and_then(|number| number.parse().ok())
            .filter(|n| (1..=NODE_ID_MAX).contains(n))
            .map(NodeId)
            .ok_or_else(|| format!("a member, n1 to n{NODE_ID_MAX}"))
    }
}

impl Word for Target {
    fn print(&self) -> String {
        match self {
            Target::Node(id) => id.print(),
            Target::Any => "any".to_string(),
            Target::Leader => "leader".to_string(),
            Target::Follower(n) => format!("follower.{n}"),
        }
    }
    fn read(text: &str) -> Result<Self, String> {
        if let Ok(target) = one_of(&[Target::Leader, Target::Any], text) {
            return Ok(target);
        }
        if let Ok(id) = NodeId::read(text) {
            return Ok(Target::Node(id));
        }
        text.strip_prefix("follower.")
            .and_then(|number| number.parse().ok())
            .filter(|n| u64::from(*n) < NODE_ID_MAX)
            .map(Target::Follower)
            .ok_or_else(|| "a member such as n1, leader, or follower.0".to_string())
    }
}

impl Word for Side {
    fn print(&self) -> String {
        match self {
            Side::Leader => "leader".to_string(),
            Side::LeaderMinority => "leader-minority".to_string(),
            Side::Ring => "ring".to_string(),
            Side::Bridge(id) => format!("bridge.{}", id.print()),
            Side::AnyBridge => "bridge.any".to_string(),
            Side::AnyAnd(nodes) => {
                (nodes.iter()).fold("any".to_string(), |text, id| text + "," + &id.print())
            }
            Side::Nodes(nodes) => {
                let names: Vec<String> = nodes.iter().map(Word::print).collect();
                names.join(",")
            }
        }
    }
    fn read(text: &str) -> Result<Self, String> {
        if let Ok(side) = one_of(
            &[
                Side::Leader,
                Side::LeaderMinority,
                Side::Ring,
                Side::AnyBridge,
            ],
            text,
        ) {
            return Ok(side);
        }
        if let Some(Ok(id)) = text.strip_prefix("bridge.").map(NodeId::read) {
            return Ok(Side::Bridge(id));
        }
        let nodes: Result<Vec<NodeId>, String> = text.split(',').map(NodeId::read).collect();
        nodes
            .ok()
            .filter(|nodes| nodes.is_sorted_by(|a, b| a < b))
            .map(|nodes| {
                if text.starts_with("any") {
                    Side::AnyAnd(nodes[1..].to_vec())
                } else {
                    Side::Nodes(nodes)
                }
            })
            .ok_or_else(|| {
                "leader, leader-minority, ring, bridge.n2, \
                 or members in ascending order such as n1,n3"
                    .to_string()
            })
    }
}

impl Plain for CrashPoint {
    const ALLOWED: &str = "one of before mid after";
}

impl Word for FaultKind {
    fn print(&self) -> String {
        self.to_string()
    }
    fn read(text: &str) -> Result<Self, String> {
        one_of(&FaultKind::ALL, text)
    }
}

impl Word for CountFrom {
    fn print(&self) -> String {
        match self {
            CountFrom::Recovery => "recovery".to_owned(),
            CountFrom::NewTerm => "new-term".to_owned(),
            CountFrom::Phase(phase) => phase.name().to_owned(),
        }
    }
    fn read(text: &str) -> Result<Self, String> {
        let mut moments = vec![CountFrom::Recovery, CountFrom::NewTerm];
        moments.extend(PHASES.map(CountFrom::Phase));
        one_of(&moments, text)
    }
}

/// The phases of the engine, without the recovery: it is a [`CountFrom`] of its own, which every
/// protocol has.
const PHASES: [Phase; 8] = [
    Phase::Append,
    Phase::Roll,
    Phase::Truncate,
    Phase::HardState,
    Phase::Prepare,
    Phase::SnapshotSave,
    Phase::SnapshotInstall,
    Phase::Clean,
];

impl Word for StoreEntry {
    fn print(&self) -> String {
        format!("{}/{}:{}", self.term, self.index, self.bytes)
    }
    fn read(text: &str) -> Result<Self, String> {
        let number = |text: &str, min, max| text.parse().ok().filter(|n| (min..=max).contains(n));
        let entry = text.split_once('/').and_then(|(term, rest)| {
            let (index, bytes) = rest.split_once(':')?;
            Some(StoreEntry {
                term: Term(number(term, 1, POSITION_MAX)?),
                index: Index(number(index, 1, POSITION_MAX)?),
                bytes: number(bytes, 0, DATA_BYTES_MAX)?,
            })
        });
        entry.ok_or_else(|| {
            format!(
                "TERM/INDEX:BYTES such as 1/7:100, \
                 positions from 1 to {POSITION_MAX}, bytes up to {DATA_BYTES_MAX}"
            )
        })
    }
}
