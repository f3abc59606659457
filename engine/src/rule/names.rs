//! The list of the rules.

/// A rule that a seeded bug can break. In production the engine and the server keep all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Rule {
    // --- the log
    /// A failed sync is not retried: a second one may succeed although the data is lost.
    FailedSyncsAreFinal,
    /// An append is synced even if the next one begins a new segment.
    LastAppendOfASegmentIsSynced,
    /// A segment (a file of the log) that was truncated or recovered is never written to again.
    NothingIsAppendedAfterACut,
    /// A segment is written once, from start to end.
    RecordsAreNeverOverwritten,
    /// Nothing is appended after a bad record, because it would never be read.
    NothingFollowsATornRecord,
    /// A failed write leaves the end of the log where it was.
    FailedWritesDoNotMoveTheEnd,
    /// Records of a removed segment are not valid in any other segment.
    EverySegmentHasItsOwnNonce,
    /// A segment's header is written before the file is renamed to its final name.
    SegmentsAreWrittenBeforeTheyAreNamed,
    /// A segment's header says where the previous one ends: after a truncation, that is the cut.
    SegmentsLinkToTheCut,
    /// Replaced entries no longer count as durable.
    TruncationsLowerTheDurableIndex,
    /// Truncated entries do not come back.
    TruncationsAreDurableWhenAcknowledged,
    /// A truncation first syncs the earlier entries that were appended without a sync.
    TruncationsSyncWhatCameBefore,
    /// A truncation removes entries, but does not change the term.
    TermsNeverGoBack,
    /// A batch that was queued during a sync waits for the next one.
    SyncsCompleteWhatTheyCovered,
    /// A sync covers every segment that has unsynced records.
    SyncsCoverAllSegments,
    /// A sync also covers the directory entries of new segments.
    SyncsCoverNames,
    /// A segment's header has a *floor*, and all records up to that index are really durable.
    FloorsAreDurable,
    /// Written batches can be acknowledged while others wait for space.
    WrittenBatchesDoNotWaitForSpace,
    /// A reader checks the checksum of what it reads.
    ReadersCheckRecords,
    /// A read that fails after some of its bytes is an error, and not the end of the file.
    LateReadErrorsAreReported,
    /// The commit hint covers only durable entries.
    HintsAreDurable,
    /// A group of batches is synced if any of them asks for that.
    GroupsKeepTheirSyncs,
    /// A reader notices that an entry was replaced also if the new one has the same term.
    ReadersCompareWholeEntries,

    // --- recovery
    /// Each of the hard state's two slots counts only if its checksum is right.
    SlotsAreChecked,
    /// Data with a wrong checksum is not a record.
    RecordsAreChecked,
    /// Every segment that was not known to be synced is read.
    RecoveryChecksWhatIsUnproven,
    /// A bad record with nothing newer after it was left by a power cut, and is cut off.
    TornTailsAreCut,
    /// A bad record that was durable is corruption.
    DurableRecordsAreNeverCut,
    /// Cutting off a torn record is reported, because the record may have been acknowledged.
    DoubtfulCutsAreReported,
    /// Records that were read may be only in the page cache, so they are written again.
    UnprovenRecordsAreWrittenAgain,
    /// The segment with those rewritten records gets its final name only when it is fully durable.
    TailsAreCopiedWhole,
    /// A segment replaces the entries of older ones from its base (its first index) on.
    NewerSegmentsHideOlderOnes,
    /// Segments may be missing if the snapshot covers their entries.
    SnapshotsBridgeGaps,
    /// Any other gap is corruption.
    OtherGapsAreCorruption,
    /// A log that ends before the snapshot does begins anew after it.
    LogsBeginAfterTheSnapshot,
    /// Garbage is removed once the names of the files that replaced it are durable.
    OpensSyncBeforeTheyRemove,
    /// An open looks for proof of durable entries in the segments after the end of the log too.
    TornSegmentsAreRead,
    /// A salvage does not call the records that it keeps durable unless something proves that.
    SalvagesClaimOnlyWhatIsProven,

    // --- snapshots, the cleaner, and a full disk
    /// A newer snapshot is never replaced by an older one.
    SnapshotsNeverGoBack,
    /// Snapshots are compared by index as a number, not as text.
    SnapshotsAreOrderedByIndex,
    /// Nothing is purged before the snapshot's name is durable.
    CleaningWaitsForTheSnapshot,
    /// The entry after the snapshot is not removed.
    OnlyWhatIsCoveredIsCleaned,
    /// A segment is purged only if what follows it is durable.
    PurgesStopAtTheDurableIndex,
    /// Entries that an open reader has yet to read are not purged.
    ReadersHoldTheCleanerBack,
    /// A snapshot whose last entry is not in the log discards the whole log.
    InstallsKillOldSegments,
    /// After an install has discarded the log, the last term is the snapshot's.
    InstallsSetTheLastTerm,
    /// A log that has the snapshot's last entry is kept.
    InstallsKeepALongerLog,
    /// On a full disk, the *reserve* (space that is held back) is released for a snapshot.
    ReservesAreLent,
    /// The reserve is allocated again after the snapshot.
    ReservesAreHeldAgain,
    /// A partly received snapshot is dropped when its leader stops sending it.
    AbandonedSnapshotsAreDropped,

    // --- Raft
    /// A member answers with its vote once the vote is durable.
    VotesAreDurableWhenAnswered,
    /// A vote is written together with its term.
    VotesAreWritten,
    /// A member that has voted in a term does not vote for another candidate in it.
    OneVoteATerm,
    /// A member does not vote for a candidate whose log is behind its own.
    OnlyCompleteLogsAreElected,
    /// A follower acknowledges only what is durable.
    FollowersAcknowledgeWhatIsDurable,
    /// A leader counts its own entries only once they are durable.
    LeadersCountWhatIsDurable,
    /// An entry of an older term is committed only together with one of the leader's own term
    /// (figure 8 of the Raft paper).
    OldTermsAreNotCommittedByCounting,
    /// A follower knows that the logs agree only up to the last entry of the leader's message.
    FollowersCommitWhatWasCompared,
    /// A leader may have been replaced without knowing it, so it asks a quorum before a read.
    ReadsAskAQuorum,
    /// A leader ignores replies to messages that it sent in an earlier term.
    AnswersCountInTheirTerm,
    /// A leader steps down for a newer term even if it comes in an answer.
    LeadersStepDownForNewerTerms,
    /// Entries that a snapshot covers were committed, so they equal the leader's.
    CoveredEntriesNeverConflict,
    /// A snapshot piece that was not expected is answered with the position of the expected one.
    FollowersSayWhereATransferGoesOn,
    /// A transfer restarts with a newer snapshot if the entries after its own were purged.
    OutdatedTransfersBeginAgain,
    /// So does a transfer from another sender, whose snapshot of the same state may have other bytes.
    PiecesComeFromOneSnapshot,
    /// The membership changes by one server at a time.
    OneChangeAtATime,
    /// A leader changes the membership only after it has committed an entry of its own term.
    LeadersCommitBeforeTheyChange,
    /// A change is in effect from the moment it is in the log.
    ChangesCountAtOnce,
    /// A change is no longer in effect when it is truncated.
    TruncatedChangesAreUndone,
    /// A snapshot has the membership as of its last entry, not a newer one.
    SnapshotsHaveTheMembersOfTheirEnd,
    /// A snapshot reflects membership changes, not the node's initial configuration.
    SnapshotsHaveChangedMembers,
    /// A member that installs a snapshot adopts its membership.
    InstallsBringTheirMembers,
    /// Learners neither vote nor count for a commit.
    LearnersDoNotVote,
    /// A leader that is no longer a member steps down.
    RemovedLeadersStepDown,
    /// A leader proposes nothing while it hands over.
    NothingIsProposedInAHandover,
    /// A leader whose own log is stalled hands over to a follower that is ahead of it.
    StalledLeadersHandOver,
    /// A leader that commits nothing steps down if the others may have a majority that can.
    StuckLeadersStepDown,
    /// It stays while the member that its majority needs is catching up.
    LeadersWaitForThoseWhoCatchUp,
    /// A member that could not store a vote grants no pre-vote.
    StalledMembersPromiseNoVote,
    /// The pieces of a snapshot grow until they fill the link.
    PiecesFollowTheLink,
    /// The log after a snapshot is kept for the follower that receives it.
    LogsAreKeptForCatchingUp,
    /// A probe is repeated without its entries.
    ProbesAreRepeatedEmpty,
    /// No more entries are in flight than the link carries in a part of an election timeout.
    AppendsFollowTheLink,
    /// A learner that keeps up can be promoted, although it is never without a lag.
    LearnersThatKeepUpArePromoted,
    /// A learner campaigns if it has refused a candidate for its log.
    LearnersStandIn,
    /// A change is refused if too few of the voters after it are working.
    ChangesKeepAWorkingMajority,
    /// A removed member gets the log up to its removal, so that it stops campaigning.
    RemovedMembersAreTold,
    /// A host that asks for it writes a leader's snapshot without holding the node.
    InstallsRunOutsideTheNode,
    /// It also reads the log and the snapshot without holding the node.
    ReadsRunOutsideTheNode,
    /// Entries that such a read returns are dropped if they were truncated meanwhile.
    LateReadsAreCompared,
    /// The core is told when the node drops the pieces of a snapshot.
    DroppedPiecesAreReported,
    /// The batches that were held for an install are submitted even if it fails.
    HeldBatchesOutliveAFailedInstall,
    /// A snapshot that could not be saved is tried again.
    FailedSavesAreRepeated,

    // --- space
    /// A snapshot is saved before the log has filled the disk, and when it has.
    SnapshotsFollowFreeSpace,
    /// Entries that the snapshot covers are purged when their space is needed.
    TrailsFollowFreeSpace,
    /// A full log takes the entries that a commit needs, from the reserve.
    FullLogsCanCommit,
    /// A full log writes no entries that are replaced, or that hold up a term or a vote.
    FullLogsCanVote,
    /// What a stalled write has left of such entries is hidden by a new segment.
    StalledWritesAreHidden,
    /// After an I/O error of the reserve, the next append tries to restore it.
    FailedReservesAreRestored,

    // --- clients
    /// A read waits for a round of heartbeats that begins after it has arrived.
    ReadsWaitForANewRound,
    /// A leader that is deposed before its first commit refuses the reads that it has held back.
    EarlyReadsAreRefused,
    /// A command whose entry is replaced may still take effect.
    ReplacedCommandsAreUnknown,
    /// A command that arrives after a newer one of its client has no effect.
    LateCommandsAreIgnored,

    // --- the state machine
    /// A host that asks for it runs the state machine without holding the node.
    MachinesRunOutsideTheNode,
    /// A node takes entries no faster than it applies them, once it is far behind.
    BacklogsAreBounded,
    /// A follower whose backlog is full still answers, so that its leader stays.
    BusyFollowersAnswer,

    // --- repair
    /// A bad last record is torn only if damage can't have left it so.
    DamagedTailsAreNotTorn,
    /// A record that was plainly never written casts no doubt on its member.
    TornTailsCauseNoDoubt,
    /// Data with a sector of zeros is masked, so that it does not look unwritten.
    SparseRecordsAreMasked,
    /// A member appends only into allocated space, which shows no stale data after a crash.
    MembersAppendIntoAllocatedSpace,
    /// The header of a damaged record still tells its index and term.
    DamagedEntriesKeepTheirIdentity,
    /// A salvage makes its doubt durable before it moves a file.
    DoubtsAreRecordedFirst,
    /// The intact records of a damaged file stay available.
    DamagedFilesAreKept,
    /// They stay on a full disk too, unless a leader has the entries.
    LastCopiesOutlastAFullDisk,
    /// A member whose hard state is damaged or missing doubts its votes.
    LostVotesAreDoubted,
    /// A member on an empty directory doubts its votes, unless it founds its cluster.
    EmptyDirectoriesAreDoubted,
    /// A member notices that its log is shorter than it was.
    MembersRememberTheirLog,
    /// A member saves where its log ends, whatever the term of that entry.
    MembersRememberTheirEnd,
    /// A member votes as if it still had the entries that it may have lost.
    LostEntriesStillCountInVotes,
    /// A member that may have forgotten a vote does not vote.
    ForgetfulMembersDoNotVote,
    /// Its acknowledgements do not count either.
    ForgetfulMembersDoNotCount,
    /// They do not count at a deposed leader after a later leader has repaired the member.
    AnswersInDoubtNeverCount,
    /// It counts again only after a new entry was committed without it.
    VotesReturnAfterANewCommit,
    /// A member notices that a peer remembers an incarnation of it which it does not.
    PeersRememberIncarnations,
    /// A member notices that a peer remembers a term or an acknowledgement which it does not.
    PeersRememberPromises,
    /// A peer that missed a repair does not cause a second one.
    RepairedMembersStayRepaired,
    /// A leader no longer relies on what a member acknowledged before its restart.
    LeadersProbeRestartedMembers,
    /// Members that have all lost entries take them from each other.
    EntriesAreGatheredWithoutALeader,
    /// A running member that meets damage first saves the state that it has in memory.
    AppliedStatesAreSavedFirst,
    /// The log and the snapshot are read in the background.
    MembersScrub,
    /// A peer remembers that a member was in doubt, and up to where it was repaired.
    PeersRememberRepairs,
    /// A member sends each peer something twice per election timeout, and so its promises.
    FollowersTellEachOther,
    /// One flipped bit in the header of a segment or a snapshot is corrected.
    HeadersAreCorrected,
    /// The hard state and the file `member` are read in the background.
    VotesAreScrubbed,
    /// Only entries of the promised term keep a promise.
    PromisesNameTheirTerm,
    /// A promise must have been kept at each open since, and not only at the last one.
    OpensAreRemembered,
    /// A member that starts takes no message before its peers have had time to show a rollback.
    StartsWaitForPeers,
    /// It waits for a whole election timeout if it is no voter by its own log, or the only member.
    JoinersWaitForUnknownPeers,
    /// It also waits for each member that a peer names.
    NamedMembersAreAwaited,
    /// A member stops once as many peers have another history as make a majority of its voters.
    OutnumberedMembersStop,
    /// Two logs with different nonces for one term have forked.
    TermsAreToldApart,
    /// A member that leads a term again after a rollback gives it another nonce.
    NoncesChangeWithEachOpen,
    /// Two logs with different terms at an index that both have committed have forked.
    CommitsAreCompared,
    /// A member follows no leader whose log lacks an entry that the member has committed.
    IncompleteLeadersAreRefused,
    /// After a restart, a member still defends the entries that it knew to be committed.
    CommitsAreRemembered,
    /// It does so even if damage has taken the last of them.
    DamageKeepsEarlierCommits,
    /// Without a leader, it fetches nothing in their place.
    FetchesKeepRememberedCommits,
    /// A snapshot keeps the nonces of the terms that it covers.
    SnapshotsKeepTheirTerms,
    /// The nonces of the entries that were set aside are compared too.
    TermsAsideAreCompared,
    /// A server that is no member by its own log greets the peers that it remembers.
    NonMembersGreetTheirPeers,
    /// A member greets a peer whose promise is beyond the end of its own log.
    PeersAheadAreGreeted,
    /// A checkpoint counts only if the log's entry has the same nonce.
    CheckpointsNameTheirLeader,
    /// A message counts only if it is of its sender's newest known incarnation.
    EarlierIncarnationsAreIgnored,
    /// A doubt ends only when that is durable: the entries that make it good, and the file `member`.
    DoubtsEndWhenDurable,
    /// A member that takes a snapshot without a leader also takes its sender's term.
    GatheredSnapshotsRaiseTheTerm,
    /// It enters the next term if that snapshot discards entries of its own term.
    DiscardedEntriesEndTheirTerm,
    /// Members without a leader take snapshots from each other too.
    SnapshotsAreGatheredWithoutALeader,
    /// A dead tail is replaced by older entries that lead to a newer one.
    DeadTailsAreGivenUp,
    /// A fetch replaces entries only for a log that ends the member's doubt.
    FetchesKeepLastCopies,
    /// A member that accepts a loss first hears all members, and takes the best log.
    TheBestLogWinsAfterALoss,
    /// That includes a member whose removal is not known to be committed.
    UncommittedRemovalsAreAwaited,
    /// A commit of that removal ends the wait, also if it is only remembered, or shown by a peer.
    CommittedRemovalsAreNotAwaited,
    /// A member whose log a peer's supersedes waits for the members that the peer names.
    NewerLogsNameTheMembers,
    /// A member that knows no members records no outlook.
    OutlooksNeedMembers,

    // --- resources, and acts that need a cause
    /// The cleaner closes a replaced snapshot, even if it has no file to unlink.
    ReplacedSnapshotsAreClosed,
    /// A segment stays open until it is synced, because a close can lose a write-back error.
    UnsyncedSegmentsStayOpen,
    /// A member stops for a fork only if the other history outnumbers it.
    OnlyOutnumberedMembersStop,
    /// Logs that differ only in uncommitted entries have not forked.
    DeadTailsAreNoForks,
    /// A salvage calls a file damaged only if it is.
    IntactFilesAreNotCalledDamaged,
    /// Damage to the log or the snapshot costs a member no vote.
    LostEntriesCostNoVote,
    /// A short write is completed and synced also if it stops in its last sector.
    LastSectorsAreCompleted,
    /// An open repairs a bad slot in place if no new file fits.
    BadSlotsNeedNoSpace,
    /// A snapshot that has not borrowed from the reserve does not hold up the log.
    OnlyBorrowersHoldUpTheLog,
    /// A leader sends its first entry also if its snapshot no longer ends right before that entry.
    LogsContinueOlderSnapshots,

    // --- the server's state machine
    /// A leader whose state machine or reads hang gives way.
    StuckServersHandOver,
    /// So does a leader whose state machine stays behind those of its followers.
    LaggingLeadersHandOver,
    /// The time behind queries does not count as such a lag.
    LagsCountOnlyApplies,
    /// A leader waits longer before it hands over for its load, if that has not helped before.
    FutileHandoversBackOff,
    /// Commands, linearizable reads and stale reads get equal shares of the state machine.
    CallsShareTheMachine,
    /// A leader proposes only the commands that it can answer soon.
    ProposalsFollowTheMachine,
    /// A leader proposes no faster than a majority of the voters applies.
    ProposalsFollowAMajority,
    /// A follower that the others have left behind ignores its backlog once a commit needs it.
    NeededFollowersTakeTheLog,
    /// A call that would wait too long is refused.
    OverloadIsRefused,
    /// A queue that has failed a caller stays short while the overload lasts.
    OverloadedQueuesAreShort,
    /// A call whose caller has left does not reach the state machine.
    AbandonedCallsAreDropped,
    /// Under overload, a call is refused if its answer would come after its deadline.
    LateCallsAreRefused,
    /// A leader chooses no successor whose state machine is behind its own.
    SuccessorsHaveApplied,
    /// A server that can't work does not announce that it leads.
    StuckServersClaimNoLeadership,
    /// A query that panics fails only its own call.
    QueriesFailAlone,
    /// A server tells its client that a slow query still runs.
    SlowQueriesRunOnce,
    /// A server whose state differs from a majority's answers no call until it agrees again.
    OutvotedServersDoNotServe,
    /// It does not rebuild its state from its own snapshot.
    OutvotedSnapshotsAreSetAside,
    /// A state that came from a peer's snapshot has no vote until a comparison confirms it.
    CopiesHaveNoVote,
    /// No snapshot enters or leaves a member during a dispute.
    DisputesStopSnapshots,
    /// A backup is sent only after its server's state was compared.
    BackupsAreCompared,

    // --- the server's network and sessions
    /// A command is refused if its session has expired, or has had it before.
    ForgottenSessionsAreRefused,
    /// Servers with different first members refuse each other.
    FoundersAreCompared,
    /// Servers with different cluster IDs refuse each other.
    ClusterIdsAreCompared,
    /// The status and the changes are served when all slots for clients are taken.
    OperatorsNeedNoSlot,
    /// A client does not wait for the handshake of one server alone.
    ClientsDialPastASilentServer,
    /// After a failure, the next address of a host name or of a member is tried.
    AddressesAreTriedInTurn,
    /// A lookup that fails leaves the last good answer in use.
    FailedLookupsKeepTheAnswer,
    /// A follower serves a linearizable read only once it has applied what the leader had committed.
    FollowersCatchUpToRead,
    /// A forwarded command that gets no answer is reported as unknown.
    LostForwardsAreUnknown,
    /// A cluster that is restored or recovered gets an ID of its own.
    RestoredClustersAreNew,
    /// A restored cluster's terms are above those that its predecessors have reached.
    RestoresRaiseTheTerm,
    /// A client uses only the cluster that has served it first.
    ClientsPinTheCluster,
    /// A joiner without entries belongs to the cluster whose leader calls it.
    JoinersFollowTheLeader,
    /// A founding counts only for the directories that it names.
    FoundingsNameTheirDirectories,
    /// A founding is refused if its receipt shows an earlier one.
    FoundingsHeedTheirReceipt,
    /// A restored directory gets its name only once it is complete.
    RestoresAreAtomic,
    /// A backup is durable before it gets its name.
    BackupsAreSynced,
}
