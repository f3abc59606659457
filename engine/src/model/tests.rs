//! Each search finds nothing in the engine as it is, and finds the seeded bugs of its subject.
//! `AFTERIMAGE_MODEL=large` makes the former larger: see `just model-check`.

use super::bounds::Bounds;
use super::search::Search;
use super::subjects::*;

fn check(name: &str, bounds: Bounds) {
    let is_large = std::env::var_os("AFTERIMAGE_MODEL").is_some_and(|size| size == "large");
    let mut search = Search::new(Bounds { is_large, ..bounds });
    if let Err(counterexample) = search.run() {
        panic!("{name} has a counterexample:\n{counterexample}");
    }
    let (states, guaranteed) = (search.states(), search.guaranteed_states);
    let of_members = search.member_states();
    println!("{name}: {states} states, {guaranteed} must recover, {of_members} of members");
    assert!(guaranteed > 0 || bounds.has_late_witnesses);
}

macro_rules! searches {
    ($($name:ident: $bounds:ident,)*) => {$(
        #[test]
        fn $name() {
            check(stringify!($name), $bounds);
        }
    )*};
}

searches! {
    votes: VOTES,
    elections: ELECTIONS,
    figure_8: FIGURE_8,
    messages: MESSAGES,
    unsynced: UNSYNCED,
    full_log: FULL_LOG,
    snapshots: SNAPSHOTS,
    changes: CHANGES,
    stand_in: STAND_IN,
    growth: GROWTH,
    second_voter: SECOND_VOTER,
    replacement: REPLACEMENT,
    one_damage: ONE_DAMAGE,
    two_damages: TWO_DAMAGES,
    dead_tail: DEAD_TAIL,
    rollback: ROLLBACK,
    wiped_joiner: WIPED_JOINER,
    former_learner: FORMER_LEARNER,
    unknown_witness: UNKNOWN_WITNESS,
    rollback_over_tail: ROLLBACK_OVER_TAIL,
    late_witness: LATE_WITNESS,
    reused_term: REUSED_TERM,
    damaged_fork: DAMAGED_FORK,
    nonce_aside: NONCE_ASIDE,
    damaged_witness: DAMAGED_WITNESS,
    incomplete_leader: INCOMPLETE_LEADER,
    older_snapshot: OLDER_SNAPSHOT,
    second_loss: SECOND_LOSS,
    learner: LEARNER,
    founder: FOUNDER,
    unheard_peer: UNHEARD_PEER,
    forgotten_peer: FORGOTTEN_PEER,
    forgotten_term: FORGOTTEN_TERM,
    diverged_founder: DIVERGED_FOUNDER,
    accepted_loss: ACCEPTED_LOSS,
    lost_majority: LOST_MAJORITY,
    dead_removal: DEAD_REMOVAL,
    replaced_founder: REPLACED_FOUNDER,
    removed_holder: REMOVED_HOLDER,
    snapshot_without_term: SNAPSHOT_WITHOUT_TERM,
    answer_in_doubt: ANSWER_IN_DOUBT,
    added_again: ADDED_AGAIN,
    removed_witness: REMOVED_WITNESS,
    added_by_stranger: ADDED_BY_STRANGER,
    reused_id: REUSED_ID,
    joiner_consents: JOINER_CONSENTS,
}

#[cfg(feature = "mutants")]
mod seeded {
    use super::*;
    use crate::model::counterexample::Counterexample;
    use crate::model::safety::Violation;
    use crate::rule::{Broken, Rule};

    fn find(_broken: Broken, bounds: Bounds) -> Counterexample {
        let outcome = Search::new(bounds).run();
        outcome.expect_err("the seeded bug is not detected")
    }

    /// Each test has the name of the rule that it breaks.
    macro_rules! detects {
        ($($rule:ident: $bounds:ident => $violation:ident,)*) => {$(
            #[test]
            #[allow(non_snake_case)]
            fn $rule() {
                let found = find(Rule::$rule.broken(), $bounds);
                assert!(matches!(found.violation, Violation::$violation { .. }), "{found}");
            }
        )*};
    }

