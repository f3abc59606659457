//! The seeded bugs whose harm a client may see, by their names in `afterimage list`.

use afterimage_server::engine::rule::{Broken, Rule};

#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Mutant {
    FollowerAcksEarly,
    LeaderCountsEarly,
    VoteWithoutLogCheck,
    ReadWithoutQuorum,
    CommitPastAppend,
    CompletesQueued,
    VoteTwice,
    RollSkipsSync,
    ResumeAtStart,
    CleanTooMuch,
    CleanBeforeSnapshot,
    BelieveSecondSync,
}

impl Mutant {
    pub fn seed(self) -> Broken {
        let rule = match self {
            Mutant::FollowerAcksEarly => Rule::FollowersAcknowledgeWhatIsDurable,
            Mutant::LeaderCountsEarly => Rule::LeadersCountWhatIsDurable,
            Mutant::VoteWithoutLogCheck => Rule::OnlyCompleteLogsAreElected,
            Mutant::ReadWithoutQuorum => Rule::ReadsAskAQuorum,
            Mutant::CommitPastAppend => Rule::FollowersCommitWhatWasCompared,
            Mutant::CompletesQueued => Rule::SyncsCompleteWhatTheyCovered,
            Mutant::VoteTwice => Rule::OneVoteATerm,
            Mutant::RollSkipsSync => Rule::LastAppendOfASegmentIsSynced,
            Mutant::ResumeAtStart => Rule::RecordsAreNeverOverwritten,
            Mutant::CleanTooMuch => Rule::OnlyWhatIsCoveredIsCleaned,
            Mutant::CleanBeforeSnapshot => Rule::CleaningWaitsForTheSnapshot,
            Mutant::BelieveSecondSync => Rule::FailedSyncsAreFinal,
        };
        eprintln!("kv: this process breaks the rule {rule:?} on purpose");
        afterimage_server::break_rule(rule)
    }
}
