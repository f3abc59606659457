//! Tests the rows of "Where a check stands down" in `docs/internals/fault-model.md`. Each test has a run that the
//! exemption excuses, and a violation just outside it. The rows that need a whole world are tested in
//! `tests/exemptions.rs`.

use afterimage_engine::Role::{Follower, Leader};
use afterimage_engine::raft::Body;
use afterimage_engine::repair::{Doubt, Position};
use afterimage_engine::{Event, Index, NodeId, Term};
use afterimage_sim::check::available::{Condition, Resources};
use afterimage_sim::check::intact::Intact;
use afterimage_sim::check::{DISK_ROLLED_BACK, DISK_WIPED, Exemption, Fact, Observation};
use afterimage_sim::disk::{CrashPoint, FaultKind, OpKind, OpOutcome};
use afterimage_sim::member::Claim;
use afterimage_sim::trace::{Contents, TraceEvent};

use super::repair::RepairFact;
use super::testing::*;
use crate::check::EngineFact;

fn at(index: u64) -> Position {
    Position::new(Term(1), Index(index))
}

fn in_term_1(names: &str) -> Contents {
    voted(log(names), 1, None)
}

impl Observed {
    fn is_told(&self, node: u64, fact: RepairFact) -> Self {
        self.learns(node, EngineFact::Repair(&fact))
    }

    fn exempts(&self, exemption: Exemption) -> Self {
        self.sees(Observation::Exemption(exemption))
    }

    fn accepts_loss(&self, first_lost: Option<u64>) -> Self {
        self.exempts(Exemption::LossAccepted {
            first_lost: first_lost.map(Index),
        })
    }

    /// n1 starts on a disk with these records, each with its index and its floor.
    fn starts_on(&self, incarnation: u64, records: &[(u64, u64)], hint: u64) -> Self {
        let records = records
            .iter()
            .map(|(index, floor)| (at(*index), Index(*floor)))
            .collect();
        self.then(|it| {
            it.power_cut(1)
                .push(Some(1), TraceEvent::Boot { incarnation })
        })
        .fact(
            1,
            Fact::OpensOn(&Intact {
                records,
                hint: Index(hint),
            }),
        )
    }

    fn starts(&self, incarnation: u64) -> Self {
        self.starts_on(incarnation, &[], 0)
    }

    fn opens(&self, doubt: Option<Doubt>, found: Contents) -> Self {
        let mut run = self.is_told(1, RepairFact::Opens(doubt, &found));
        if run.repair().open_has_lost {
            run = run.exempts(Exemption::StoreRestarts(NodeId(1), &found));
        }
        run.then(|it| it.up(1, found))
    }

    fn is_rolled_back(&self) -> Self {
        self.then(|it| {
            it.push(
                Some(1),
                TraceEvent::Fault {
                    kind: DISK_ROLLED_BACK,
                },
            )
        })
        .is_told(1, RepairFact::GoesBack(1))
    }

    fn takes(&self, to: u64, from: u64, last: Option<Position>) -> Self {
        let (from, word, joins) = (
            NodeId(from),
            self.repair()
                .word(NodeId(from), NodeId(to), self.repair().doubt(NodeId(from))),
            false,
        );
        self.is_told(
            to,
            RepairFact::Takes {
                from,
                word,
                last,
                joins,
                is_hello: false,
            },
        )
    }
}

/// n2 has won term 1, and it and n1 have appended 1/1..3.
fn appended(run: &Observed) -> Observed {
    run.then(|it| {
        it.hard_state(1, 1, None)
            .voted(2, 1, 2)
            .hard_state(2, 1, Some(2))
            .voted(3, 1, 2)
            .hard_state(3, 1, Some(2))
            .role(2, 1, Leader)
            .append(2, "1/1..3")
            .durable(2, 3)
            .append(1, "1/1..3")
    })
}

fn committed() -> Observed {
    let accepted = Body::AppendAccepted {
        match_index: Index(3),
    };
    appended(&Observed::repairing())
        .then(|it| it.durable(1, 3).sent(1, 2, 1, accepted).committed(2, 3, 1))
}

#[test]
fn nothing_that_follows_undoes_the_first_violation() {
    let lost = acked_three()
        .observed_by_engine()
        .then(|it| it.reboot(1).up(1, empty()));
    let later = lost
        .then(|it| it.lost_write_of(1, "log-1").append(1, "1/9"))
        .accepts_loss(Some(1));
    later
        .exempts(Exemption::NeedNotConverge)
        .breaks("acked-durable");
}

