//! The encoding of a cluster's members in log entries and snapshots.

pub use afterimage_host::Membership;

use crate::ids::NodeId;

/// Encodes the voters, then the learners: each list as a u32 count and u64 ids, little-endian.
pub(crate) fn encode_membership(membership: &Membership) -> Vec<u8> {
    let mut out = Vec::new();
    for list in [&membership.voters, &membership.learners] {
        let count = u32::try_from(list.len()).expect("a cluster has few members");
        out.extend(count.to_le_bytes());
        out.extend(list.iter().flat_map(|id| id.0.to_le_bytes()));
    }
    out
}

/// `None` if these bytes are not a membership.
pub fn decode_membership(bytes: &[u8]) -> Option<Membership> {
    fn take_list(bytes: &mut &[u8]) -> Option<Vec<NodeId>> {
        let (count, rest) = bytes.split_first_chunk::<4>()?;
        let len = (u32::from_le_bytes(*count) as usize).checked_mul(8)?;
        let (ids, _) = rest.get(..len)?.as_chunks::<8>();
        *bytes = &rest[len..];
        let decode = |id: &[u8; 8]| NodeId(u64::from_le_bytes(*id));
        Some(ids.iter().map(decode).collect())
    }
    let mut rest = bytes;
    let voters = take_list(&mut rest)?;
    let learners = take_list(&mut rest)?;
    rest.is_empty().then_some(Membership { voters, learners })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn memberships_survive_the_round_trip(voters: Vec<u64>, learners: Vec<u64>) {
            let ids = |list: Vec<u64>| list.into_iter().map(NodeId).collect();
            let membership = Membership { voters: ids(voters), learners: ids(learners) };
            prop_assert_eq!(decode_membership(&encode_membership(&membership)), Some(membership));
        }
    }
}
