//! Formats the values in a line of the *trace*, the text log of a simulated run. `text.rs` builds
//! the lines. A log position is written `term/index`, and node 3 is `n3`.

use std::fmt::{self, Display};

use afterimage_host::store::Report;
use afterimage_host::{EntryId, HardState, Membership, NodeId, Reply, SnapshotMeta};

use super::Contents;
use super::names::{entry_names, node_names, short, short_all};
use crate::model::kv::{Answer, Operation, UNVERSIONED};

/// Displays a value of the engine as traces show it.
pub(crate) struct Shown<T>(pub(crate) T);

impl Display for Shown<&[EntryId]> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&entry_names(self.0.iter().map(|e| (e.term, e.index))))
    }
}

impl Display for Shown<&HardState> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "term={}", self.0.term)?;
        self.0.vote.map_or(Ok(()), |id| write!(f, " vote=n{id}"))
    }
}

impl Display for Shown<&Membership> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "voters={}", Shown(&self.0.voters[..]))?;
        if !self.0.learners.is_empty() {
            write!(f, " learners={}", Shown(&self.0.learners[..]))?;
        }
        Ok(())
    }
}

impl Display for Shown<&[NodeId]> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&node_names(self.0).join(","))
    }
}

impl Display for Shown<&SnapshotMeta> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot={}/{}", self.0.last_term, self.0.last_index)
    }
}

impl Display for Shown<&Contents> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let c = self.0;
        write!(f, "first={} last={}", c.first_index, c.last_index)?;
        match c.snapshot {
            Some((index, term, _)) => write!(f, " snapshot={term}/{index}")?,
            None => f.write_str(" snapshot=none")?,
        }
        write!(f, " {}", Shown(&c.hard_state))?;
        if !c.entries.is_empty() {
            write!(f, " log={}", Shown(&c.entries[..]))?;
        }
        match &c.unreadable {
            Some(why) => write!(f, " UNREADABLE {}", short_all(why)),
            None => Ok(()),
        }
    }
}

impl Display for Shown<&Report> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let r = self.0;
        write!(f, "first={} last={}", r.first_index, r.last_index)?;
        match &r.snapshot {
            Some(meta) => write!(f, " {}", Shown(meta))?,
            None => f.write_str(" snapshot=none")?,
        }
        write!(f, " {} proven={}", Shown(&r.hard_state), r.proven_index)?;
        if let Some((path, offset)) = &r.torn_tail {
            write!(f, " torn={}@{offset}", short(&path.to_string_lossy()))?;
        }
        if r.ambiguous_tail {
            f.write_str(" ambiguous")?;
        }
        if r.bad_hard_state_slot {
            f.write_str(" bad-hard-state-slot")?;
        }
        if !r.garbage.is_empty() {
            write!(f, " garbage={}", r.garbage.len())?;
        }
        // Recovery's decisions are left out: each already has its own line in the trace.
        Ok(())
    }
}

impl Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Operation::Put { key, value } => write!(f, "put k{key}={value}"),
            Operation::Get { key } => write!(f, "get k{key}"),
        }
    }
}

impl Display for Shown<&Reply> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Reply::Done(body) => match Answer::decode(body) {
                Some(Answer::Put {
                    version: UNVERSIONED,
                }) => f.write_str("done"),
                Some(Answer::Get {
                    version: UNVERSIONED,
                    value,
                }) => write!(f, "done value={value}"),
                Some(Answer::Put { version }) => write!(f, "done version={version}"),
                Some(Answer::Get { version, value }) => {
                    write!(f, "done version={version} value={value}")
                }
                None => write!(f, "done bytes={}", body.len()),
            },
            Reply::NotLeader { leader: Some(id) } => write!(f, "not the leader, try n{id}"),
            Reply::NotLeader { leader: None } => f.write_str("not the leader"),
            Reply::Unknown => f.write_str("unknown"),
        }
    }
}
