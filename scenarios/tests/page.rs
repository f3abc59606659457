//! Opens the failure pages of `--html` in headless Chromium. An injected script from `page/` clicks
//! and types, and leaves its observations as JSON in the page's title, where the test reads them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

use afterimage_prerequisites::require;
use serde_json::{Value, json};

use crate::machine::{browser, recorder};
use crate::shell::Shell;

/// Helper functions for the scripts in `page/`.
const VISIT: &str = include_str!("page/visit.js");

/// Catches what the console of the browser would show as an error.
const CATCH_ERRORS: &str = "<script>window.pageErrors = [];\
    addEventListener('error', (e) => pageErrors.push(String(e.message)));\
    addEventListener('unhandledrejection', (e) => pageErrors.push(String(e.reason)));\
    console.error = (...all) => pageErrors.push(all.join(' '));</script>";

/// Runs `script` in `page.html`, and returns its observations.
pub fn visited(browser: &Path, shell: &Shell, script: &str) -> Value {
    let text = shell.read("page.html");
    assert!(text.len() < 1_000_000, "{} bytes", text.len());
    let visit = format!("<script>{{{VISIT}{script}}}</script></body>");
    let watched = text
        .replacen("<head>", &format!("<head>{CATCH_ERRORS}"), 1)
        .replacen("</body>", &visit, 1);
    shell.put("page.html", &watched);
    let (page, profile) = (shell.path("page.html"), shell.path("profile"));

    let mut command = Command::new(browser);
    command.args([
        "--headless",
        "--disable-gpu",
        "--disable-quic",
        "--no-first-run",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        "--virtual-time-budget=20000",
        "--window-size=1280,900",
        "--dump-dom",
    ]);
    // Without it, Chromium does not start as root.
    if fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0) {
        command.arg("--no-sandbox");
    }
    let shown = command
        .arg(format!("--user-data-dir={}", profile.display()))
        .arg(format!("file://{}", page.display()))
        .stderr(Stdio::null())
        .output()
        .expect("the browser starts");
    let dom = String::from_utf8_lossy(&shown.stdout);
    let (_, title) = dom.split_once("<title>").expect("a page");
    let (title, _) = title.split_once("</title>").expect("a title");
    let seen = serde_json::from_str(title);
    seen.unwrap_or_else(|error| panic!("{error}: {title}"))
}

#[test]
fn the_page_of_a_run_works_in_a_browser() {
    let shell = Shell::with_repository();
    let bug = "vote-without-log-check";
    let replay = format!("replay seeds/{bug}-raft-3.toml --mutant {bug} --html page.html");
    let failure_status = 1;
    shell.text(&replay, failure_status);
    let seen = visited(
        &require!(browser()),
        &shell,
        include_str!("page/visit_run.js"),
    );
    let expected = json!({
        "ready": true,
        "opens at what was wrong": true,
        "an event of the story can be chosen": true,
        "it has a link": true,
        "the run that passes is beside it": true,
        "j goes on": true,
        "labels are tooltips too": true,
        "t shows real time": true,
        "d changes the theme": true,
        "search finds": true,
        "nodes filter": true,
        "a link chooses": true,
        "disks are shown": true,
        "errors": [],
    });
    assert_eq!(seen, expected);
}

#[test]
fn the_page_has_the_facts_if_no_cause_is_proved() {
    let shell = Shell::with_repository();
    shell.text(
        "replay seeds/gap-refused-store.toml --mutant gap-refused --html page.html",
        1,
    );
    let script = "visit(async (saw) => { saw.facts = !$('#evidence').hidden \
                  && $('#evidence').textContent.includes('Last events of n1'); });";
    let seen = visited(&require!(browser()), &shell, script);
    assert_eq!(seen, json!({"ready": true, "facts": true, "errors": []}));
}

/// Logs forty lines and syncs them; then saves settings, and forgets both syncs.
const SAVE: &str = "
for line in $(seq 40); do echo $line >> log; done
sync log .
echo 'version 1' > new
mv new settings
echo saved
";

/// Once `SAVE` has printed anything (file `$2`), the settings must be in the directory `$1`.
/// These arguments are appended to the text, so it ends with the call of a function.
const CHECK: &str = "check() {
    [ ! -s \"$2\" ] || grep -qs 'version 1' \"$1/settings\" || { echo 'the settings are lost'; exit 1; }
}; check";

#[test]
fn the_page_of_a_program_works_in_a_browser() {
    require!(recorder());
    let shell = Shell::new();
    let tested = shell
        .command("test --html page.html")
        .args(["--setup", "touch log", "--check", CHECK])
        .args(["--", "sh", "-c", SAVE])
        .output()
        .expect("it starts");
    assert_eq!(tested.status.code(), Some(1), "{tested:?}");
    let seen = visited(
        &require!(browser()),
        &shell,
        include_str!("page/visit_program.js"),
    );
    let expected = json!({
        "ready": true,
        "says what is lost": "A power cut after printing \"saved\" can leave settings empty.",
        "each finding is at the top": 2,
        "the missing sync has its place": ["writes", "missing", "renames", "prints", "cut"],
        "a write is lost": true,
        "the empty file is shown": true,
        "what the check said": "the settings are lost",
        "folds open": true,
        "only the lost are shown": true,
        "search finds": true,
        "an event has a link": true,
        "n shows the next finding": true,
        "a link shows a finding": true,
        "d changes the theme": true,
        "errors": [],
    });
    assert_eq!(seen, expected);
}

#[test]
fn the_page_shows_failures_after_io_faults() {
    require!(recorder());
    let shell = Shell::new();
    let program = "echo new > '<i>'; sync '<i>'; mv '<i>' data; sync .";
    let tested = shell
        .command("test --faults full --html page.html")
        .args([
            "--setup",
            "echo old > data",
            "--check",
            "test -s \"$1/data\" && :",
        ])
        .args(["--", "sh", "-c", program])
        .output()
        .expect("it starts");
    assert_eq!(tested.status.code(), Some(1), "{tested:?}");
    let script = include_str!("page/visit_faults.js");
    let mut seen = visited(&require!(browser()), &shell, script);
    // The browser escapes the title, in which the observations are.
    assert_eq!(seen["fault"].take(), "write &lt;i&gt; fails with ENOSPC");
    let expected = json!({
        "ready": true,
        "title": "1 failure after an I/O fault.",
        "fault": null,
        "a name stays text": true,
        "it can be repeated": true,
        "its files can be written out": true,
        "errors": [],
    });
    assert_eq!(seen, expected);
}
