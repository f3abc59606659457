//! What one member concludes from the digests of the voters.

/// How a member's state compares with the others', after one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// It or its peers are still hashing.
    Pending,
    /// A majority of the voters has its state.
    Agreed,
    /// Too few voters have taken part, and none of them differs.
    Unconfirmed,
    /// A voter differs, and no majority says who is right. The member goes on serving.
    Disputed,
    /// A majority of the voters has another state. The member stops serving, and rebuilds its own.
    Outvoted,
}

impl Verdict {
    /// `voters` has the digest of each voter that has one, and so `own` if this member votes.
    pub(crate) fn of(own: u128, voters: &[Option<u128>]) -> Verdict {
        let known = || voters.iter().flatten();
        let count = |digest: u128| known().filter(|other| **other == digest).count();
        let quorum = voters.len() / 2 + 1;
        if count(own) >= quorum {
            Verdict::Agreed
        } else if known().any(|digest| count(*digest) >= quorum.max(2)) {
            // Never by a sole voter: that is one word against another.
            Verdict::Outvoted
        } else if known().any(|digest| *digest != own) {
            Verdict::Disputed
        } else {
            Verdict::Unconfirmed
        }
    }

    /// Whether no further digest can change it.
    pub(crate) fn is_final(self) -> bool {
        matches!(self, Verdict::Agreed | Verdict::Outvoted)
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{self, *};

    #[test]
    fn examples() {
        let (a, b, c) = (Some(0), Some(1), Some(2));
        let rows: [(&[_], _); 8] = [
            (&[a], Agreed),
            (&[b], Disputed),
            (&[a, b], Disputed),
            (&[a, a, b], Agreed),
            (&[a, b, b], Outvoted),
            (&[a, b, c], Disputed),
            (&[a, None, None], Unconfirmed),
            (&[a, b, b, None, None], Disputed),
        ];
        for (voters, verdict) in rows {
            assert_eq!(Verdict::of(0, voters), verdict, "{voters:?}");
        }
    }

    /// Up to seven voters with three states, and each subset that a member may have heard.
    #[test]
    fn no_view_of_any_cluster_outvotes_the_majority_or_passes_the_minority() {
        for size in 1..=7 {
            for number in 0..3u128.pow(size) {
                let states = Vec::from_iter((0..size).map(|at| number / 3u128.pow(at) % 3));
                let lead = |state: u128| -> i32 {
                    states
                        .iter()
                        .map(|it| if *it == state { 1 } else { -1 })
                        .sum()
                };
                for unheard in 0..1 << size {
                    let heard =
                        |(at, state): (usize, &u128)| (unheard >> at & 1 == 0).then_some(*state);
                    let view = Vec::from_iter(states.iter().enumerate().map(heard));
                    let is_beaten = size > 1 && (lead(1) > 0 || lead(2) > 0);
                    let is_right = match Verdict::of(0, &view) {
                        Agreed => lead(0) > 0,
                        Outvoted => is_beaten,
                        Disputed => number > 0 && (unheard > 0 || (lead(0) <= 0 && !is_beaten)),
                        Unconfirmed => unheard > 0 && view.iter().flatten().all(|it| *it == 0),
                        Pending => false,
                    };
                    assert!(is_right, "{states:?}, seen as {view:?}");
                }
            }
        }
    }
}