    detects! {
        OneVoteATerm: VOTES => TwoLeaders,
        OnlyCompleteLogsAreElected: ELECTIONS => IncompleteLeader,
        ReadsAskAQuorum: ELECTIONS => StaleRead,
        FollowersCommitWhatWasCompared: ELECTIONS => CommitsDiffer,
        OldTermsAreNotCommittedByCounting: FIGURE_8 => IncompleteLeader,
        VotesAreDurableWhenAnswered: UNSYNCED => DoubtWithoutDamage,
        FollowersAcknowledgeWhatIsDurable: UNSYNCED => DoubtWithoutDamage,
        LeadersCountWhatIsDurable: UNSYNCED => IncompleteLeader,
        CoveredEntriesNeverConflict: SNAPSHOTS => Failure,
        OneChangeAtATime: CHANGES => IncompleteLeader,
        ChangesCountAtOnce: CHANGES => WrongMembership,
        TruncatedChangesAreUndone: CHANGES => WrongMembership,
        SnapshotsHaveTheMembersOfTheirEnd: CHANGES => WrongMembership,
        SnapshotsHaveChangedMembers: GROWTH => WrongMembership,
        InstallsBringTheirMembers: GROWTH => WrongMembership,
        LearnersDoNotVote: GROWTH => NoRecovery,
        LostEntriesStillCountInVotes: ONE_DAMAGE => IncompleteLeader,
        ForgetfulMembersDoNotVote: ONE_DAMAGE => IncompleteLeader,
        ForgetfulMembersDoNotCount: ONE_DAMAGE => CommitsDiffer,
        AnswersInDoubtNeverCount: ANSWER_IN_DOUBT => CommitsDiffer,
        VotesReturnAfterANewCommit: ONE_DAMAGE => IncompleteLeader,
        PeersRememberIncarnations: ONE_DAMAGE => Unnoticed,
        PeersRememberPromises: ONE_DAMAGE => Unnoticed,
        LeadersProbeRestartedMembers: ONE_DAMAGE => EndlessExchange,
        FollowersTellEachOther: ONE_DAMAGE => Untold,
        EntriesAreGatheredWithoutALeader: TWO_DAMAGES => NoRecovery,
        SnapshotsAreGatheredWithoutALeader: TWO_DAMAGES => NoRecovery,
        FetchesKeepLastCopies: DEAD_TAIL => CopyDestroyed,
        StartsWaitForPeers: ROLLBACK => IncompleteLeader,
        JoinersWaitForUnknownPeers: FORMER_LEARNER => IncompleteLeader,
        NamedMembersAreAwaited: UNKNOWN_WITNESS => IncompleteLeader,
        PromisesNameTheirTerm: ROLLBACK_OVER_TAIL => Unnoticed,
        OpensAreRemembered: LATE_WITNESS => Unnoticed,
        PeersRememberRepairs: SECOND_LOSS => Unnoticed,
        RepairedMembersStayRepaired: LEARNER => DoubtWithoutDamage,
        OutnumberedMembersStop: DIVERGED_FOUNDER => ForkIgnored,
        TermsAreToldApart: REUSED_TERM => ForkIgnored,
        SnapshotsKeepTheirTerms: REUSED_TERM => Spliced,
        TermsAsideAreCompared: DAMAGED_FORK => Spliced,
        CommitsAreCompared: INCOMPLETE_LEADER => ForkIgnored,
        IncompleteLeadersAreRefused: INCOMPLETE_LEADER => HistoryLost,
        CommitsAreRemembered: INCOMPLETE_LEADER => HistoryLost,
        DamageKeepsEarlierCommits: DAMAGED_WITNESS => HistoryLost,
        FetchesKeepRememberedCommits: DAMAGED_WITNESS => HistoryLost,
        DiscardedEntriesEndTheirTerm: OLDER_SNAPSHOT => PromiseBroken,
        TheBestLogWinsAfterALoss: ACCEPTED_LOSS => IncompleteLeader,
        UncommittedRemovalsAreAwaited: DEAD_REMOVAL => IncompleteLeader,
        CommittedRemovalsAreNotAwaited: REPLACED_FOUNDER => NoOutlook,
        NewerLogsNameTheMembers: REPLACED_FOUNDER => NoOutlook,
        OutlooksNeedMembers: REPLACED_FOUNDER => WrongOutlook,
        NonMembersGreetTheirPeers: REMOVED_WITNESS => Unnoticed,
        PeersAheadAreGreeted: ADDED_BY_STRANGER => Unnoticed,
        LostVotesAreDoubted: REPLACEMENT => IncompleteLeader,
        DoubtsEndWhenDurable: SECOND_VOTER => NoRecovery,
    }

    #[test]
    fn a_wiped_joiner_and_a_reused_id_need_the_doubt_of_an_empty_directory_too() {
        for bounds in [WIPED_JOINER, REUSED_ID] {
            let found = find(Rule::LostVotesAreDoubted.broken(), bounds);
            assert!(
                matches!(found.violation, Violation::IncompleteLeader { .. }),
                "{found}"
            );
        }
    }

    #[test]
    fn the_documentation_shows_a_real_counterexample() {
        let found = find(Rule::PromisesNameTheirTerm.broken(), ROLLBACK_OVER_TAIL);
        let page = include_str!("../../../docs/internals/model-checking.md");
        assert!(
            page.contains(&format!("```text\n{found}\n```")),
            "\n{found}"
        );
    }
}
