//! Callers that give up. An overloaded cluster must spend its time on calls that are answered,
//! whatever limits it, however a caller reaches the leader and however it leaves.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_madsim::{DiskConfig, NodeDisk};
use afterimage_server::engine::rule::Rule;
use afterimage_server::simulation::parts::{Link, now};
use afterimage_server::{Client, ClientConfig, Error, Freshness, Server, SharedClient};
use madsim::runtime::Handle;
use madsim::task::spawn;
use madsim::time::{sleep, timeout};

use crate::overload::{Cluster, Kind, LONG, SERVERS, run};
use crate::small::{self, ELECTION_TIMEOUT, Met};

/// How a caller reaches server 1, which leads.
#[derive(Debug, Clone, Copy)]
enum Route {
    OwnConnection,
    SharedConnection,
    ThroughAFollower,
    Handle,
}

#[derive(Debug, Clone, Copy)]
enum Leaving {
    /// The client knows its deadline.
    TimesOut,
    /// Its program drops the call without warning.
    Cancels,
}

/// What limits the calls.
#[derive(Debug, Clone, Copy)]
enum Bottleneck {
    Machine {
        call_ms: u64,
    },
    /// The leader's links to its followers.
    Link {
        bytes: u32,
        command_ms: u64,
    },
    /// The log writes 256 KiB at a time, so the time of an operation limits its bandwidth.
    Disk {
        bytes: u32,
        operation_ms: u64,
    },
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Answered,
    Refused,
    Unknown,
}

enum Caller {
    Client(Box<Client>),
    Handle(Server),
}

impl Route {
    fn callers(self, cluster: &Cluster, count: u32, patience: Duration) -> Vec<Caller> {
        let mut config = match self {
            Route::ThroughAFollower => ClientConfig::through("sim", [small::address(2)]),
            _ => small::client_config(&SERVERS[..1], LONG, LONG),
        };
        (config.timeout, config.attempt_timeout) = (patience, LONG);
        // A connection of madsim carries only one write per millisecond.
        let shared = [(); 8].map(|()| SharedClient::new(config.clone()).unwrap());
        let caller = |number: u32| match self {
            Route::OwnConnection | Route::ThroughAFollower => {
                Caller::Client(Box::new(Client::new(config.clone()).unwrap()))
            }
            Route::SharedConnection => {
                Caller::Client(Box::new(shared[number as usize % shared.len()].session()))
            }
            Route::Handle => Caller::Handle(cluster.server(1)),
        };
        (0..count).map(caller).collect()
    }
}

impl Caller {
    /// Returns whether the call is answered.
    async fn call(&mut self, kind: Kind, cost: Duration) -> bool {
        self.send(kind, kind.body(cost).into()).await == Outcome::Answered
    }

    async fn send(&mut self, kind: Kind, body: Vec<u8>) -> Outcome {
        let result = match (&mut *self, kind) {
            (Caller::Client(client), Kind::Command) => client.propose(body).await,
            (Caller::Client(client), Kind::Read) => client.read(body).await,
            (Caller::Client(client), Kind::StaleRead) => {
                client.read_any(body, Freshness::Stale).await
            }
            (Caller::Handle(server), Kind::Command) => server.propose(body).await,
            (Caller::Handle(server), Kind::Read) => server.read(body).await,
            (Caller::Handle(server), Kind::StaleRead) => {
                server.read_local(body, Freshness::Stale).await
            }
        };
        match result {
            Ok(_) => Outcome::Answered,
            Err(Error::Unavailable(_)) => Outcome::Refused,
            Err(Error::Unknown(_)) => Outcome::Unknown,
            Err(error) => panic!("an overloaded cluster answers with {error}"),
        }
    }
}

impl Bottleneck {
    async fn start(self, cluster: &Cluster) {
        cluster.get().command_bytes = self.body(Kind::Command).len() as u64;
        if let Bottleneck::Link { bytes, command_ms } = self {
            cluster.get().link = Some(Link {
                delay: Duration::ZERO,
                per_byte: Duration::from_millis(command_ms) / bytes,
            });
        }
        cluster.start().await;
        if let Bottleneck::Disk { operation_ms, .. } = self {
            let time = Duration::from_millis(operation_ms);
            for machine in cluster.get().machines.values() {
                NodeDisk::of(*machine).configure(DiskConfig::new().latency(time / 2..=time));
            }
        }
    }