#[test]
fn damage_excuses_only_reported_losses_of_its_own_disk() {
    let rotten = |node| acked_three().rotten(node).reboot(1).observed_by_engine();
    let cuts = |it: Stream| it.recovered(1, &[Warning::CutTail]).up(1, log("1/1..2"));
    rotten(1).then(cuts).passes();
    rotten(2).then(cuts).breaks("acked-durable");
    rotten(1)
        .then(|it| it.up(1, log("1/1..2")))
        .breaks("corruption-reported");
    rotten(1).then(|it| it.open_refused(1)).passes();
    rotten(2)
        .then(|it| it.open_refused(1))
        .breaks("recovery-available");
    rotten(1)
        .then(|it| it.open_failed(1, NO_FAULT))
        .breaks("corruption-reported");
}

#[test]
fn a_lost_write_excuses_no_loss_that_the_disk_shows() {
    let finds_one = |records, hint, warnings| {
        let run = acked_three()
            .lost_write_of(1, "log-1")
            .observed_by_engine()
            .starts_on(2, records, hint);
        run.then(|it| it.recovered(1, warnings).up(1, log("1/1")))
    };
    let reported = &[Warning::CutTail][..];
    finds_one(&[], 1, &[]).passes();
    finds_one(&[], 2, &[]).breaks("corruption-reported");
    finds_one(&[(3, 1)], 0, reported).passes();
    finds_one(&[(3, 1)], 0, &[]).breaks("corruption-reported");
    finds_one(&[(3, 2)], 0, reported).breaks("corruption-reported");
    finds_one(&[(2, 1)], 0, reported).breaks("corruption-reported");
}

#[test]
fn only_a_reported_corruption_excuses_a_gap_after_the_snapshot() {
    let run = new_store().rotten(1).reboot(1).observed_by_engine();
    let corrupt = Contents {
        unreadable: Some("bad".to_owned().into()),
        corrupt: true,
        ..empty_from(5)
    };
    run.then(|it| it.up(1, corrupt)).passes();
    run.then(|it| it.up(1, empty_from(5)))
        .breaks("snapshot-covers-log");
}

#[test]
fn opens_of_one_damaged_image_must_agree() {
    let rotten = acked_three().rotten(1).observed_by_engine();
    let differ = |it: Stream| it.reopened(1, log("1/1..2")).up(1, log("1/1..3"));
    rotten.then(|it| it.reboot(1).reopen_failed(1)).passes();
    rotten.then(|it| differ(it.killed(1).boot(1))).passes();
    rotten
        .then(|it| differ(it.reboot(1)))
        .breaks("recovery-idempotent");
}

#[test]
fn a_loss_is_made_good_once_it_is_durable_again_even_if_it_is_then_cut() {
    let doubting = appended(&Observed::repairing())
        .then(|it| it.durable(1, 3).rotten(1))
        .starts(2)
        .opens(Some(Doubt::Entries(at(3))), in_term_1("1/1"));
    let restarts = |durable, found| {
        doubting
            .then(|it| it.append(1, "1/2..3").durable(1, durable).truncate(1, 3))
            .starts(3)
            .opens(None, in_term_1(found))
    };
    restarts(3, "1/1..3").passes();
    restarts(3, "1/1..2").passes();
    restarts(2, "1/1..2").breaks("loss-admitted");
    restarts(3, "1/1").breaks("loss-admitted");
}

/// n1 loses 1/3, which only n2 has too. n3 replaces it on n1, and n2 then commits it without n1.
#[test]
fn a_doubt_may_end_once_the_log_has_passed_its_bound_even_if_it_is_then_cut() {
    let elects = |it: Stream, term, leader| {
        let votes = |it: Stream, id| {
            it.voted(id, term, leader)
                .hard_state(id, term, Some(leader))
        };
        ([leader, 4, 5].into_iter().fold(it, votes)).role(leader, term, Leader)
    };
    let doubting = Observed::repairing_among(&[1, 2, 3, 4, 5])
        .then(|it| elects(it, 1, 2).append(2, "1/1..3").durable(2, 3))
        .then(|it| it.hard_state(1, 1, None).append(1, "1/1..3").durable(1, 3))
        .then(|it| it.rotten(1))
        .starts(2)
        .opens(Some(Doubt::Entries(at(3))), in_term_1("1/1..2"))
        .then(|it| it.hard_state(3, 1, None).append(3, "1/1..2"))
        .then(|it| elects(it, 2, 3).append(3, "2/3"))
        .then(|it| it.hard_state(1, 2, None).append(1, "2/3"));
    let ends_doubt = |run: &Observed| {
        let stores = |it: Stream, id| it.append(id, "1/1..3 3/4").durable(id, 4);
        run.then(|it| elects(it.role(2, 2, Follower), 3, 2))
            .then(|it| it.append(2, "3/4").durable(2, 4))
            .then(|it| it.hard_state(1, 3, None).truncate(1, 3))
            .then(|it| [4, 5].into_iter().fold(it, stores).committed(2, 4, 3))
            .is_told(1, RepairFact::Doubts(None))
    };
    ends_doubt(&doubting.then(|it| it.durable(1, 3))).passes();
    ends_doubt(&doubting).breaks("doubt-lasts");
}

