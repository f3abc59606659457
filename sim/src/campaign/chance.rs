//! Tells bad luck from a campaign that tests too little. Some runs prove nothing by chance, so
//! their share in a short campaign can be far above their share in the long run.

/// The highest probability with which one check may call a good campaign inconclusive.
pub const FALSE_ALARM_MAX: f64 = 1e-6;

/// The share of a scenario's runs that may prove nothing, in the long run.
#[derive(Debug, Clone, Copy)]
pub struct ShareLimit {
    pub percent: u8,
}

impl ShareLimit {
    pub const OUTSIDE_FAULT_MODEL: Self = ShareLimit { percent: 5 };
    /// For runs in which no fault had an effect.
    pub const VACUOUS: Self = ShareLimit { percent: 5 };
    /// The same where faults often miss: in the short plans of a search, and on real programs.
    pub const OFTEN_VACUOUS: Self = ShareLimit { percent: 50 };

    /// Whether `count` of `runs` is too far above the limit to be chance.
    ///
    /// By the Chernoff bound, independent runs that keep to the limit reach this count with a
    /// probability of at most `exp(-surprise)`. `surprise` is `runs` times the relative entropy of
    /// the observed share and the limit.
    pub fn is_exceeded(self, count: u64, runs: u64) -> bool {
        let limit = f64::from(self.percent) / 100.0;
        let term = |observed: u64, share: f64| match observed {
            0 => 0.0,
            _ => observed as f64 * (observed as f64 / (runs as f64 * share)).ln(),
        };
        let surprise = term(count, limit) + term(runs.saturating_sub(count), 1.0 - limit);
        count as f64 > runs as f64 * limit && (-surprise).exp() < FALSE_ALARM_MAX
    }
}
