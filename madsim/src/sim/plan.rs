//! Which faults of a seed a run lets happen. The seed decides what each fault is, by its name and
//! not by what came before it, so any of them can be left out.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use madsim::time::TimeHandle;

use super::{Disks, lock};

/// Lets shrinking leave out a fault or a step of the test's own: do it only if this returns true.
/// It always does, until a seed has failed. The report lists the steps that remain as `kind what`.
///
/// A step is identified by its `kind`, and by how many of that kind came before. So give each
/// concurrent task kinds of its own. Draw a step's parameters before this call, from a generator
/// that is seeded with `Handle::current().seed()`: madsim's own also drives the scheduler, and gives
/// other numbers once a step is left out.
///
/// # Panics
///
/// If `kind` is not made of ASCII letters, digits, `-` and `_`, or outside a [`Test`](super::Test).
#[track_caller]
#[must_use = "the step must be left out if this is false"]
pub fn step(kind: &str, what: impl fmt::Display) -> bool {
    assert!(
        is_word(kind),
        "the kind of a step is made of ASCII letters, digits, `-` and `_`: {kind:?}"
    );
    let what = what.to_string();
    lock(&Disks::current().log).step(TimeHandle::current().elapsed(), kind, &what)
}

fn is_word(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Something that shrinking can leave out.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Choice {
    /// `n1.write.17`: the fault at the 17th write of node 1. `partition.3`: a [`step`].
    Fault(String),
    /// `n1.kill.2/all`: this power cut loses what the seed says. Otherwise it keeps everything.
    Losses { cut: String },
    /// `n1.kill.2/.5`: the same for one operation, numbered as in a `CrashReport`.
    Loss { cut: String, op: String },
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Choice::Fault(name) => f.write_str(name),
            Choice::Losses { cut } => write!(f, "{cut}/all"),
            Choice::Loss { cut, op } => write!(f, "{cut}/{op}"),
        }
    }
}

impl FromStr for Choice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_numbered = |text: &str| {
            text.rsplit_once('.')
                .is_some_and(|(_, number)| number.parse::<u64>().is_ok())
        };
        let is_name = |name: &str| is_numbered(name) && name.split('.').all(is_word);
        match text.split_once('/') {
            None if is_name(text) => Ok(Choice::Fault(text.into())),
            Some((cut, "all")) if is_name(cut) => Ok(Choice::Losses { cut: cut.into() }),
            Some((cut, op)) if is_name(cut) && is_numbered(op) => Ok(Choice::Loss {
                cut: cut.into(),
                op: op.into(),
            }),
            _ => Err(format!("{text:?} is not the name of a fault")),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Plan {
    #[default]
    All,
    Only(BTreeSet<Choice>),
}

impl Plan {
    pub fn only<'a>(choices: impl IntoIterator<Item = &'a Choice>) -> Self {
        Plan::Only(choices.into_iter().cloned().collect())
    }

    /// The same faults, whose power cuts may lose any operation. An edit renumbers the operations.
    pub fn with_any_losses(&self) -> Self {
        let widened = |choice: &Choice| match choice {
            Choice::Loss { cut, .. } => Choice::Losses { cut: cut.clone() },
            other => other.clone(),
        };
        match self {
            Plan::All => Plan::All,
            Plan::Only(choices) => Plan::Only(choices.iter().map(widened).collect()),
        }
    }

    pub fn allows(&self, choice: &Choice) -> bool {
        match self {
            Plan::All => true,
            Plan::Only(choices) => choices.contains(choice),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Plan::All => f.write_str("all"),
            Plan::Only(choices) if choices.is_empty() => f.write_str("none"),
            Plan::Only(choices) => {
                let names: Vec<String> = choices.iter().map(Choice::to_string).collect();
                f.write_str(&names.join(","))
            }
        }
    }
}

impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim() {
            "all" => Ok(Plan::All),
            "none" => Ok(Plan::only([])),
            list => {
                let choices = list.split(',').map(|choice| choice.trim().parse());
                choices.collect::<Result<_, _>>().map(Plan::Only)
            }
        }
    }
}