#[test]
fn what_was_durable_before_a_clearance_does_not_end_the_doubt_that_follows() {
    let doubting = committed()
        .then(|it| it.rotten(1))
        .starts(2)
        .opens(Some(Doubt::Votes), empty())
        .then(|it| it.hard_state(1, 1, None).append(1, "1/1..3").durable(1, 3))
        .then(|it| it.truncate(1, 3).truncated(1, 3))
        .then(|it| it.append(2, "1/4").durable(2, 4))
        .then(|it| it.append(3, "1/1..4").durable(3, 4).committed(2, 4, 1))
        .is_told(1, RepairFact::Doubts(Some(Doubt::Entries(at(3)))));
    let ends_doubt = |run: &Observed| run.is_told(1, RepairFact::Doubts(None));
    ends_doubt(&doubting.then(|it| it.append(1, "1/3").durable(1, 3))).passes();
    ends_doubt(&doubting).breaks("doubt-lasts");
}

#[test]
fn a_witness_may_take_only_the_late_word_that_was_sent_in_doubt() {
    let back = (committed().takes(2, 1, None).is_rolled_back())
        .starts(2)
        .opens(None, empty());
    let restarts = |run: &Observed| run.starts(3).opens(None, empty());
    let arrives_late = |run: &Observed, doubt| {
        let late = RepairFact::Takes {
            from: NodeId(1),
            word: run.repair().word(NodeId(1), NodeId(2), doubt),
            last: None,
            joins: false,
            is_hello: false,
        };
        restarts(run).is_told(2, late)
    };
    let doubting = back.is_told(1, RepairFact::Doubts(Some(Doubt::Votes)));
    arrives_late(&doubting, Some(Doubt::Votes)).passes();
    arrives_late(&doubting, None).breaks("witness-heeded");
    arrives_late(&back, None).breaks("witness-heeded");
    (restarts(&doubting).takes(2, 1, None)).breaks("witness-heeded");
}

/// n1 has lost 1/2..3 in a rollback, and does not know.
fn rolled_back() -> Observed {
    (committed().takes(2, 1, None).is_rolled_back())
        .starts(2)
        .opens(None, in_term_1("1/1"))
}

/// The others commit a new entry, and the leader lowers n1's doubt of its votes.
fn is_cleared(doubting: &Observed) -> Observed {
    doubting
        .then(|it| it.append(2, "1/4").durable(2, 4))
        .then(|it| it.append(3, "1/1..4").durable(3, 4).committed(2, 4, 1))
        .is_told(1, RepairFact::Doubts(Some(Doubt::Entries(at(4)))))
}

