//! Names of an earlier release, which keep its programs compiling. See `docs/install.md`.

use afterimage_disk::explore;

#[deprecated(note = "moved to `afterimage_disk::explore`")]
pub type Explore = explore::Explore;

#[deprecated(note = "moved to `afterimage_disk::explore`")]
pub type Acks<A> = explore::Acks<A>;

#[deprecated(note = "moved to `afterimage_disk::explore`")]
pub type Outcome = explore::Outcome;

#[deprecated(note = "moved to `afterimage_disk::explore`")]
pub type Failure = explore::Failure;

#[deprecated(note = "moved to `afterimage_disk::litmus`")]
pub mod litmus {
    use afterimage_disk::disk::Profile;
    use afterimage_disk::litmus::{Observation, compare};

    pub use afterimage_disk::litmus::{Error, OTHER, Op, REACHABLE_MAX, Row, Step, Suite, Test};

    #[deprecated(note = "now `afterimage_disk::litmus::Observation`")]
    pub type Outcome = Observation;

    #[deprecated(note = "now `afterimage_disk::litmus::compare`")]
    pub fn judge(suite: &Suite, profile: Option<Profile>) -> Result<Vec<Row>, Error> {
        compare(suite, profile)
    }
}