    fn body(self, kind: Kind) -> Vec<u8> {
        match self {
            Bottleneck::Machine { call_ms } => kind.body(Duration::from_millis(call_ms)).into(),
            Bottleneck::Link { bytes, .. } | Bottleneck::Disk { bytes, .. } => {
                let mut body = vec![0; bytes as usize];
                body[..3].copy_from_slice(&kind.body(Duration::ZERO));
                body
            }
        }
    }

    /// The time per answer at the peak. Only a state machine's is known without a trial, in which
    /// callers that never give up keep the cluster busy.
    async fn peak_cost(self, cluster: &Cluster) -> Duration {
        const CALLERS: u32 = 8;
        const ROUNDS: u32 = 3;
        if let Bottleneck::Machine { call_ms } = self {
            return Duration::from_millis(call_ms);
        }
        let times = Arc::new(Mutex::new(Vec::new()));
        let callers = Route::Handle.callers(cluster, CALLERS, LONG).into_iter();
        let tasks = Vec::from_iter(callers.map(|mut caller| {
            let times = times.clone();
            spawn(async move {
                for _ in 0..=ROUNDS {
                    let outcome = caller.send(Kind::Command, self.body(Kind::Command)).await;
                    assert_eq!(outcome, Outcome::Answered, "without overload");
                    times.lock().unwrap().push(now());
                }
            })
        }));
        for task in tasks {
            task.await.unwrap();
        }
        // The first round only warms up.
        let times = &times.lock().unwrap()[CALLERS as usize - 1..];
        (times[times.len() - 1] - times[0]) / (ROUNDS * CALLERS)
    }
}

/// The kind of call, its route, how its caller leaves, the bottleneck, the caller's patience in
/// milliseconds, and the load as a multiple of the peak.
#[rustfmt::skip]
const CROWDS: [(Kind, Route, Leaving, Bottleneck, u64, u32); 11] = {
    use {Bottleneck::*, Kind::*, Leaving::*, Route::*};
    [
        (Command, OwnConnection, TimesOut, Machine { call_ms: 20 }, 400, 3),
        (Command, SharedConnection, Cancels, Machine { call_ms: 20 }, 600, 2),
        (Command, ThroughAFollower, TimesOut, Machine { call_ms: 40 }, 200, 10),
        (Command, Handle, Cancels, Machine { call_ms: 10 }, 400, 2),
        (Read, SharedConnection, TimesOut, Machine { call_ms: 40 }, 200, 10),
        (Read, OwnConnection, Cancels, Machine { call_ms: 20 }, 400, 2),
        (StaleRead, OwnConnection, TimesOut, Machine { call_ms: 40 }, 200, 10),
        (Command, SharedConnection, TimesOut, Link { bytes: 2000, command_ms: 20 }, 400, 10),
        (Command, Handle, Cancels, Link { bytes: 2000, command_ms: 40 }, 400, 10),
        (Command, OwnConnection, TimesOut, Disk { bytes: 250_000, operation_ms: 15 }, 600, 10),
        (Command, OwnConnection, TimesOut, Link { bytes: 1_000_000, command_ms: 40 }, 600, 10),
    ]
};

