//! Who took part in an operation of real programs. The history has only the process.

use std::fmt;

use afterimage_host::NodeId;

use super::GuestRole;

#[derive(Debug, Clone)]
pub(crate) struct Actors {
    /// As in the history, such as `c1/0`.
    pub process: String,
    /// The node that an adapter was told to ask. Its library may go elsewhere.
    pub told: Option<GuestRole>,
    pub contact: Contact,
}

/// What the packets of the client's machine show, from the invocation to the end of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Contact {
    Unknown,
    /// It has succeeded, and only this node has sent data.
    AnsweredBy(NodeId),
    /// It has succeeded, and each of these nodes has sent data.
    AnsweredByOneOf(Vec<NodeId>),
    /// It has succeeded although no node has sent data.
    Unanswered,
    /// It has not succeeded. The client had no other open operation, and turned only to this node.
    AddressedTo(NodeId),
    /// It has not succeeded. The client turned to these nodes, perhaps for other reasons.
    PerhapsAddressedTo(Vec<NodeId>),
}

impl Actors {
    /// What the packets add to the node that an adapter was told to ask.
    pub fn remark(&self) -> Option<String> {
        let any_of = |nodes: &[NodeId]| {
            Vec::from_iter(nodes.iter().map(|node| format!("n{node}"))).join(" or ")
        };
        let is_told = |node: &NodeId| self.told == Some(GuestRole::Node(node.0 as u8));
        Some(match &self.contact {
            Contact::Unknown => return None,
            Contact::AnsweredBy(node) | Contact::AddressedTo(node) if is_told(node) => return None,
            Contact::AnsweredBy(node) => format!("answered by n{node}"),
            Contact::AnsweredByOneOf(nodes) => format!("answered by {}", any_of(nodes)),
            Contact::Unanswered => "without data from any node".to_owned(),
            Contact::AddressedTo(node) => format!("addressed to n{node}"),
            Contact::PerhapsAddressedTo(nodes) => format!("perhaps addressed to {}", any_of(nodes)),
        })
    }
}

/// The nodes, as they follow the operation in a sentence.
impl fmt::Display for Actors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(node) = self.told {
            write!(f, " at {node}")?;
        }
        self.remark().map_or(Ok(()), |it| write!(f, ", {it}"))
    }
}
