//! A test's own code as the client: its failures, its faults, and the ways in which it can prove nothing.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;
use std::{fs, process, thread};

use afterimage_prerequisites::require;
use afterimage_service::{Cluster, Fault, Node, Script, ScriptResult};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::journal::{Journal, PORT, SKIPS_SYNC, serve};
use crate::{
    KILL, POWER_CUT, assert_has, assert_inconclusive, cluster, machines, panic_of, place_of,
};

const PAUSE: Duration = Duration::from_millis(300);

fn journal<'a>() -> Cluster<'a> {
    cluster().nodes(1, |node| serve(node.dir()))
}

fn plan(steps: &str) -> String {
    format!("plan 4\nscenario test\ncluster nodes=1 duration_ms=1500\n{steps}")
}

fn call(node: Node, entry: &str) -> Result<Vec<String>, String> {
    let mut journal = Journal::connect(node).map_err(|error| error.to_string())?;
    journal.call(entry).map_err(|error| error.to_string())
}

/// Adds entries during the faults, and then looks for those that were acknowledged.
fn keep_entries(script: Script) {
    let node = script.node(1);
    let mut acknowledged = Vec::new();
    for entry in (1..).map(|number| format!("e{number}")) {
        let is_last = script.faults_have_ended();
        if let Ok(entries) = call(node, &entry) {
            let lost = acknowledged.iter().find(|entry| !entries.contains(entry));
            assert_eq!(lost, None, "an entry is lost"); // the assertion
            acknowledged.push(entry);
            if is_last {
                return;
            }
        }
        thread::sleep(PAUSE);
    }
}

#[test]
fn a_failure_under_a_seed_is_shrunk_saved_and_passes_once_fixed() {
    require!(machines());
    let dir = tempfile::tempdir().unwrap();
    let cluster = journal().script(keep_entries).faults([Fault::PowerCut]);
    let cluster = cluster.regression_dir(dir.path()).env(SKIPS_SYNC, "1");
    let cluster = cluster.seeds(1);
    let outcome = cluster.run();
    let place = place_of("the assertion");
    let parts = [&place, "an entry is lost", "the directory is synced"];
    assert_has(outcome.expect_violation(), &parts);
    assert_has(&panic_of(|| outcome.assert()), &["steps to 1", "saved"]);

    let cluster = cluster.seeds(0);
    assert_has(cluster.run().expect_violation(), &[&place, "seed-1.toml"]);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    let fixed = cluster.env(SKIPS_SYNC, "0").seeds(1).run();
    fixed.assert();
    assert_has(&fixed, &["after 1 regression", "power-cut"]);
}

#[test]
fn a_script_follows_a_written_plan() {
    require!(machines());
    let cluster = journal().script(keep_entries);
    let outcome = cluster.run_plan(&plan(POWER_CUT));
    outcome.assert();
    assert_has(&outcome, &["power-cut 1"]);
}

#[test]
fn an_error_of_an_async_script_has_its_line() {
    require!(machines());
    let cluster = journal().script(async |script| {
        let node = script.node(1);
        let mut stream = tokio::net::TcpStream::connect((node.host(), PORT)).await?;
        stream.write_all(b"a\n").await?;
        assert_eq!(stream.read_u8().await?, b'a');
        script.kill(node);
        // The end of the plan's faults does not start the node.
        thread::sleep(Duration::from_secs(3));
        tokio::net::TcpStream::connect((node.host(), PORT)).await?; // the error
        Ok(())
    });
    let outcome = cluster.run_plan(&plan(""));
    let start = "FAIL script-succeeds: the script has failed at";
    let cause = "The script kills n1.";
    let parts = [start, &place_of("the error"), "Connection refused", cause];
    assert_has(outcome.expect_violation(), &parts);
}

#[test]
fn a_power_cut_of_the_script_finds_a_missing_sync_and_repeats() {
    require!(machines());
    let cluster = journal().faults([]).script(|script| {
        let node = script.node(1);
        call(node, "a")?;
        script.restart(node);
        assert_eq!(call(node, "")?, ["a"], "after a kill");
        script.cut_power(node);
        script.restart(node);
        assert_eq!(call(node, "")?, ["a"], "after a power cut");
        Ok(())
    });
    let cluster = cluster.seeds(2);
    let fixed = cluster.run();
    fixed.assert();
    assert_has(&fixed, &["kill 2, power-cut 2"]);
    assert_eq!(fixed.digest(), cluster.run().digest());

    let cluster = cluster.env(SKIPS_SYNC, "1").seeds(8);
    let outcome = cluster.run();
    let parts = [
        "after a power cut",
        "The power of n1 is cut",
        "the directory is synced",
    ];
    assert_has(outcome.expect_violation(), &parts);
}

