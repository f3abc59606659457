//! Tests that the digest, the hash by which two runs are compared, changes when the records do.

use afterimage_host::raft::Body;

use super::super::{Digest, Record};
use crate::check::testing::Stream;

fn digest(records: &[Record]) -> u64 {
    let mut digest = Digest::default();
    for record in records {
        digest.record(record);
    }
    digest.value()
}

/// Messages need a test of their own: unlike the other parts of a record, they don't derive `Hash`.
#[test]
fn the_digest_depends_on_the_content_of_a_message() {
    let sent = |granted| Stream::new().sent(1, 2, 1, Body::VoteReply { granted });
    let (yes, no) = (sent(true).records(), sent(false).records());
    assert_eq!(digest(&yes), digest(&sent(true).records()));
    assert_ne!(digest(&yes), digest(&no));
}

#[test]
fn the_digest_depends_on_the_order_and_number_of_records() {
    let ab = Stream::new().healed().killed(1).records();
    let ba = [ab[1].clone(), ab[0].clone()];
    assert_ne!(digest(&ab), digest(&ba));
    assert_ne!(digest(&ab), digest(&ab[..1]));
    assert_ne!(digest(&[]), digest(&ab[..1]));
}
