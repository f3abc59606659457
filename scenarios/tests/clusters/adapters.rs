//! The simulator runs the workload through adapters.

use afterimage_prerequisites::{program, require};

use super::{CUT, KILL, REPLAY, toy};
use crate::shell::Shell;

const HEAD: &str = "version = 1\nstart_limit = '2s'\nrecovery_limit = '5s'\n";

fn with_python() -> Result<Shell, String> {
    let shell = toy()?;
    program("/usr/bin/python3")?;
    shell.put("adapter.py", include_str!("adapter.py"));
    shell.put("any_model.py", include_str!("any_model.py"));
    Ok(shell)
}

/// The server of `toy.c`, and one adapter. Both get the bug.
fn toy_set(bug: &str) -> String {
    format!(
        "{HEAD}model = 'set'\n[[node]]\ncommand = 'BUG={bug} exec ./toy server'\n\
         [[adapter]]\ncount = 1\ncommand = 'BUG={bug} exec /usr/bin/python3 -S adapter.py'\n"
    )
}

/// n1 passes each number on to n2, and there are two adapters.
fn with_backup(serves: &str) -> String {
    let file = toy_set("").replace("count = 1", "count = 2");
    file.replace("./toy server", "./toy server 10.0.0.2")
        + &format!("[[node]]\ncommand = 'BUG= exec ./toy server'\nserves = '{serves}'\n")
}

fn store(model: &str, operations: &str, bug: &str) -> String {
    let command =
        |role| format!("command = 'BUG={bug} exec /usr/bin/python3 -S any_model.py {role}'");
    let (server, adapter) = (command("server"), command("adapter"));
    format!(
        "{HEAD}model = {model}\n[[node]]\n{server}\n[[adapter]]\ncount = 2\n{adapter}\n\
         [workload]\noperations = [{operations}]\npause = '40ms'\n"
    )
}

