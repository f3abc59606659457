//! What one member concludes from the digests of the voters.

/// How a member's state compares with the others', after one entry. A member that has installed a
/// peer's snapshot counts for no majority until a comparison has ended in `Agreed` there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// It or its peers are still hashing.
    Pending,
    /// A majority of the voters has its state, or all of them have.
    Agreed,
    /// Too few voters have taken part, and none of them differs.
    Unconfirmed,
    /// A voter differs, and no majority says who is right. The member goes on serving.
    Disputed,
    /// A majority of the voters has another state. The member stops serving, and rebuilds its own.
    Outvoted,
}

/// One voter's part in a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ballot {
    pub digest: u128,
    /// The state was no unconfirmed copy of a peer's.
    pub is_vote: bool,
}

impl Verdict {
    /// `voters` has the ballot of each voter that has one, and so this member's if it is a voter.
    pub(super) fn of(own: u128, voters: &[Option<Ballot>]) -> Verdict {
        let known = || voters.iter().flatten();
        let votes = |digest: u128| {
            known()
                .filter(|it| it.is_vote && it.digest == digest)
                .count()
        };
        let quorum = voters.len() / 2 + 1;
        // In a cluster that has grown from one member, all other members begin as copies.
        let is_unanimous = known().filter(|it| it.digest == own).count() >= voters.len().max(1);
        if votes(own) >= quorum || is_unanimous {
            Verdict::Agreed
        } else if known().any(|it| votes(it.digest) >= quorum.max(2)) {
            // Never by a sole voter: that is one word against another.
            Verdict::Outvoted
        } else if known().any(|it| it.digest != own) {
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
    use super::Ballot;
    use super::Verdict::{self, *};

    fn vote(digest: u128) -> Ballot {
        Ballot {
            digest,
            is_vote: true,
        }
    }

    #[test]
    fn examples() {
        let [a, b, c] = [0, 1, 2].map(|it| Some(vote(it)));
        let [copy_a, copy_b] = [0, 1].map(|digest| {
            Some(Ballot {
                digest,
                is_vote: false,
            })
        });
        let rows: [(&[_], _); 13] = [
            (&[], Unconfirmed),
            (&[a, b, copy_b], Disputed),
            (&[a, copy_a, b], Disputed),
            (&[a, copy_a, None], Unconfirmed),
            (&[a, copy_a, copy_a], Agreed),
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
                    let heard = |(at, state): (usize, &u128)| {
                        (unheard >> at & 1 == 0).then_some(vote(*state))
                    };
                    let view = Vec::from_iter(states.iter().enumerate().map(heard));
                    let is_beaten = size > 1 && (lead(1) > 0 || lead(2) > 0);
                    let is_right = match Verdict::of(0, &view) {
                        Agreed => lead(0) > 0,
                        Outvoted => is_beaten,
                        Disputed => number > 0 && (unheard > 0 || (lead(0) <= 0 && !is_beaten)),
                        Unconfirmed => {
                            unheard > 0 && view.iter().flatten().all(|it| it.digest == 0)
                        }
                        Pending => false,
                    };
                    assert!(is_right, "{states:?}, seen as {view:?}");
                }
            }
        }
    }
}