#[test]
fn a_cleared_member_may_forget_its_doubt_only_until_it_has_saved_it() {
    let does =
        |run: &Observed, kind, file, outcome| run.then(|it| it.disk(2, kind, file, 0, outcome));
    let writes = |run: &Observed, file| does(run, OpKind::Write, file, OpOutcome::Ok);
    let syncs = |run: &Observed, outcome| does(run, OpKind::Sync, "raft/member", outcome);
    let saves = |run: &Observed, file| does(&writes(run, file), OpKind::Sync, file, OpOutcome::Ok);
    let learns =
        |run: &Observed| is_cleared(&run.is_told(1, RepairFact::Doubts(Some(Doubt::Votes))));
    let restarts = |run: &Observed, doubt| run.starts(3).opens(doubt, in_term_1("1/1"));
    let cleared = learns(&rolled_back());
    let written = writes(&cleared, "raft/member");
    let after_older_save = syncs(
        &learns(&writes(&rolled_back(), "raft/member")),
        OpOutcome::Ok,
    );
    for unsaved in [
        cleared.clone(),
        saves(&cleared, "raft/hardstate"),
        syncs(&written, OpOutcome::Crash(CrashPoint::Before)),
        syncs(&written, OpOutcome::Injected(FaultKind::Eio)),
        after_older_save.clone(),
    ] {
        let forgotten = restarts(&unsaved, None);
        forgotten.passes();
        assert!(forgotten.repair().open_lacks_unsaved_doubt);
    }
    for saved in [
        saves(&cleared, "raft/member"),
        saves(&cleared, "raft/damaged-1-member"),
        syncs(&written, OpOutcome::Crash(CrashPoint::After)),
        saves(&after_older_save, "raft/member"),
        saves(
            &learns(&saves(&rolled_back(), "raft/member")),
            "raft/member",
        ),
    ] {
        restarts(&saved, None).breaks("loss-admitted");
    }
    let remembered = restarts(&cleared, Some(Doubt::Entries(at(4))));
    remembered.passes();
    assert!(!remembered.repair().open_lacks_unsaved_doubt);
    assert!(!rolled_back().repair().open_lacks_unsaved_doubt);
}

#[test]
fn a_doubt_that_an_open_has_reported_counts_as_saved() {
    let doubting = rolled_back()
        .starts(3)
        .opens(Some(Doubt::Votes), in_term_1("1/1"));
    let restarts = |doubt| (is_cleared(&doubting).starts(4)).opens(doubt, in_term_1("1/1"));
    restarts(Some(Doubt::Votes)).passes();
    restarts(None).breaks("loss-admitted");
}

#[test]
fn an_unsaved_doubt_excuses_no_further_loss_and_no_deaf_witness() {
    let cleared = is_cleared(&rolled_back().is_told(1, RepairFact::Doubts(Some(Doubt::Votes))));
    let opens = |found| cleared.starts(3).opens(None, found);
    opens(voted(empty(), 1, None)).breaks("loss-admitted");
    let forgotten = opens(in_term_1("1/1"));
    forgotten.takes(2, 1, None).breaks("witness-heeded");
    forgotten
        .is_told(1, RepairFact::Doubts(Some(Doubt::Votes)))
        .takes(2, 1, None)
        .passes();
}

#[test]
fn an_empty_disk_excuses_no_open_and_explains_one_doubt() {
    let doubting = (Observed::repairing().is_told(1, RepairFact::BeginsEmpty)).starts(2);
    doubting.opens(None, empty()).breaks("loss-admitted");
    let doubting = doubting.opens(Some(Doubt::Votes), empty());
    doubting.passes();
    // No restart may forget the doubt, however many opens have failed in between.
    (doubting.starts(3).starts(4).opens(None, empty())).breaks("loss-admitted");
    let repaired = (doubting.accepts_loss(None)).is_told(1, RepairFact::Doubts(None));
    repaired.starts(3).opens(None, empty()).passes();
    (repaired.is_told(1, RepairFact::Doubts(Some(Doubt::Votes)))).breaks("doubt-explained");
}

#[test]
fn a_rollback_excuses_only_the_next_open() {
    let back = committed()
        .is_rolled_back()
        .starts(2)
        .opens(None, in_term_1("1/1..2"));
    back.passes();
    back.starts(3)
        .opens(None, in_term_1("1/1"))
        .breaks("loss-admitted");
}

#[test]
fn only_a_file_that_the_member_has_used_for_fewer_than_three_saves_may_vanish_unnoticed() {
    let segment = "log-00000000000000000003-0000000000000002.seg";
    let saves = |run: Observed, count| {
        let save = |run: Observed, n| {
            run.then(|it| it.disk(n, OpKind::Sync, "raft/member", 0, OpOutcome::Ok))
        };
        (0..count).fold(run, save)
    };
    let names = |run: Observed, name: &str| {
        let mut rename = op(0, OpKind::Rename, "raft/new.tmp", 0, OpOutcome::Ok);
        rename.to = Some(format!("raft/{name}"));
        run.then(|it| it.push(Some(1), TraceEvent::Disk(rename)))
    };
    let is_deleted = |run: Observed| {
        (run.then(|it| it.rotten(1)))
            .is_told(1, RepairFact::LosesFile(segment))
            .starts(2)
            .opens(None, in_term_1("1/1..2"))
    };
    let (base, generation) = (Index(3), 2);
    let used = saves(names(committed(), segment), 3)
        .then(|it| it.event(1, Event::SegmentCreated { base, generation }));
    is_deleted(names(committed(), segment)).passes();
    is_deleted(saves(used.clone(), 2)).passes();
    is_deleted(saves(used.clone(), 3)).breaks("loss-admitted");
    is_deleted(names(saves(used, 3), "snapshot")).breaks("loss-admitted");
}