/// Answers a line with the name of a peer by whether it can connect to that peer.
fn probe_peers(_: Node) -> io::Result<()> {
    for stream in TcpListener::bind(("0.0.0.0", PORT))?.incoming() {
        let stream = stream?;
        if let Some(Ok(address)) = BufReader::new(&stream).lines().next() {
            let peer = (address.parse::<std::net::Ipv4Addr>().unwrap(), PORT).into();
            let is_linked = TcpStream::connect_timeout(&peer, PAUSE).is_ok();
            writeln!(&stream, "{is_linked}")?;
        }
    }
    Ok(())
}

fn is_linked(from: Node, to: Node) -> ScriptResult<bool> {
    let stream = TcpStream::connect_timeout(&(from.address(), PORT).into(), PAUSE)?;
    writeln!(&stream, "{}", to.address())?;
    Ok(io::read_to_string(stream)?.trim().parse()?)
}

#[test]
fn a_partition_of_the_script_lasts_until_it_is_healed() {
    require!(machines());
    let cluster = cluster().nodes(3, probe_peers).script(|script| {
        let [n1, n2, n3] = [1, 2, 3].map(|id| script.node(id));
        script.partition([n1], [n2]);
        script.disconnect(n3);
        for has_ended in [false, true] {
            assert_eq!(script.faults_have_ended(), has_ended);
            assert!(!is_linked(n1, n2)? && !is_linked(n2, n1)?);
            assert!(is_linked(n1, n3)? && is_linked(n3, n1).is_err());
            thread::sleep(Duration::from_secs(1));
        }
        script.heal();
        assert!(is_linked(n1, n2)? && is_linked(n3, n1)?);
        Ok(())
    });
    let outcome = cluster.run_plan("plan 4\nscenario test\ncluster nodes=3 duration_ms=1000");
    outcome.assert();
    assert_has(&outcome, &["faults partition"]);
}

#[test]
fn a_script_that_proves_nothing_is_no_pass() {
    require!(machines());
    let cluster = journal().recovery_limit(Duration::from_secs(1));
    let mut cluster = cluster.seeds(1).faults([Fault::Kill]).script(|script| {
        let node = script.node(1);
        let mistake = std::env::var("MISTAKE")?;
        if mistake != "asks nothing" {
            call(node, "a")?;
        }
        match &*mistake {
            "hangs" => thread::sleep(Duration::MAX),
            "exits" => process::exit(0),
            "cuts no link" => script.partition([node], node.peers()),
            "reads nothing back" => script.restart(node),
            "restarts first" => {
                script.restart(node);
                call(node, "")?;
                thread::sleep(Duration::from_millis(1500));
            }
            _ => {}
        }
        Ok(())
    });
    for (mistake, steps, reason) in [
        ("hangs", Some(""), "the script has not returned"),
        ("hangs", Some(KILL), "even without faults"),
        ("exits", Some(""), "before the script returned"),
        ("asks nothing", Some(""), "no node has sent any data"),
        ("is short", Some(KILL), "s1 had no effect"),
        ("is short", None, "until `faults_have_ended`"),
        ("restarts first", Some(KILL), "after the plan has restarted"),
        ("reads nothing back", Some(""), "read the data afterwards"),
        ("cuts no link", Some(""), "has not tested"),
    ] {
        cluster = cluster.env("MISTAKE", mistake);
        let outcome = steps.map_or_else(|| cluster.run(), |steps| cluster.run_plan(&plan(steps)));
        assert_inconclusive(&outcome, &[reason]);
    }
}

#[test]
fn a_power_cut_of_the_script_needs_data_on_the_disk() {
    require!(machines());
    let cluster = cluster().nodes(1, probe_peers).script(|script| {
        let node = script.node(1);
        script.cut_power(node);
        script.restart(node);
        is_linked(node, node).map(drop)
    });
    assert_inconclusive(&cluster.run_plan(&plan("")), &["no data to lose"]);
}

#[test]
fn a_script_that_hangs_only_after_a_fault_fails() {
    require!(machines());
    let cluster = journal().recovery_limit(Duration::from_secs(1));
    let cluster = cluster.script(|script| {
        let mut journal = Journal::connect(script.node(1)).unwrap();
        thread::sleep(Duration::from_millis(1200));
        while journal.call("").is_err() {
            thread::sleep(PAUSE);
        }
    });
    let parts = ["FAIL serves-again", "the script has not returned"];
    assert_has(cluster.run_plan(&plan(KILL)).expect_violation(), &parts);
}

#[test]
fn a_script_that_never_runs_is_no_pass() {
    require!(machines());
    let cluster = cluster().nodes(1, |_| thread::park()).script(|_| ());
    let outcome = cluster.start_limit(Duration::from_secs(1)).run();
    assert_inconclusive(&outcome, &["n1 is not up"]);
}
