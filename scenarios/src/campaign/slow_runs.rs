//! Tells the user of a cluster whose runs take minutes how to make them shorter.

use std::time::Duration;

const SLOW: Duration = Duration::from_secs(60);
/// With fewer restarts, a limit would save little.
const MANY_RESTARTS: u64 = 8;

/// For a run that took so long, of a cluster file without `restart_limit`.
pub fn hint(wall: Duration, restarts: u64) -> Option<String> {
    (wall >= SLOW && restarts >= MANY_RESTARTS).then(|| {
        format!(
            "note: a run with {restarts} restarts took {} s; if the nodes start slowly, put \
             `restart_limit = 3` into the cluster file",
            wall.as_secs()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_run_with_many_restarts_gets_the_hint() {
        let has_hint = |(seconds, restarts)| hint(Duration::from_secs(seconds), restarts).is_some();
        let runs = [(90, 20), (5, 20), (90, 2)];
        assert_eq!(runs.map(has_hint), [true, false, false]);
    }
}
