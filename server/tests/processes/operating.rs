//! The commands of `docs/operating.md` print what the page shows, where `...` matches anything.

use afterimage_prerequisites::{program, require};

use super::tutorial::blocks;
use super::{example, session};
use crate::cluster::Port;

const PAGE: &str = include_str!("../../../docs/operating.md");

/// The widths of columns do not count.
fn matches(shown: &str, printed: &str) -> bool {
    let [shown, printed] = [shown, printed]
        .map(|text| format!("^{}$", Vec::from_iter(text.split_whitespace()).join(" ")));
    let rest = shown
        .split("...")
        .try_fold(&*printed, |rest, part| Some(rest.split_once(part)?.1));
    rest.is_some()
}

#[tokio::test]
async fn the_procedures_work_as_the_page_shows() {
    require!(program("openssl"));
    require!(program("curl"));
    let (dir, ports) = (tempfile::tempdir().unwrap(), [(); 5].map(|()| Port::new()));
    let mut page = PAGE.to_owned();
    for (number, port) in (7400..).zip(&ports) {
        page = page.replace(&format!("127.0.0.1:{number}"), &port.address());
    }
    for target in [
        example("kv"),
        env!("CARGO_BIN_EXE_afterimage-admin").into(),
        concat!(env!("CARGO_MANIFEST_DIR"), "/certificates.sh").into(),
    ] {
        std::os::unix::fs::symlink(&target, dir.path().join(target.file_name().unwrap())).unwrap();
    }
    let mut script = String::from("PATH=$PWD:$PATH; export KV_ELECTION_MS=500\n");
    let mut steps: Vec<(&str, String)> = Vec::new();
    for line in blocks(&page, "console") {
        if let Some(command) = line.strip_prefix("$ ") {
            script += &format!("{command}\nprintf '\\0'\n");
            steps.push((command, String::new()));
        } else {
            steps.last_mut().unwrap().1 += &format!("{line}\n");
        }
    }
    let output = session(&script, dir.path()).await;
    let [printed, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    for ((command, shown), printed) in steps.iter().zip(printed.split('\0')) {
        assert!(matches(shown, printed), "$ {command}\n{printed}\n{errors}");
    }
    assert!(output.status.success() && steps.len() > 30, "{errors}");

    let served = std::fs::read_to_string(dir.path().join("metrics.txt")).unwrap();
    for rest in PAGE.split("afterimage_").skip(1) {
        let name = rest
            .split(|c: char| !c.is_ascii_lowercase() && c != '_')
            .next()
            .unwrap();
        assert!(served.contains(&format!("\nafterimage_{name}")), "{name}");
    }
}