#[test]
fn each_model_passes_a_correct_store_and_finds_a_lost_write() {
    let shell = require!(with_python());
    for (model, operations, rule) in [
        ("'register'", "'read', 'write', 'cas'", "linearizable"),
        ("'kv'", "'get', 'put', 'append'", "linearizable"),
        ("'set'", "'add', 'read'", "elements-kept"),
        ("'queue'", "'enqueue', 'dequeue'", "elements-kept"),
        (
            "'list-append'\nisolation = 'strict-serializable'",
            "'txn'",
            "",
        ),
    ] {
        shell.put_cluster(&store(model, operations, ""), CUT);
        let text = shell.prints(&format!("{REPLAY} --history h"), 0, &[]);
        assert!(!super::has_gap(&text), "{text}");
        let history = shell.read("h");
        for f in operations.split(", ") {
            let start = format!(r#""f":{}"#, f.replace('\'', "\""));
            let is_ok = |line: &str| line.contains(&start) && line.contains(r#""type":"ok""#);
            assert!(history.lines().any(is_ok), "no {f} in:\n{history}");
        }
        let expected = format!("fail({rule}");
        shell.replays(&store(model, operations, "no-sync"), CUT, 1, &[&expected]);
    }
}

/// An unknown outcome of a `dequeue` excuses a loss.
#[test]
fn some_plans_for_a_queue_only_enqueue() {
    let shell = require!(with_python());
    let file = store("'queue'", "'enqueue', 'dequeue'", "");
    shell.put(
        "toy.toml",
        &format!("faults = []\n{}", file.replace("40ms", "300ms")),
    );
    let has_dequeue = [1, 2, 3, 4].map(|seed| {
        shell.prints(
            &format!("replay {seed} --cluster toy.toml --history h"),
            0,
            &[],
        );
        shell.read("h").contains("dequeue")
    });
    assert!(has_dequeue.contains(&true) && has_dequeue.contains(&false));
}

#[test]
fn an_adapter_that_hangs_or_exits_is_replaced_and_its_outcome_is_unknown() {
    let shell = require!(with_python());
    for (bug, note, warns) in [
        ("sleeps", "(no answer in time)", false),
        ("quits", "(exit status: 3)", true),
        (
            "raises",
            "add at n1: ValueError: it may have happened (line 44 of adapter.py)",
            false,
        ),
    ] {
        let file = toy_set(bug) + "[workload]\ntimeout = '500ms'\npause = '20ms'";
        shell.put_cluster(&file, "s1 @900 kill n1 down=50");
        let expected = [note, "c1 info add 9 at n1", "c1 ok add 10 at n1"];
        let trace = shell.prints(&format!("{REPLAY} --trace"), 0, &expected);
        assert_eq!(trace.contains("an adapter has exited"), warns, "{trace}");
    }
    shell.replays(&toy_set("denies"), KILL, 1, &["fail(elements-added)"]);
    shell.replays(&toy_set("no-wait"), KILL, 1, &["fail(elements-kept)"]);
}

#[test]
fn a_wrong_adapter_is_neither_a_pass_nor_a_failure() {
    let shell = require!(with_python());
    let script = |text: &str| {
        let command = "'BUG= exec /usr/bin/python3 -S adapter.py'";
        toy_set("").replace(command, &format!("'''{text}'''"))
    };
    for (file, expected) in [
        (
            toy_set("").replace("'set'", "'queue'"),
            "(Toy has no method",
        ),
        (
            script("echo no library; exit 1"),
            "c1 | no library c1 | (exit status: 1)",
        ),
        (script("sleep 100"), "no write has succeeded within 2000 ms"),
        (
            script(r#"read l; echo '{"type":"done"}'"#),
            "`type` must be `ok`, `fail` or `info`",
        ),
        (
            script(r#"yes '{"type":"fail"}'"#),
            "a bad answer without a request",
        ),
    ] {
        shell.replays(&file, KILL, 3, &[expected]);
    }
}

#[test]
fn a_cluster_of_adapters_must_take_writes_and_final_reads_again() {
    let shell = require!(with_python());
    let fails = ["fail(serves-again)", "no write through n2 has succeeded"];
    let with_proxy = |bug, keys| {
        let proxy = format!("[[node]]\ncommand = 'BUG={bug} exec ./toy proxy 10.0.0.1'\n{keys}");
        toy_set("").replace("count = 1", "count = 2") + &proxy
    };
    let kill = "s1 @950 kill n2 down=10";
    assert!(!super::has_gap(&shell.replays(
        &with_proxy("", ""),
        kill,
        0,
        &[]
    )));
    shell.replays(&with_proxy("serves-once", ""), kill, 1, &fails);
    shell.replays(
        &with_proxy("serves-once", "serves = 'as-leader'"),
        kill,
        0,
        &[],
    );
    // The timeout of a final read is longer than `recovery_limit`, and this adapter has no other.
    let patient = with_proxy("half-answers", "serves = 'as-leader'")
        .replace("BUG= exec /usr", "BUG=patient exec /usr");
    shell.replays(&patient, kill, 0, &[]);
    shell.replays(&with_backup("never"), kill, 0, &[", n2 0"]);
    // The server has lost its data and takes no writes, and the final reads still show the loss.
    shell.replays(&toy_set("wipes"), KILL, 1, &["fail(elements-kept)"]);
    let unreadable = toy_set("no-list");
    shell.replays(
        &unreadable,
        KILL,
        3,
        &["even without faults, the final reads have not succeeded"],
    );
}

#[test]
fn an_adapter_can_share_the_partitions_of_its_node() {
    let shell = require!(with_python());
    // The adapter of n2 asks n1, as a library does that follows a redirection.
    shell.sh(
        "sed -i 's/self.node = node/self.node = \"n1\"/' adapter.py",
        0,
    );
    for is_beside in [false, true] {
        let file = with_backup("as-leader") + &format!("[workload]\nbeside_nodes = {is_beside}");
        shell.put_cluster(&file, "s1 @100 partition n2 for=800");
        let trace = shell.prints(&format!("{REPLAY} --trace"), 0, &[]);
        let drops = |client| {
            trace
                .lines()
                .any(|it| it.contains(client) && it.contains(" drop "))
        };
        assert_eq!(
            [drops(" c1 "), drops(" c2 ")],
            [false, is_beside],
            "{trace}"
        );
    }
}

#[test]
fn a_campaign_repeats_and_shrinks_the_workload() {
    let shell = require!(with_python());
    let file = |bug| {
        format!(
            "faults = ['power-cut']\n{}",
            toy_set(bug).replace("count = 1\n", "")
        )
    };
    shell.put("toy.toml", &file(""));
    shell.prints(
        "cluster toy.toml --seeds 1 --twice",
        0,
        &["0 nondeterministic"],
    );
    shell.put("toy.toml", &file("late-sync"));
    shell.prints(
        "cluster toy.toml --seeds 4 --jobs 1 --out o",
        1,
        &["elements-kept"],
    );
    shell.sh("grep -q '^workload clients=[12]' o/*-shrunk.toml", 0);
}

#[test]
fn a_file_with_adapters_is_checked() {
    let shell = require!(toy());
    let workload = |keys: &str| format!("{}[workload]\n{keys}", toy_set(""));
    for (file, expected) in [
        (
            workload("operations = ['cas']"),
            "line 11: this model has no operation \"cas\", but add, read",
        ),
        (
            workload("operations = ['read']"),
            "`operations` must have add",
        ),
        (workload("timeout = '0s'"), "a duration from \"1ms\""),
        (
            toy_set("") + "[final]\ncommand = 'true'",
            "takes the place of [[client]] and [final]",
        ),
        (
            toy_set("").replace("model = 'set'\n", ""),
            "needs a `model`",
        ),
        (
            toy_set("").replace("[[adapter]]", "serves = 'never'\n[[adapter]]"),
            "has none to ask",
        ),
        (
            workload("").replace("[[adapter]]", "[[client]]"),
            "[workload] is for [[adapter]]",
        ),
    ] {
        shell.replays(&file, KILL, 2, &[expected]);
    }
}

/// A node that passes each request on to n1. After its restart, it refuses those that its argument selects.
const FORWARDING: &str = r#"
import json, os, socket, sys, time
is_restart = os.path.exists("/data/started")
open("/data/started", "w").close()
time.sleep(0 if is_restart else 0.5)
listener = socket.create_server(("", 7000))
while True:
    with listener.accept()[0] as client, socket.create_connection(("n1", 7000)) as n1:
        answers = n1.makefile("rb")
        for line in client.makefile("rb"):
            f, *args = json.loads(line)
            if is_restart and eval(sys.argv[1]):
                break
            n1.sendall(line)
            client.sendall(answers.readline())
"#;

#[test]
fn a_node_that_serves_must_answer_for_all_of_its_old_data() {
    let shell = require!(with_python());
    shell.put("forward.py", FORWARDING);
    for (model, operations, refused, status) in [
        ("'register'", "'read', 'write'", "False", 0),
        (
            "'register'",
            "'read', 'write'",
            "f == 'read' and args[0] == 'k1'",
            1,
        ),
        ("'set'", "'add'", "False", 0),
        ("'set'", "'add'", "f == 'read'", 1),
    ] {
        let command = format!("['/usr/bin/python3', '-S', 'forward.py', \"{refused}\"]");
        let file = store(model, operations, "") + &format!("[[node]]\ncommand = {command}");
        shell.put_cluster(&file, "s1 @2500 kill n2 down=10");
        shell.sh("sed -i s/ms=1000/ms=3000/ a.plan", 0);
        let text = shell.prints(REPLAY, status, &[]);
        assert_eq!(
            text.contains("read through n2 has not"),
            status == 1,
            "{text}"
        );
        assert!(!super::has_gap(&text), "{text}");
    }
}

#[test]
fn an_adapter_may_begin_with_a_byte_order_mark() {
    let shell = require!(with_python());
    let marked = r#"'printf "\357\273\277"; BUG= exec /usr"#;
    let file = toy_set("").replace("'BUG= exec /usr", marked);
    assert!(!super::has_gap(&shell.replays(&file, KILL, 0, &[])));
}

#[test]
fn the_work_of_an_adapter_is_done_before_it_answers() {
    let shell = require!(with_python());
    let head = "import asyncio, struct\nfrom afterimage_adapter import serve\n\
        async def ask(number):\n \
            reader, writer = await asyncio.open_connection('n1', 7000)\n \
            writer.write(struct.pack('i', number))\n \
            line = await reader.readuntil()\n \
            writer.close()\n \
            return line\n\
        class Set:\n def __init__(self, node): pass\n";
    let add = " async def add(self, value): await ask(value)\n";
    let read = " async def read(self):\n  for it in eval(await ask(0)): yield it\n";
    for (add, read, status, expected) in [
        (add, read, 0, "pass"),
        (" def add(self, value): yield\n", read, 3, "a generator"),
        (add, " def read(self): return [self]\n", 3, "is no data"),
    ] {
        shell.put("adapter.py", &format!("{head}{add}{read}serve(Set)\n"));
        shell.replays(&toy_set(""), KILL, status, &[expected]);
    }
}

#[test]
fn reads_from_a_cache_test_nothing() {
    let shell = require!(with_python());
    let cache = "class Cache(Toy):\n    added = []\n    def add(self, value):\n        super().add(value)\n        \
                 self.added.append(value)\n    def read(self):\n        return self.added\nserve(Cache)";
    let file = toy_set("") + "[workload]\npause = '40ms'\n";
    let late_kill = "s1 @300 kill n1 down=50";
    shell.replays(&file, late_kill, 0, &[]);
    shell.put(
        "adapter.py",
        &include_str!("adapter.py").replace("serve(Toy)", cache),
    );
    shell.replays(&file, late_kill, 3, &["no read after the faults got data"]);
}