#[test]
fn a_disk_that_has_dropped_a_write_is_not_judged_before_that_write_is_acknowledged() {
    let is_judged =
        |run: &Observed| (run.repair()).has_made_good(NodeId(1), std::iter::empty(), run.model());
    let entry = committed().then(|it| it.append(1, "1/4").lost_write_of(1, "log-1"));
    assert!(!is_judged(&entry));
    assert!(is_judged(
        &entry.then(|it| it.durable(1, 4).append(1, "1/5"))
    ));
    let vote = committed().then(|it| it.submitted(1, 2, None).lost_write(1));
    assert!(!is_judged(&vote));
    assert!(is_judged(&vote.then(|it| it.hard_state(1, 2, None))));
}

#[test]
fn a_member_must_admit_a_lost_write_that_its_disk_shows() {
    let lost = committed().then(|it| it.lost_write_of(1, "log-1"));
    let finds_one = |records, doubt| lost.starts_on(2, records, 0).opens(doubt, in_term_1("1/1"));
    finds_one(&[(3, 1)], None).passes();
    finds_one(&[(3, 2)], Some(Doubt::Entries(at(3)))).passes();
    finds_one(&[(3, 2)], None).breaks("loss-admitted");
    lost.starts(2)
        .opens(None, log("1/1..3"))
        .breaks("loss-admitted");
    let repaired = lost.exempts(Exemption::Repaired(NodeId(1)));
    repaired
        .starts(2)
        .opens(None, in_term_1("1/1"))
        .breaks("loss-admitted");
}

#[test]
fn a_member_that_stops_for_damage_must_remember_its_promise_unless_a_fault_hinders_the_save() {
    let lost = committed().then(|it| it.lost_write_of(1, "log-1"));
    let fails = |kind, file: &str, fault| {
        lost.then(|it| it.disk(2, kind, file, 0, OpOutcome::Injected(fault)))
    };
    let closes = |run: &Observed| run.is_told(1, RepairFact::Closes);
    let opens = |run: Observed, doubt| run.starts(2).opens(doubt, in_term_1("1/1..2"));
    opens(lost.clone(), None).passes();
    opens(closes(&lost), None).breaks("loss-admitted");
    opens(closes(&lost), Some(Doubt::Entries(at(3)))).passes();
    let full = fails(OpKind::Create, "raft/suspect", FaultKind::Enospc);
    opens(closes(&full), None).breaks("loss-admitted");
    let refused = fails(OpKind::Write, "raft/member", FaultKind::Eio);
    let again =
        |run: &Observed, kind, outcome| run.then(|it| it.disk(2, kind, "raft/member", 0, outcome));
    let eio = OpOutcome::Injected(FaultKind::Eio);
    for unhindered in [
        refused.clone(),
        lost.then(|it| it.rotten(1)),
        again(
            &fails(OpKind::Sync, "raft/member", FaultKind::Lost),
            OpKind::Sync,
            OpOutcome::Ok,
        ),
        again(
            &again(&refused, OpKind::Sync, OpOutcome::Ok),
            OpKind::Write,
            eio,
        ),
        fails(OpKind::Read, "raft/hardstate", FaultKind::Eio),
        lost.then(|it| it.submitted(1, 2, None)),
    ] {
        opens(closes(&unhindered), None).breaks("loss-admitted");
    }
    for hindered in [
        again(&refused, OpKind::Write, eio),
        refused.then(|it| it.disk(2, OpKind::Write, "raft/damaged-1-member", 0, eio)),
        fails(OpKind::Read, "raft/hardstate", FaultKind::Erofs),
        fails(OpKind::Sync, "raft/member", FaultKind::Lost),
    ] {
        opens(closes(&hindered), None).passes();
    }
    opens(closes(&lost).then(|it| it.rotten(1)), None).passes();
}

#[test]
fn a_member_that_knows_its_loss_must_refuse_a_shorter_log() {
    let votes = |doubt| {
        let back = committed()
            .is_rolled_back()
            .starts(2)
            .opens(doubt, in_term_1("1/1"));
        back.takes(1, 3, Some(at(2))).then(|it| it.voted(1, 2, 3))
    };
    votes(None).passes();
    votes(Some(Doubt::Entries(at(3)))).breaks("doubt-limits-votes");
}

