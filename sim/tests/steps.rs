//! The step `hold`, the target `any` and threads that lag, as a trace shows them.

use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::verdict::Verdict;

fn run(steps: &str) -> RunReport {
    let text =
        format!("plan 3\nscenario dense\ncluster duration_ms=1500\nworkload clients=0\n{steps}");
    let plan: Plan = text.parse().unwrap();
    assert_eq!(plan.to_string().parse().as_ref(), Ok(&plan));
    let (runner, options) = (afterimage_engine_sim::runner(None), RunOptions::default());
    let report = runner.run_with(&plan, options.traced(Detail::Story));
    assert_eq!(report.verdict, Verdict::Pass, "{}", report.detail());
    assert_eq!(
        runner.run_with(&report.resolved, options).digest,
        report.digest
    );
    report
}

/// The times of the lines that begin with these words, in milliseconds.
fn times(report: &RunReport, words: &str) -> Vec<u64> {
    let lines = report.trace.as_deref().unwrap().lines();
    let time = |line: &str| {
        let (time, rest) = line.trim_start().split_once(' ')?;
        let rest = Vec::from_iter(rest.split_whitespace()).join(" ");
        rest.starts_with(words)
            .then(|| time.split('.').next()?.parse().ok())?
    };
    lines.filter_map(time).collect()
}

#[test]
fn held_messages_arrive_when_their_step_ends() {
    for (steps, end) in [
        ("s2 @1000 hold n1 to=n2 for=120", 1120),
        ("s2 @1000 hold n1 to=n2 for=9000\ns3 @1120 mend 2", 1120),
        ("s2 @1380 hold n1 to=n2 for=9000", 1500),
    ] {
        let report = run(&format!("s1 @500 transfer n1\n{steps}"));
        let count = |words, from, to| {
            times(&report, words)
                .into_iter()
                .filter(|at| (from..to).contains(at))
                .count()
        };
        let held = count("n1 send n2 heartbeat", end - 120, end);
        assert!(held >= 3, "{steps}");
        assert_eq!(count("n2 receive n1", end - 119, end), 0, "{steps}");
        assert!(
            count("n2 receive n1 heartbeat", end, end + 3) >= held,
            "{steps}"
        );
        assert!(
            count("n3 receive n1 heartbeat", end - 119, end) >= 3,
            "{steps}"
        );
    }
}

#[test]
fn with_copies_they_arrive_twice() {
    let report = run("s1 @500 transfer n1\ns2 @1000 hold n1 to=n2 copies kind=heartbeat for=120");
    let received = times(&report, "n2 receive n1 heartbeat");
    for range in [1001..1120, 1120..1123] {
        assert!(
            received.iter().filter(|at| range.contains(*at)).count() >= 3,
            "{received:?}"
        );
    }
}

#[test]
fn any_is_the_member_that_ended_the_wait_and_its_message_is_still_held() {
    let report = run("s1 await any until=sends:vote-reply\ns2 hold any kind=vote-reply for=50");
    let step = report.resolved.steps[1].to_string();
    let voter = step.split(' ').nth(2).unwrap();
    let sent = times(&report, &format!("{voter} send n")).into_iter();
    let (awaited, leaders) = (times(&report, "step s2")[0], ["n1", "n2", "n3"]);
    assert!(sent.into_iter().any(|at| at == awaited), "{step}");
    let arrivals = leaders.map(|id| times(&report, &format!("{id} receive {voter} vote-reply")));
    let first = arrivals.concat().into_iter().min().unwrap();
    assert!((50..54).contains(&(first - awaited)), "{first} {awaited}");
}

#[test]
fn a_thread_that_lags_delays_its_work() {
    let longest_ms = |node: &str| {
        let delays = (1..=20).flat_map(|seed| {
            let report = run(&format!("seed {seed}\n{node}\ns1 @1400 kill n1"));
            ["n1", "n2", "n3"].map(|id| {
                let first = |what| times(&report, &format!("{id} {what}"))[0];
                first("apply") - first("commit")
            })
        });
        delays.max().unwrap()
    };
    let (without, with) = (longest_ms(""), longest_ms("node lag_us_max=50000"));
    assert!(
        without < 10 && (10..150).contains(&with),
        "{without} {with}"
    );
}
