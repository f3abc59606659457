//! The order of a campaign's runs. The scenarios take turns, so that a campaign that is cut short has
//! run each of them.

use serde::{Deserialize, Serialize};

/// How many seeds each scenario gets in one round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shares(pub Vec<u16>);

impl Shares {
    pub fn equal(scenarios: usize) -> Self {
        Shares(vec![1; scenarios])
    }

    pub fn is_equal(&self) -> bool {
        self.0.iter().all(|share| *share == 1)
    }

    /// The number of runs in a round.
    pub fn round(&self) -> u64 {
        self.0.iter().copied().map(u64::from).sum()
    }

    /// The scenario of the run with this number, and how many of its runs come before.
    pub fn turn(&self, number: u64) -> (usize, u64) {
        let mut end = 0;
        let scenario = self.0.iter().position(|share| {
            end += u64::from(*share);
            number % self.round() < end
        });
        let scenario = scenario.expect("a round has no more runs");
        (scenario, self.runs_of(scenario, number))
    }

    /// How many of the first `runs` belong to each scenario.
    pub fn split(&self, runs: u64) -> Vec<u64> {
        (0..self.0.len())
            .map(|scenario| self.runs_of(scenario, runs))
            .collect()
    }

    /// How many of the first `runs` belong to the scenario.
    pub fn runs_of(&self, scenario: usize, runs: u64) -> u64 {
        let before: u64 = self.0[..scenario].iter().copied().map(u64::from).sum();
        let share = u64::from(self.0[scenario]);
        runs / self.round() * share + (runs % self.round()).saturating_sub(before).min(share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_scenario_gets_its_share_of_a_round() {
        let shares = Shares(vec![1, 3, 2]);
        let turns = Vec::from_iter((0..8).map(|number| shares.turn(number)));
        assert_eq!(
            turns,
            [
                (0, 0),
                (1, 0),
                (1, 1),
                (1, 2),
                (2, 0),
                (2, 1),
                (0, 1),
                (1, 3)
            ]
        );
        assert_eq!(
            [0, 1, 2].map(|scenario| shares.runs_of(scenario, 9)),
            [2, 5, 2]
        );
    }
}
