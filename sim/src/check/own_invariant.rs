//! The rule that a user's protocol states itself, in `Member::invariant`.

use afterimage_host::NodeId;

use crate::model::{Finding, RuleId};

/// `answer` is that of the invariant with this `name`, after a call of `node`.
pub(crate) fn check(
    name: &'static str,
    node: NodeId,
    answer: Result<(), String>,
) -> Option<Finding> {
    let detail = format!("the protocol's own invariant: {}", answer.err()?);
    Some(Finding::of_node(node, RuleId::Own(name), detail))
}
