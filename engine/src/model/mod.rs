//! A model checker for the real [`Raft`](crate::raft::Raft) and the real repair protocol. Only
//! their surroundings are modelled. `docs/internals/model-checking.md` says what is bounded and abstracted.
//!
//! | what | where |
//! |---|---|
//! | one member: its host, its disk, and what can happen to that | `member/`, `disk.rs`, `damage.rs` |
//! | what it has promised and lost, whatever it believes | `truth.rs` |
//! | the steps of a cluster, and how one is carried out | `step.rs`, `choices.rs`, `exchange.rs` |
//! | the properties | `safety.rs`, `forks.rs`, `recovery.rs` |
//! | the search, and its cache of member states | `search.rs`, `table.rs`, `counterexample.rs` |
//! | the searches, and the seeded bugs that they detect | `bounds.rs`, `subjects.rs`, `tests.rs` |

mod bounds;
mod choices;
mod counterexample;
mod damage;
mod disk;
mod exchange;
mod forks;
mod member;
mod recovery;
mod safety;
mod search;
mod step;
mod subjects;
mod table;
mod tests;
mod truth;

use crate::ids::NodeId;

const MEMBERS_MAX: usize = 5;

/// The place of a member in the model's arrays.
fn place(id: NodeId) -> usize {
    id.0 as usize - 1
}

/// A set of members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Group(u8);

impl Group {
    fn has(self, id: NodeId) -> bool {
        self.0 >> place(id) & 1 == 1
    }

    fn set(&mut self, id: NodeId, is_in: bool) {
        self.0 = self.0 & !(1 << place(id)) | u8::from(is_in) << place(id);
    }

    fn ids(self) -> impl Iterator<Item = NodeId> {
        let all = (1..=MEMBERS_MAX as u64).map(NodeId);
        all.filter(move |id| self.has(*id))
    }

    /// Those that are not empty, the largest first.
    fn subsets(self) -> impl Iterator<Item = Group> {
        let all = (1..=self.0).rev();
        all.filter(move |bits| bits & !self.0 == 0).map(Group)
    }
}

impl FromIterator<NodeId> for Group {
    fn from_iter<I: IntoIterator<Item = NodeId>>(ids: I) -> Self {
        Group(ids.into_iter().fold(0, |bits, id| bits | 1 << place(id)))
    }
}