#[test]
fn a_witness_must_be_heeded_for_eight_starts_and_in_the_term_of_the_disk() {
    let meets = |starts: u64, term| {
        let told = committed()
            .takes(2, 1, None)
            .then(|it| it.hard_state(1, term, None));
        let restart = |run: Observed, nth| {
            run.starts(1 + nth)
                .opens(None, voted(log("1/1"), term, None))
        };
        (1..=starts)
            .fold(told.is_rolled_back(), restart)
            .takes(2, 1, None)
    };
    meets(8, 1).breaks("witness-heeded");
    meets(9, 1).passes();
    meets(8, 2).passes();
}

#[test]
fn an_ambiguous_tail_excuses_a_doubt_but_no_loss_beyond_it() {
    let doubts = |is_ambiguous, bound| {
        let mut run = appended(&Observed::repairing()).then(|it| it.durable(1, 3));
        if is_ambiguous {
            run = run.is_told(1, RepairFact::HasAmbiguousTail("log-1"));
        }
        run.starts(2)
            .opens(Some(Doubt::Entries(at(bound))), in_term_1("1/1"))
    };
    doubts(true, 3).passes();
    doubts(false, 3).breaks("doubt-explained");
    doubts(true, 2).breaks("loss-admitted");
}

#[test]
fn an_ambiguous_tail_excuses_only_one_doubt() {
    let doubt = Some(Doubt::Entries(at(4)));
    let doubts_again = |segment| {
        appended(&Observed::repairing())
            .then(|it| it.durable(1, 3))
            .is_told(1, RepairFact::HasAmbiguousTail("log-1"))
            .starts(2)
            .opens(doubt, in_term_1("1/1..3"))
            .is_told(1, RepairFact::Doubts(None))
            .is_told(1, RepairFact::HasAmbiguousTail(segment))
            .starts(3)
            .opens(doubt, in_term_1("1/1..3"))
    };
    doubts_again("log-4").passes();
    doubts_again("log-1").breaks("doubt-explained");
}

#[test]
fn a_recent_sync_is_a_promise_of_the_leader_unless_the_answers_of_the_others_suffice() {
    let loses_commit = |answers: &[(u64, u64)]| {
        let mut run = Observed::repairing().then(|it| {
            (it.voted(1, 1, 1).hard_state(1, 1, Some(1)))
                .voted(2, 1, 1)
                .hard_state(2, 1, Some(1))
                .hard_state(3, 1, None)
                .role(1, 1, Leader)
        });
        for id in 1..=3 {
            run = run.then(|it| it.append(id, "1/1..3").durable(id, 3));
        }
        for &(from, index) in answers {
            let answer = TraceEvent::Delivered {
                from: NodeId(from),
                kind: "append-accepted",
                claim: Claim::Accepts(Term(1), Index(index)),
            };
            run = run.then(|it| it.push(Some(1), answer));
        }
        (run.then(|it| it.committed(1, 3, 1)).takes(2, 1, None))
            .is_rolled_back()
            .starts(2)
            .opens(None, voted(log("1/1..2"), 1, Some(1)))
            .takes(2, 1, None)
    };
    loses_commit(&[(2, 3), (3, 3)]).passes();
    loses_commit(&[(2, 3), (3, 2)]).breaks("witness-heeded");
    loses_commit(&[(2, 3)]).breaks("witness-heeded");
}

