//! The forms of nodes and clients, their panics, their logs and their source lines.

use std::path::Path;
use std::{env, fs, io};

use afterimage_prerequisites::require;
use afterimage_service::{ClientResult, Node, SetClient, blocking};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::journal::{Journal, PORT, serve};
use crate::{KILL, POWER_CUT, assert_has, assert_inconclusive, cluster, machines, place_of, plan};

/// The journal on tokio, for one client. It syncs an entry only when the next comes.
async fn serve_on_tokio(node: Node) -> io::Result<()> {
    let path = node.dir().join("journal");
    let mut options = tokio::fs::File::options();
    let mut file = options.create(true).append(true).open(&path).await?;
    let mut other = options.open(node.dir().join("statistics")).await?;
    tokio::fs::File::open(node.dir()).await?.sync_all().await?;
    let mut entries = tokio::fs::read_to_string(&path).await?;
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    loop {
        let mut lines = BufReader::new(listener.accept().await?.0).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            if !line.is_empty() {
                file.sync_data().await?; // the sync
                entries += &format!("{line},");
                file.write_all(format!("{line},").as_bytes()).await?; // the entry
                file.flush().await?;
                other.write_all(b"+").await?;
                other.flush().await?;
            }
            let reply = format!("{entries}\n");
            lines.get_mut().write_all(reply.as_bytes()).await?; // the reply
        }
    }
}

struct AsyncJournal(BufReader<TcpStream>);

impl SetClient for AsyncJournal {
    async fn add(&mut self, value: &str) -> ClientResult<()> {
        self.call(value).await.map(drop)
    }

    async fn read(&mut self) -> ClientResult<Vec<String>> {
        self.call("").await
    }
}

impl AsyncJournal {
    async fn connect(node: Node) -> io::Result<Self> {
        let stream = TcpStream::connect((node.host(), PORT)).await?;
        Ok(AsyncJournal(BufReader::new(stream)))
    }

    async fn call(&mut self, entry: &str) -> ClientResult<Vec<String>> {
        self.0.write_all(format!("{entry}\n").as_bytes()).await?;
        let mut reply = String::new();
        self.0.read_line(&mut reply).await?;
        let reply = reply.strip_suffix('\n').ok_or("no reply")?;
        Ok(reply.split_terminator(',').map(str::to_owned).collect())
    }
}

#[test]
fn a_lost_write_of_tokio_has_the_line_that_asked_for_it() {
    require!(machines());
    let cluster = (cluster().nodes(1, serve_on_tokio)).set(AsyncJournal::connect);
    let outcome = cluster.run_plan(&plan(POWER_CUT));
    let violation = outcome.expect_violation();
    let line = format!(
        "{} in serve_on_tokio: the write of journal",
        place_of("the entry")
    );
    assert_has(violation, &["FAIL elements-kept", &line]);
    let reply = format!(
        "{} in serve_on_tokio, before the sync at",
        place_of("the reply")
    );
    let sync = format!("{} in serve_on_tokio of the write at", place_of("the sync"));
    assert_has(violation, &["n1 replied at", &reply, &sync]);
    let report = fs::read_to_string(violation.report().unwrap()).unwrap();
    assert_has(&report, &["An acknowledged write is gone"]);
}

#[test]
fn a_report_quotes_the_events_of_tracing_that_pass_the_filter() {
    require!(machines());
    let main = |node: Node| {
        tracing::info!(node = node.id(), "starting");
        tracing::debug!("a detail");
        panic!("no start")
    };
    let cluster = cluster().nodes(1, main).set(Journal::connect);
    let text = cluster.run_plan(&plan(KILL)).to_string();
    assert_has(&text, &["n1 | INFO service::programs: starting node=1"]);
    assert!(!text.contains("a detail"), "{text}");
    let cluster = cluster.tracing("debug");
    assert_has(&cluster.run_plan(&plan(KILL)), &["a detail"]);
    let text = cluster.tracing(None).run_plan(&plan(KILL)).to_string();
    assert!(
        text.contains("no start") && !text.contains("starting"),
        "{text}"
    );
}

#[test]
fn a_panic_that_tokio_catches_is_a_failure() {
    require!(machines());
    let main = async |node| {
        // The standard library prints a long message in several writes.
        let long = "x".repeat(550);
        tokio::spawn(async move { panic!("{long}\nits end") }); // the task
        serve_on_tokio(node).await
    };
    let outcome = (cluster().nodes(1, main).set(Journal::connect)).run_plan(&plan(KILL));
    let violation = outcome.expect_violation();
    let start = "FAIL no-panic: n1 has panicked at ";
    assert_has(violation, &[start, &place_of("the task"), "xxx | its end"]);
    assert_eq!(
        violation.short_trace(),
        "kill n1\nno-panic: A program panics"
    );
}

struct Impatient;

impl blocking::SetClient for Impatient {
    fn add(&mut self, _: &str) -> ClientResult<()> {
        // A blocking client is outside of any runtime, so it can have its own.
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        runtime.block_on(async { panic!("no patience") }) // the client
    }

    fn read(&mut self) -> ClientResult<Vec<String>> {
        Ok(Vec::new())
    }
}

#[test]
fn a_panic_of_a_client_is_a_failure() {
    require!(machines());
    let cluster = cluster().nodes(1, |node| serve(node.dir()));
    let outcome = cluster.set(|_| Impatient).run_plan(&plan(KILL));
    let parts = ["c1 has panicked at", &place_of("the client"), "no patience"];
    assert_has(outcome.expect_violation(), &parts);
}

#[test]
fn a_binary_is_a_node() {
    // The test runner takes this argument for one more name of a test.
    if let Some(dir) = env::args().find_map(|word| Some(word.strip_prefix("dir=")?.to_owned())) {
        return serve(Path::new(&dir)).unwrap();
    }
    require!(machines());
    let binary = env::current_exe().unwrap().display().to_string();
    let test = "programs::a_binary_is_a_node";
    let command = [&binary, test, "--exact", "--nocapture", "dir={data}"];
    let cluster = cluster().binaries(1, command).set(Journal::connect);
    // The test runner sets a panic hook.
    let parts = [&binary, "can set a panic hook", "`trust_panic_hooks`"];
    assert_inconclusive(&cluster.run_plan(&plan(POWER_CUT)), &parts);
    // The service unwraps the error on the thread of one connection.
    let outcome = cluster.run_plan(&plan("s1 @100 fail n1 op=sync"));
    let parts = ["n1 has panicked at", "journal.rs:", "Input/output error"];
    assert_has(outcome.expect_violation(), &parts);
    let trusting = cluster.trust_panic_hooks();
    let outcome = trusting.run_plan(&plan(POWER_CUT));
    outcome.assert();
    assert_has(&outcome, &["excused by `trust_panic_hooks`", &binary]);
}

#[test]
fn each_node_runs_the_closure_of_its_group() {
    require!(machines());
    let cluster = (cluster().nodes(1, |node| serve(node.dir()))).nodes(2, |node| {
        let peers = Vec::from_iter(node.peers().map(Node::host));
        assert!(
            node.id() == 2,
            "{} {} {peers:?}",
            node.host(),
            node.address()
        );
        serve(node.dir())
    });
    let outcome =
        (cluster.set(Journal::connect)).run_plan("plan 4\nscenario test\ncluster nodes=3");
    let parts = ["n3 has panicked at", r#"n3 10.0.0.3 ["n1", "n2"]"#];
    assert_has(outcome.expect_violation(), &parts);
}
