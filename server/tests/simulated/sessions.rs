//! Many short-lived clients overflow small tables of sessions, while other clients lose answers and
//! servers crash. No command may take effect twice, or against what its caller was told.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_madsim::{Crash, NodeDisk};
use afterimage_server::Error;
use afterimage_server::engine::rule::Rule;
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle};
use madsim::time::{sleep, timeout};

use crate::small::{self, ELECTION_TIMEOUT, Ledger, Met, draw, pick, sleep_ms};

const SERVERS: [u64; 3] = [1, 2, 3];

type Answered = Result<Vec<u8>, Error>;

#[derive(Default)]
struct Calls {
    results: Mutex<Vec<(String, Answered)>>,
    met: Mutex<Met>,
    is_over: AtomicBool,
}

/// Proposes unique commands, with a new client after every `lifetime` of them.
async fn propose(calls: Arc<Calls>, name: String, lifetime: u64, pause_ms_max: u64) {
    let ms = Duration::from_millis;
    let new_client = || small::client(&SERVERS, ms(pick(&[300, 2000])), ms(pick(&[60, 250])));
    let mut client = new_client();
    for n in (1..).take_while(|_| !calls.is_over.load(Relaxed)) {
        let command = format!("{name}.{n}");
        let mut result = client.propose(&*command).await;
        while matches!(result, Err(Error::Unknown(_))) && client.can_retry() {
            sleep_ms(0..100).await;
            result = client.retry().await;
            calls.met.lock().unwrap().push("a retry");
        }
        calls.results.lock().unwrap().push((command, result));
        if n % lifetime == 0 {
            client = new_client();
        }
        sleep_ms(0..pause_ms_max).await;
    }
}

async fn strike(servers: &[NodeHandle], clients: &[NodeHandle]) {
    let (net, client) = (NetSim::current(), pick(clients).id());
    if draw(0..4) == 0 {
        let server = pick(servers).id();
        NodeDisk::of(server).kill(pick(&[Crash::PowerCut, Crash::Process]));
        sleep_ms(1..300).await;
        return Handle::current().restart(server);
    }
    // Either its answers or its calls are held up. Those calls arrive late.
    let loses_answers = draw(0..3) > 0;
    let links = servers.iter().map(|server| match server.id() {
        server if loses_answers => (server, client),
        server => (client, server),
    });
    for (from, to) in links.clone() {
        net.clog_link(from, to);
    }
    sleep_ms(50..500).await;
    for (from, to) in links {
        net.unclog_link(from, to);
    }
}

async fn run() -> Met {
    let (ledger, calls) = (Ledger::default(), Arc::new(Calls::default()));
    let (sessions_max, answers_max) = (pick(&[4, 8, 1000]), pick(&[2, 6]));
    let servers = SERVERS.map(|id| {
        let mut config = small::config(id, &SERVERS);
        config.limit_sessions(sessions_max, answers_max);
        ledger.start(id, move || config.clone())
    });
    // Until a leader has seen every member, it can't know that they all have sessions.
    sleep(5 * ELECTION_TIMEOUT).await;
    let machines = [1, 2, 3].map(small::client_machine);
    let (crowd, lasting) = machines.split_first().unwrap();
    let mut tasks = vec![crowd.spawn(propose(calls.clone(), "crowd".into(), 1, 20))];
    for (n, machine) in lasting.iter().enumerate() {
        let (lifetime, pause_ms_max) = (pick(&[3, 1000]), pick(&[5, 100]));
        let propose = propose(calls.clone(), n.to_string(), lifetime, pause_ms_max);
        tasks.push(machine.spawn(propose));
    }
    for _ in 0..5 {
        sleep_ms(20..200).await;
        strike(&servers, lasting).await;
    }
    calls.is_over.store(true, Relaxed);
    for task in tasks {
        let ended = timeout(Duration::from_secs(30), task).await;
        ended.expect("a call never ends").unwrap();
    }
    // Calls that were held up are still arriving.
    sleep(5 * ELECTION_TIMEOUT).await;
    ledger.close();
    assert!(ledger.get().stopped.is_empty(), "a server has stopped");
    check(&ledger, &calls)
}

fn check(ledger: &Ledger, calls: &Calls) -> Met {
    let mut met = calls.met.lock().unwrap().clone();
    for (command, result) in calls.results.lock().unwrap().iter() {
        let indexes = Vec::from_iter(ledger.indexes(command));
        assert!(
            indexes.len() <= 1,
            "{command} was applied twice, at {indexes:?}, and returned {result:?}"
        );
        met.push(match (result, indexes.first()) {
            (Ok(answer), Some(index)) if *answer == index.to_string().as_bytes() => "done",
            (Err(Error::Unavailable(_)), None) => "without effect",
            (Err(Error::Unknown(why)), Some(_)) if why.contains("took effect") => {
                "a forgotten answer"
            }
            (Err(Error::Unknown(why)), _) if why.contains("expired") => "an expired session",
            _ => panic!("{command} was applied at {indexes:?}, but returned {result:?}"),
        });
    }
    met
}

#[test]
fn campaign() {
    let required = [
        "done",
        "a retry",
        "a forgotten answer",
        "an expired session",
    ];
    small::campaign(12, &required, run);
}

/// Without the renewal, the command would be sent in a session that has expired, and the loss of
/// that answer would leave its outcome unknown for good.
#[test]
fn an_idle_client_renews_its_session_before_a_command() {
    crate::seeds(0..1).allow_unfired_faults().run(|| async {
        let ledger = Ledger::default();
        let servers = SERVERS.map(|id| {
            let mut config = small::config(id, &SERVERS);
            config.limit_sessions(4, 4);
            ledger.start(id, move || config.clone())
        });
        sleep(5 * ELECTION_TIMEOUT).await;
        let machine = small::client_machine(1);
        let here = machine.id();
        let calls = async move {
            let new_client = || small::client(&SERVERS, 20 * ELECTION_TIMEOUT, ELECTION_TIMEOUT);
            let mut idle = new_client();
            idle.propose("first").await.unwrap();
            for n in 0..8 {
                new_client().propose(n.to_string()).await.unwrap();
            }
            sleep(Duration::from_secs(11)).await;
            let leader = servers[idle.leader().unwrap().0 as usize - 1].id();
            NetSim::current().clog_link(leader, here);
            let call = madsim::task::spawn(async move { idle.propose("second").await });
            sleep(2 * ELECTION_TIMEOUT).await;
            NetSim::current().unclog_link(leader, here);
            call.await.unwrap()
        };
        machine.spawn(calls).await.unwrap().unwrap();
        ledger.close();
        assert_eq!(ledger.indexes("second").len(), 1);
    });
}

#[test]
fn the_seeded_bug_is_detected() {
    let bug = Rule::ForgottenSessionsAreRefused;
    small::detect(bug, 0, "was applied twice", run);
}