#[test]
fn only_a_peer_that_remembers_a_term_after_the_repair_excuses_another_doubt() {
    let doubts = |run: &Observed| run.is_told(1, RepairFact::Doubts(Some(Doubt::Votes)));
    let restarts = |run: &Observed, nth| run.starts(nth).opens(None, in_term_1("1/1..3"));
    let repaired_in_term_1 = |lost_term, lost_vote| {
        let told =
            (committed().then(|it| it.hard_state(1, lost_term, lost_vote))).takes(3, 1, None);
        doubts(&restarts(&told.is_rolled_back(), 2))
            .then(|it| it.append(2, "1/4").durable(2, 4))
            .then(|it| it.append(3, "1/1..4").durable(3, 4).committed(2, 4, 1))
            .is_told(1, RepairFact::Doubts(None))
    };
    let meets_n3 = |run: &Observed| doubts(&restarts(run, 3).takes(1, 3, None));
    let short = repaired_in_term_1(2, None);
    meets_n3(&short).passes();
    meets_n3(&repaired_in_term_1(1, Some(2))).breaks("doubt-explained");
    // n2 has never heard the term, n3 has heard a later incarnation, and nobody has reminded the member.
    doubts(&restarts(&short, 3).takes(1, 2, None)).breaks("doubt-explained");
    meets_n3(&short.takes(3, 1, None)).breaks("doubt-explained");
    doubts(&restarts(&short, 3)).breaks("doubt-explained");
    // A wipe takes the term from n3, and an old copy of its directory brings it back.
    let goes_back = |run: &Observed, known, incarnation| {
        (run.is_told(3, RepairFact::GoesBack(known)))
            .then(|it| it.push(Some(3), TraceEvent::Boot { incarnation }))
    };
    let wiped = goes_back(&short, 0, 2);
    meets_n3(&wiped).breaks("doubt-explained");
    meets_n3(&goes_back(&wiped, 1, 3)).passes();
}

#[test]
fn only_a_peer_that_remembers_a_lost_doubt_excuses_another_one() {
    let doubts = |run: &Observed| run.is_told(1, RepairFact::Doubts(Some(Doubt::Votes)));
    let restarts = |run: &Observed, nth| run.starts(nth).opens(None, empty());
    // The consent lets a doubt end without a new entry.
    let repairs = |run: &Observed| run.accepts_loss(None).is_told(1, RepairFact::Doubts(None));
    let first = doubts(&restarts(&Observed::repairing().is_rolled_back(), 2));
    let once = repairs(&first.takes(2, 1, None));
    let wiped = once
        .then(|it| it.push(Some(1), TraceEvent::Fault { kind: DISK_WIPED }))
        .is_told(1, RepairFact::GoesBack(0));
    let twice = repairs(&doubts(&restarts(&wiped, 3)));
    let meets = |run: &Observed, peer| doubts(&restarts(run, 4).takes(1, peer, None));

    meets(&twice, 2).passes();
    // n3 has not heard the doubt, the disk has not lost it, and n2 has heard a later incarnation.
    meets(&twice, 3).breaks("doubt-explained");
    meets(&once, 2).breaks("doubt-explained");
    meets(&twice.takes(2, 1, None), 2).breaks("doubt-explained");
    // An incarnation doubts once, and the first repair of a loss leaves no excuse for later.
    doubts(&repairs(&meets(&twice, 2)).takes(1, 2, None)).breaks("doubt-explained");
    doubts(&repairs(&meets(&wiped, 2))).breaks("doubt-explained");
    // A restart before the repair leaves none either.
    let again = doubts(&restarts(&meets(&twice, 2), 5).takes(1, 2, None));
    again.passes();
    doubts(&repairs(&again)).breaks("doubt-explained");
    // Damage of one copy loses nothing, and neither do many restarts.
    let damaged = once.fact(1, Fact::FileIsDamaged("raft/member", Some(0)));
    meets(&damaged, 2).breaks("doubt-explained");
    doubts(&restarts(&once, 18).takes(1, 2, None)).breaks("doubt-explained");
}

#[test]
fn an_accepted_loss_ends_a_doubt_but_keeps_the_earlier_entries() {
    let doubting = committed()
        .then(|it| it.rotten(1))
        .starts(2)
        .opens(Some(Doubt::Entries(at(3))), in_term_1("1/1"));
    doubting
        .is_told(1, RepairFact::Doubts(None))
        .breaks("doubt-lasts");
    let leads = |first_lost| {
        let run = doubting
            .accepts_loss(Some(first_lost))
            .is_told(1, RepairFact::Doubts(None));
        run.then(|it| {
            it.voted(1, 2, 1)
                .hard_state(1, 2, Some(1))
                .voted(3, 2, 1)
                .hard_state(3, 2, Some(1))
                .role(1, 2, Leader)
        })
    };
    leads(2).passes();
    leads(3).breaks("leader-completeness");
}

#[test]
fn a_repaired_member_counts_for_a_commit_only_with_the_entry() {
    let damaged = appended(&Observed::repairing()).then(|it| it.rotten(1));
    damaged.then(|it| it.committed(2, 3, 1)).passes();
    let repaired = damaged.exempts(Exemption::Repaired(NodeId(1)));
    repaired
        .then(|it| it.committed(2, 3, 1))
        .breaks("membership-safety");
}