/// Each caller goes on to its next call when the last one has ended, in whatever way.
async fn press(cluster: Cluster) -> Met {
    const WARM_UP: Duration = ELECTION_TIMEOUT.saturating_mul(6);
    const LENGTH: Duration = ELECTION_TIMEOUT.saturating_mul(10);
    let crowd = CROWDS[Handle::current().seed() as usize % CROWDS.len()];
    let (kind, route, leaving, bottleneck, patience_ms, multiple) = crowd;
    let patience = Duration::from_millis(patience_ms);
    let (client_timeout, cancel_after) = match leaving {
        Leaving::TimesOut => (patience, LONG),
        Leaving::Cancels => (LONG, patience),
    };
    bottleneck.start(&cluster).await;
    let term = cluster.term();
    let cost = bottleneck.peak_cost(&cluster).await;
    let outcomes = Arc::new(Mutex::new(Vec::new()));
    let count = (multiple * patience).div_duration_f64(cost).round() as u32;
    for mut caller in route.callers(&cluster, count, client_timeout) {
        let outcomes = outcomes.clone();
        spawn(async move {
            loop {
                let call = caller.send(kind, bottleneck.body(kind));
                let Ok(outcome) = timeout(cancel_after, call).await else {
                    continue;
                };
                let has_failed = outcome != Outcome::Answered;
                outcomes.lock().unwrap().push(outcome);
                if has_failed {
                    // A handle refuses without a pause.
                    small::sleep_ms(1..20).await;
                }
            }
        });
        sleep(patience / count).await;
    }
    sleep(WARM_UP).await;
    outcomes.lock().unwrap().clear();
    sleep(LENGTH).await;
    let outcomes = outcomes.lock().unwrap();
    let [answered, refused, unknown] = [Outcome::Answered, Outcome::Refused, Outcome::Unknown]
        .map(|wanted| outcomes.iter().filter(|found| **found == wanted).count() as u32);
    let useful = (answered * cost).div_duration_f64(LENGTH);
    println!(
        "{crowd:?}: {useful:.2} of one call in {cost:.0?} is answered; {refused} refused, {unknown} unknown"
    );
    assert!(useful >= 0.8, "only {useful:.2} is answered: {crowd:?}");
    assert!(
        10 * unknown <= answered + refused,
        "{unknown} outcomes are unknown: {crowd:?}"
    );
    assert_eq!(cluster.term(), term, "the leadership goes round");
    Met::new()
}

/// The calls wait behind long commands, and their callers leave meanwhile.
async fn leave_the_queue(cluster: Cluster) -> Met {
    const AHEAD: u32 = 10;
    const LONG_COMMAND: Duration = Duration::from_millis(90);
    const COST: Duration = Duration::from_millis(1);
    cluster.start().await;
    let routes = [
        Route::OwnConnection,
        Route::SharedConnection,
        Route::ThroughAFollower,
        Route::Handle,
    ];
    for route in routes {
        let mut callers = route.callers(&cluster, 2, LONG);
        for caller in &mut callers {
            assert!(caller.call(Kind::Command, Duration::ZERO).await);
        }
        // The leader then no longer expects its commands to be quick.
        sleep(2 * ELECTION_TIMEOUT).await;
        let spent = || [Kind::Command, Kind::Read].map(|kind| cluster.spent(1, kind));
        let [commands_before, reads_before] = spent();
        let ahead = Route::Handle.callers(&cluster, AHEAD, LONG).into_iter();
        let ahead = Vec::from_iter(ahead.map(|mut caller| {
            spawn(async move { caller.call(Kind::Command, LONG_COMMAND).await })
        }));
        sleep(LONG_COMMAND / 3).await;
        for (mut caller, kind) in callers.into_iter().zip([Kind::Read, Kind::Command]) {
            let call = timeout(LONG_COMMAND / 2, caller.call(kind, COST)).await;
            assert!(call.is_err(), "a {kind:?} has not waited");
            // A connection that closes would tell the server too.
            spawn(async move {
                sleep(LONG).await;
                drop(caller);
            });
        }
        for call in ahead {
            assert!(call.await.unwrap());
        }
        sleep(ELECTION_TIMEOUT).await;
        let expected = [commands_before + AHEAD * LONG_COMMAND, reads_before];
        assert_eq!(spent(), expected, "a caller has left: {route:?}");
    }
    Met::new()
}

#[test]
fn an_overloaded_cluster_works_for_callers_that_still_wait() {
    small::campaign(CROWDS.len() as u64, &[], || run(press));
}

#[test]
fn a_call_whose_caller_has_left_never_runs() {
    small::campaign(1, &[], || run(leave_the_queue));
}

#[test]
fn seeded_bugs_are_detected() {
    let bug = Rule::AbandonedCallsAreDropped;
    small::detect(bug, 0, "a caller has left", || run(leave_the_queue));
    for (bug, seed) in [
        (Rule::OverloadedQueuesAreShort, 3),
        (Rule::LateCallsAreRefused, 2),
    ] {
        small::detect(bug, seed, "is answered", || run(press));
    }
}
