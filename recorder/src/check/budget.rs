//! The time limit of a search, and the caller's right to cancel it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use afterimage_disk::explain::Progress;

use crate::limits::MemoryWatch;
use crate::lock;
use crate::resume::Resume;
use crate::sys::now;

/// Called with the progress. Returns whether to go on.
type OnProgress<'a> = dyn Fn(&Progress) -> bool + Sync + 'a;

pub(crate) struct Budget<'a> {
    began: Instant,
    limit: Mutex<Duration>,
    /// The limit once a finding needs a second search to verify its fix.
    shared_limit: Mutex<Option<Duration>>,
    watch: &'a OnProgress<'a>,
    latest: Mutex<Progress>,
    /// `watch` has returned false once.
    is_cancelled: AtomicBool,
    /// Too much memory cancels the search, too.
    pub memory: Option<MemoryWatch>,
    /// The search that this one resumes, and how long it took to get to where that one stopped.
    pub earlier: Option<&'a Resume>,
    caught_up: OnceLock<Duration>,
}

impl<'a> Budget<'a> {
    pub fn new(limit: Duration, watch: &'a OnProgress<'a>) -> Self {
        Budget {
            began: now(),
            limit: Mutex::new(limit),
            shared_limit: Mutex::new(None),
            watch,
            latest: Mutex::new(Progress {
                pass: 1,
                ..Progress::default()
            }),
            is_cancelled: AtomicBool::new(false),
            memory: None,
            earlier: None,
            caught_up: OnceLock::new(),
        }
    }

    /// The limit counts from the beginning, not from now.
    pub fn raise_limit(&self, limit: Duration) {
        *lock(&self.limit) = limit;
        *lock(&self.shared_limit) = None;
    }

    /// Lets [`Budget::keep_time_for_fix`] halve the limit, until it is raised.
    pub fn share_with_fix(&self) {
        *lock(&self.shared_limit) = Some(*lock(&self.limit) / 2);
    }

    pub fn keep_time_for_fix(&self) {
        if let Some(limit) = lock(&self.shared_limit).take() {
            *lock(&self.limit) = limit;
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// The time that counts against the limit.
    pub fn spent(&self) -> Duration {
        let elapsed = self.elapsed();
        let catching_up = self.caught_up.get().copied().unwrap_or(elapsed);
        let free = self.earlier.map(|earlier| earlier.wall.min(catching_up));
        elapsed.saturating_sub(free.unwrap_or_default())
    }

    /// Reports the progress. Returns whether another check may start.
    pub fn go_on(&self, progress: &Progress) -> bool {
        *lock(&self.latest) = *progress;
        if self
            .earlier
            .is_some_and(|earlier| earlier.checkpoint.is_reached(progress))
        {
            self.caught_up.get_or_init(|| self.elapsed());
        }
        self.has_time()
    }

    pub fn has_time(&self) -> bool {
        !self.is_cancelled() && self.spent() < *lock(&self.limit)
    }

    pub fn left(&self) -> Duration {
        lock(&self.limit).saturating_sub(self.spent())
    }

    /// The time limit for repeating a check that has timed out. A search may overrun by one
    /// `check_limit`, and the first attempt has used a part of that. `None`: nothing is left.
    pub fn limit_of_repeat(&self, check_limit: Duration) -> Option<Duration> {
        let overrun = self.spent().saturating_sub(*lock(&self.limit));
        let left = check_limit.checked_sub(overrun)?;
        (!self.is_cancelled()).then_some(left)
    }

    pub fn is_cancelled(&self) -> bool {
        let progress = *lock(&self.latest);
        if !(self.watch)(&progress) || self.memory.as_ref().is_some_and(|it| it.look().is_some()) {
            self.is_cancelled.store(true, Ordering::Relaxed);
        }
        self.is_cancelled.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_back_to_a_checkpoint_is_free_for_as_long_as_the_earlier_search_took() {
        let has_time = |wall| {
            let earlier = Resume {
                wall,
                ..Resume::default()
            };
            let budget = Budget {
                began: now() - Duration::from_mins(20),
                earlier: Some(&earlier),
                ..Budget::new(Duration::from_mins(10), &|_| true)
            };
            budget.go_on(&Progress::default())
        };
        assert!(has_time(Duration::from_mins(20)));
        assert!(!has_time(Duration::from_mins(5)));
    }

    #[test]
    fn a_repeat_ends_one_check_limit_after_the_time_limit() {
        let minutes = Duration::from_mins;
        let budget = |limit| Budget {
            began: now() - Duration::from_secs(2),
            ..Budget::new(limit, &|_| true)
        };
        let repeat = |limit, check_limit| budget(limit).limit_of_repeat(check_limit);
        assert_eq!(repeat(minutes(60), minutes(9)), Some(minutes(9)));
        assert!(repeat(Duration::ZERO, minutes(9)).is_some_and(|left| left < minutes(9)));
        assert_eq!(repeat(Duration::ZERO, Duration::from_secs(1)), None);
        assert_eq!(repeat(Duration::MAX, Duration::MAX), Some(Duration::MAX));
    }
}