#[test]
fn reads_may_go_back_only_after_committed_entries_are_given_up() {
    let written = Stream::new()
        .put(1, 1, 1, 10)
        .wrote(1, 1, 5)
        .observed_by_engine();
    let stale = |it: Stream| it.get(2, 1, 1).read(2, 1, 0, 0);
    written.accepts_loss(Some(5)).then(stale).passes();
    written.accepts_loss(None).then(stale).breaks("fresh-reads");
    written
        .then(stale)
        .accepts_loss(Some(5))
        .breaks("fresh-reads");
}

#[test]
fn only_a_term_that_no_member_knows_may_be_used_again() {
    let after_loss = |known| {
        let run = new_store()
            .up(2, empty())
            .hard_state(2, known, None)
            .role(1, 3, Leader)
            .append(1, "3/1");
        run.observed_by_engine().accepts_loss(None)
    };
    after_loss(2)
        .then(|it| it.role(2, 3, Leader).append(2, "3/1-forged"))
        .passes();
    after_loss(3)
        .then(|it| it.role(2, 3, Leader))
        .breaks("election-safety");
    after_loss(3)
        .then(|it| it.append(2, "3/1-forged"))
        .breaks("log-matching");
}

#[test]
fn a_member_outside_the_core_may_lag_but_not_differ() {
    let core = three_members()
        .healed_core(&[1, 2])
        .converged()
        .ends_as(1, Leader, 1, 9, 7)
        .ends_as(2, Follower, 1, 9, 7)
        .observed_by_engine();
    core.then(|it| it.ends_as(3, Follower, 1, 8, 6)).passes();
    core.then(|it| it.ends_as(3, Follower, 1, 9, 6))
        .breaks("converges");
}

#[test]
fn a_cluster_that_is_right_to_wait_must_still_be_safe() {
    let healed = committed().then(|it| it.healed());
    healed.breaks("converges");
    let waits = healed.exempts(Exemption::NeedNotConverge);
    waits.passes();
    waits
        .then(|it| it.applied(2, "1/1-forged"))
        .breaks("state-machine-safety");
}

/// n3 has been behind its leader n2 since 1000 µs, and must catch up by 3000 µs.
fn behind() -> Observed {
    let resources = Resources {
        timeout_us: 100,
        deadline_us: 2000,
        round_trips_us: [(2, 3), (3, 2)]
            .map(|(a, b)| ((NodeId(a), NodeId(b)), 1))
            .into(),
        bandwidth: 0,
        pipeline_bytes: 1,
        piece_bytes: 1,
        limited_piece_bytes: 1,
        largest_bytes: 1,
        entry_bytes: 1,
        late_us: 0,
        is_reliable: true,
        needs_leader: true,
        shows_catch_up: true,
    };
    let started = Stream::new()
        .observed_by_engine()
        .available_with(resources)
        .then(|_| three_members());
    appended(&started)
        .then(|it| it.durable(1, 3).committed(2, 3, 1))
        .sees(Observation::Condition(1000, &Condition::Timeout))
}

#[test]
fn only_its_leaders_stalled_reads_give_a_follower_more_time() {
    let behind = behind();
    let is_checked = |stalled, at_us| {
        let (node, us) = (NodeId(stalled), 500);
        behind
            .sees(Observation::Condition(
                1000,
                &Condition::ReadStalls { node, us },
            ))
            .sees(Observation::Condition(at_us, &Condition::Timeout))
    };
    is_checked(2, 3499).passes();
    is_checked(2, 3500).breaks("member-catches-up");
    is_checked(1, 3000).breaks("member-catches-up");
}

#[test]
fn only_its_own_addition_begins_a_members_catch_up_again() {
    let is_checked =
        |run: &Observed, at_us| run.sees(Observation::Condition(at_us, &Condition::Timeout));
    let removed = behind().then(|it| {
        it.changed(2, 4, &[1, 2])
            .append(2, "1/4")
            .durable(2, 4)
            .append(1, "1/4")
            .changed(1, 4, &[1, 2])
            .durable(1, 4)
            .committed(2, 4, 1)
    });
    let again = is_checked(&removed.then(|it| it.learner(2, 5, &[1, 2], 3)), 3000);
    again.passes();
    is_checked(&again, 5000).breaks("member-catches-up");
    let another = behind().then(|it| it.learner(2, 4, &[1, 2, 3], 4));
    is_checked(&another, 3000).breaks("member-catches-up");
}
