//! Checks the composer's schedules against the documented rules, with commands that only take time.

use super::*;

const TICK_US: u64 = 20_000;
const HEALED_US: u64 = 6_000_000;
const ALL_KINDS: [CommandKind; 7] = [
    First, Parallel, Serial, Singleton, Anytime, Eventually, Finally,
];

#[derive(Debug)]
struct Span {
    kind: CommandKind,
    template: String,
    from_us: u64,
    to_us: u64,
    is_killed: bool,
}

/// Returns the commands that have run, and when the faults began.
fn schedule(kinds: &[CommandKind], seed: u64) -> (Vec<Span>, u64) {
    let command = |(template, kind): (&str, &CommandKind)| TestCommand {
        template: template.to_owned(),
        name: String::new(),
        kind: *kind,
        machine: NodeId(1),
        job: 0,
    };
    let all = ["a", "a", "b"]
        .into_iter()
        .flat_map(|name| kinds.iter().map(move |kind| (name, kind)));
    let mut composer = Composer::new(&Vec::from_iter(all.map(command)), seed, 60_000_000).unwrap();
    let (mut spans, mut faults_us) = (Vec::<Span>::new(), None);
    let mut rng = SimRng::new(seed, "durations");
    composer.begin();
    for now_us in (0..100_000_000).step_by(TICK_US as usize) {
        let has_crash = seed.is_multiple_of(3) && now_us == HEALED_US / 2;
        for (job, span) in (0..).zip(&mut spans).filter(|(_, it)| it.to_us >= now_us) {
            if span.to_us == now_us || has_crash {
                (span.to_us, span.is_killed) = (now_us, has_crash);
                composer.note_end(job, has_crash, now_us);
            }
        }
        if composer.is_prepared() && faults_us.is_none() {
            composer.begin_faults(*faults_us.insert(now_us), now_us + 500_000);
        }
        if now_us == HEALED_US {
            composer.end_faults(now_us);
        }
        while let Some(order) = composer.next_order(now_us, &|_| true) {
            match order {
                Order::Start(index) => {
                    composer.note_start(index, spans.len() as u64, now_us);
                    spans.push(Span {
                        kind: composer.commands[index].kind,
                        template: composer.commands[index].template.clone(),
                        from_us: now_us,
                        to_us: now_us + TICK_US * rng.between(1, 50),
                        is_killed: false,
                    });
                }
                Order::Kill(job) => {
                    (spans[job as usize].to_us, spans[job as usize].is_killed) = (now_us, true);
                    composer.note_end(job, true, now_us);
                }
                Order::Overdue(_) | Order::Stranded(_) => panic!("each command ends in time"),
            }
        }
        if composer.is_done() {
            return (spans, faults_us.unwrap());
        }
    }
    panic!("{kinds:?}, seed {seed}: the composer does not end");
}

#[test]
fn each_schedule_keeps_the_documented_rules_and_each_allowed_pair_occurs() {
    let mut pairs = BTreeSet::new();
    let mut seen = BTreeSet::new();
    for subset in 0..1 << ALL_KINDS.len() {
        let kinds = Vec::from_iter(
            ALL_KINDS
                .into_iter()
                .filter(|it| subset >> *it as u8 & 1 == 1),
        );
        for seed in (0..8)
            .filter(|_| !kinds.is_empty())
            .map(|it| 8 * subset + it)
        {
            let (spans, faults_us) = schedule(&kinds, seed);
            let count = |wanted: &[CommandKind]| {
                spans.iter().filter(|it| wanted.contains(&it.kind)).count()
            };
            let has_driver = kinds.iter().any(|it| it.is_driver());
            assert_eq!(count(&[First]), usize::from(kinds.contains(&First)));
            assert_eq!(count(&[Parallel, Serial, Singleton]) > 0, has_driver);
            assert!(count(&[Singleton]) == 0 || count(&[Parallel, Serial, Singleton]) == 1);
            let has_work = has_driver || kinds.contains(&Anytime);
            assert!(count(&[Eventually, Finally]) <= usize::from(has_work));
            let allows_finally = kinds.contains(&Finally) && spans.iter().all(|it| !it.is_killed);
            if has_work && (kinds.contains(&Eventually) || allows_finally) {
                assert_eq!(count(&[Eventually, Finally]), 1);
            }
            assert!(count(&[Finally]) == 0 || spans.iter().all(|it| !it.is_killed));
            for (index, span) in spans.iter().enumerate() {
                assert_eq!(span.template, spans[0].template);
                seen.insert(format!("{}/{:?}", span.template, span.kind));
                match span.kind {
                    First => assert!(span.to_us <= faults_us),
                    Eventually | Finally => {
                        assert!(span.from_us >= HEALED_US && index + 1 == spans.len());
                    }
                    _ => assert!((faults_us..=HEALED_US).contains(&span.from_us)),
                }
                for earlier in spans[..index].iter().filter(|it| it.to_us > span.from_us) {
                    let mut pair = [earlier.kind, span.kind].map(|it| format!("{it:?}"));
                    pair.sort();
                    pairs.insert(pair.join(" "));
                }
            }
        }
    }
    let allowed = [
        "Anytime Parallel",
        "Anytime Serial",
        "Anytime Singleton",
        "Parallel Parallel",
    ];
    assert_eq!(Vec::from_iter(pairs), allowed);
    assert_eq!(seen.len(), 2 * ALL_KINDS.len());
}

#[test]
fn a_last_command_whose_machine_stays_down_ends_the_run() {
    let commands = [(Serial, 1), (Eventually, 2)].map(|(kind, machine)| TestCommand {
        template: String::new(),
        name: String::new(),
        kind,
        machine: NodeId(machine),
        job: 0,
    });
    let mut composer = Composer::new(&commands, 1, 100).unwrap();
    let is_up = |id| id == NodeId(1);
    composer.begin();
    composer.begin_faults(0, 0);
    assert_eq!(composer.next_order(0, &is_up), Some(Order::Start(0)));
    composer.note_start(0, 1, 0);
    composer.note_end(1, false, 5);
    composer.end_faults(10);
    assert_eq!(composer.next_order(10, &is_up), None);
    assert_eq!(composer.next_order(109, &is_up), None);
    assert_eq!(composer.next_order(110, &is_up), Some(Order::Stranded(1)));
}
