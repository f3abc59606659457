//! When a client stops waiting for its call. Only the time that is left goes over the wire, so no two
//! clocks need to agree.

use std::time::Duration;

use crate::rt;
use crate::wire::{Field, Fields, WireError};

/// It keeps the two parts, because a timeout may be too long to be added to an instant.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    pub began: rt::Instant,
    pub timeout: Duration,
}

impl Deadline {
    pub fn time_left(self, now: rt::Instant) -> Duration {
        self.timeout.saturating_sub(now - self.began)
    }

    /// The fields of a call that is sent now.
    pub fn to_fields(deadline: Option<Self>) -> Fields {
        let time_left = deadline.map(|deadline| deadline.time_left(rt::now()));
        let time_left_ms = time_left.and_then(|time| u32::try_from(time.as_millis()).ok());
        Fields::default().with(Field::TimeLeft, &time_left_ms)
    }

    /// The deadline of a call whose first bytes have `arrived` then.
    pub fn from_fields(fields: &Fields, arrived: rt::Instant) -> Result<Option<Self>, WireError> {
        let time_left_ms: Option<u32> = fields.get(Field::TimeLeft)?;
        Ok(time_left_ms.map(|ms| Deadline {
            began: arrived,
            timeout: Duration::from_millis(ms.into()),
        }))
    }
}
