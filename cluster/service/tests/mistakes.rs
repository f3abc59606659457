//! A test that has tested nothing must fail, and say what to do.

use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use afterimage_prerequisites::require;
use afterimage_service::{ClientResult, Cluster, Fault, Serves, blocking};

use crate::journal::{Journal, serve};
use crate::{KILL, POWER_CUT, assert_has, assert_inconclusive, cluster, machines, panic_of, plan};

fn journal<'a>() -> Cluster<'a> {
    cluster().nodes(1, |node| serve(node.dir()))
}

#[test]
fn a_node_that_returns_is_no_pass() {
    require!(machines());
    let cluster = cluster().nodes(1, |_| Err::<(), _>("no configuration"));
    let outcome = cluster.set(Journal::connect).run();
    assert_inconclusive(&outcome, &["n1 does not start", "no configuration"]);
}

#[test]
fn a_workload_without_an_acknowledgement_is_no_pass() {
    require!(machines());
    let cluster = (cluster().nodes(1, |_| thread::park())).start_limit(Duration::from_secs(1));
    let outcome = cluster.set(Journal::connect).run();
    assert_inconclusive(&outcome, &["no write has succeeded", "Connection refused"]);
}

#[test]
fn a_step_without_an_effect_is_no_pass() {
    require!(machines());
    let steps = format!("{KILL}\ns2 @1100 fail n1 op=sync:misspelt");
    let outcome = journal().set(Journal::connect).run_plan(&plan(&steps));
    assert_inconclusive(&outcome, &["s2 had no effect"]);
}

#[test]
fn a_campaign_without_a_seed_is_no_pass() {
    let outcome = journal().set(Journal::connect).seeds(0).run();
    assert_inconclusive(&outcome, &["no seed was run"]);
}

#[test]
fn faults_of_a_disk_without_data_are_no_pass() {
    require!(machines());
    let cluster = cluster().nodes(1, |_| serve("/tmp".as_ref()));
    let cluster = cluster.set(Journal::connect).faults([Fault::IoError]);
    let parts = ["no fault had an effect in 1 of 1 runs", "no data to lose"];
    assert_inconclusive(&cluster.seeds(1).run(), &parts);
}

struct WithoutCas(Journal);

impl blocking::RegisterClient for WithoutCas {
    fn write(&mut self, key: &str, value: &str) -> ClientResult<()> {
        self.0.write(key, value)
    }

    fn read(&mut self, key: &str) -> ClientResult<Option<String>> {
        self.0.read(key)
    }
}

#[test]
fn an_operation_that_the_client_lacks_is_no_pass() {
    require!(machines());
    let cluster = journal().register(|node| Journal::connect(node).map(WithoutCas));
    let outcome = cluster.operations(["read", "write", "cas"]).run();
    assert_inconclusive(&outcome, &["the client does not implement that method"]);
}

#[test]
fn a_cluster_that_depends_on_the_host_is_no_pass() {
    require!(machines());
    let cluster = match env::var_os("AFTERIMAGE_ROLE") {
        None => cluster().nodes(1, |_| ()),
        Some(_) => journal(),
    };
    let outcome = cluster.set(Journal::connect).run_plan(&plan(POWER_CUT));
    assert_inconclusive(&outcome, &["another `Cluster`", "`Cluster::env`"]);
}

#[test]
fn a_second_cluster_in_one_test_is_refused() {
    let run = || journal().set(Journal::connect).seeds(0).run();
    assert_inconclusive(&run(), &[]);
    assert_has(&panic_of(run), &["only one `Cluster`"]);
}

#[test]
fn a_wrong_description_is_refused_in_the_words_of_a_cluster_file() {
    type Describe = fn() -> Cluster<'static>;
    fn checked() -> Cluster<'static> {
        journal().set(Journal::connect)
    }
    let cases: [(Describe, &str); 11] = [
        (
            || cluster().set(Journal::connect),
            "the cluster has no nodes",
        ),
        (journal, "the cluster has no client"),
        (
            || checked().log(Journal::connect),
            "a cluster has one client",
        ),
        (|| checked().script(|_| ()), "a cluster has one client"),
        (
            || journal().script(|_| ()).operations(["read"]),
            "`operations` and `timeout` have no meaning",
        ),
        (|| checked().nodes(7, |_| ()), "a cluster has 1 to 7 nodes"),
        (|| checked().serves(Serves::Never), "each node has `serves"),
        (
            || checked().faults([Fault::Partition]),
            "`faults` has no fault",
        ),
        (|| checked().timeout(Duration::ZERO), "this is a duration"),
        (|| checked().recovery_limit(Duration::ZERO), "a limit is"),
        (|| checked().available_within(Duration::ZERO), "a limit is"),
    ];
    for (describe, start) in cases {
        let thread = thread::Builder::new().name("a_test".to_owned());
        let running = thread.spawn(move || panic_of(|| describe().run()));
        let message = running.unwrap().join().unwrap();
        assert!(message.starts_with(start), "{message}");
    }
    let unnamed = thread::scope(|scope| scope.spawn(|| panic_of(|| checked().run())).join());
    assert_has(&unnamed.unwrap(), &["on the thread of a #[test]"]);
}

#[test]
fn a_machine_that_forbids_namespaces_names_the_remedy() {
    require!(machines());
    // The limit holds only within the new user namespace.
    let script = r#"echo 0 > /proc/sys/user/max_user_namespaces && exec "$@""#;
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "sh", "-c", script, "sh"])
        .arg(env::current_exe().unwrap())
        .args(["--exact", crate::campaigns::PASSING_TEST])
        .env(crate::NO_SKIP, "1")
        .output()
        .unwrap();
    assert!(!output.status.success());
    let parts = [
        "INCONCLUSIVE",
        "forbids the namespaces",
        "`user.max_user_namespaces`",
    ];
    assert_has(&String::from_utf8_lossy(&output.stdout), &parts);
}
