//! The model `list-append` in a cluster, with a client that prints a fixed history.

use afterimage_prerequisites::require;
use serde_json::json;

use super::{KILL, REPLAY, toy};
use crate::machine::browser;
use crate::page::visited;

/// A write skew on keys that look like markup, and then valid transactions for ever. It also
/// asks the node something, because a write without any answer is refused.
const CLIENT: &str = r#"
entry() { echo "{\"process\":$1,\"type\":\"$2\",\"f\":\"txn\",\"value\":[$3]}"; }
ask() { until (printf 1234 >&0 && read -r -t 1) <>/dev/tcp/n1/7000; do sleep 0.1; done; }
for type in invoke ok; do
    entry 0 $type '["r","<b>x",null],["append","y",1]'
    entry 1 $type '["r","y",null],["append","<b>x",1]'
    ask
done
for ((key = 1; ; key++)); do
    for step in "[\"append\",$key,1]" "[\"r\",$key,[1]]"; do
        entry 0 invoke "$step"; ask; entry 0 ok "$step"
    done
    sleep 0.2
done
"#;

/// Appends to two keys before the faults, and to a third after them. With `LAST`, it only reads the keys
/// 1 to `LAST`, and finds `HAS` in each.
const MOVES_ON: &str = r#"
txn() {
    echo "{\"process\":0,\"type\":\"invoke\",\"f\":\"txn\",\"value\":[$1]}"
    until (printf 1234 >&0 && read -r -t 1) <>/dev/tcp/n1/7000; do sleep 0.1; done
    echo "{\"process\":0,\"type\":\"ok\",\"f\":\"txn\",\"value\":[$1]}"
}
if [ "$LAST" ]; then
    for ((key = 1; key <= LAST; key++)); do txn "[\"r\",$key,[$HAS]]"; done
    exit
fi
for key in 1 2; do txn "[\"append\",$key,1]"; txn "[\"r\",$key,[1]]"; done
sleep 2
for ((element = 1; ; element++)); do
    txn "[\"append\",\"late\",$element]"
    txn '["r","empty",[]]'
    for key in $REREADS; do txn "[\"r\",$key,[1]]"; done
    sleep 0.2
done
"#;

fn file(level: &str) -> String {
    format!(
        "version = 1\nmodel = 'list-append'\nisolation = '{level}'\n\
         [[node]]\ncommand = ['./toy', 'server']\nenv = {{ BUG = '' }}\n\
         [[client]]\ncommand = 'bash client.sh'\n"
    )
}

#[test]
fn each_list_needs_a_read_after_the_faults_that_may_not_be_stale() {
    let shell = require!(toy());
    shell.put("client.sh", MOVES_ON);
    let last = |keys: &str| format!("[final]\ncommand = '{keys} bash client.sh'");
    let rereads = "env.REREADS = '1 2'".to_owned();
    let no_final = "blind some lists got no final read";
    let unread = "blind some written keys were not read";
    for (level, rest, status, expected) in [
        ("serializable", rereads.clone(), 3, no_final),
        ("serializable", last("LAST=1 HAS=1"), 3, no_final),
        ("serializable", last("LAST=2 HAS="), 1, "lost-append"),
        ("serializable", last("LAST=2 HAS=1"), 0, ": pass"),
        ("strict-serializable", String::new(), 3, unread),
        ("strict-serializable", rereads, 0, ": pass"),
    ] {
        shell.replays(&(file(level) + &rest), KILL, status, &[expected]);
    }
}

#[test]
fn an_anomaly_fails_only_a_level_that_forbids_it_and_is_drawn() {
    let shell = require!(toy());
    shell.put("client.sh", CLIENT);
    // Nothing fails, and only the final reads are missing.
    let allowed = [": vacuous", "no final read"];
    shell.replays(&file("snapshot-isolation"), KILL, 3, &allowed);
    shell.put_cluster(&file("serializable"), KILL);
    let reason = r#"T1 read key "<b>x" without 1, which T2 appended"#;
    let expected = [
        "fail(isolated)",
        "the anomaly G2-item, which serializable forbids",
        "T2 of c1",
        &format!("T1 < T2 rw: {reason}"),
    ];
    let replay = format!("{REPLAY} --history h --html page.html");
    shell.prints(&replay, 1, &expected);
    shell.text("check h --model list-append --isolation serializable", 1);

    let script = "visit(async (saw) => {
        const all = (query) => [...document.querySelectorAll(`#anomaly svg ${query}`)];
        saw.shapes = [all('rect').length, all('path').length];
        saw.keepsText = all('tspan').some((text) => text.textContent.includes('<b>x'));
    });";
    let seen = visited(&require!(browser()), &shell, script);
    let expected = json!({"ready": true, "shapes": [2, 2], "keepsText": true, "errors": []});
    assert_eq!(seen, expected);
}
