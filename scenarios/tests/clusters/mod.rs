//! Tests of `afterimage cluster`, on the server and the clients of `toy.c`.

#![cfg(all(target_os = "linux", target_arch = "x86_64"))]
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

mod adapters;
mod aims;
mod assertions;
mod availability;
mod campaigns;
mod catalogue;
mod checks;
mod compose;
mod compose_original;
mod compose_projects;
mod container_files;
mod cores;
mod damage;
mod evidence;
mod files;
mod findings;
mod gaps;
mod harshness;
mod host;
mod image_indexes;
mod image_sources;
mod images;
mod known;
mod lag;
mod logs;
mod missing_syncs;
mod nightly;
mod node_files;
mod operations;
mod passes;
mod privacy;
mod reruns;
mod restarts;
mod runtimes;
mod series;
mod startup;
mod test_templates;
mod transactions;
mod tutorial;

use std::fs;
use std::sync::OnceLock;

use afterimage_prerequisites::program;

use crate::shell::Shell;

/// A directory with the program `toy`.
pub fn toy() -> Result<Shell, String> {
    static BUILT: OnceLock<Result<Vec<u8>, String>> = OnceLock::new();
    let shell = Shell::new();
    let built = BUILT.get_or_init(|| {
        program("cc")?;
        if !shell
            .script("unshare --user --map-root-user --mount --net true")
            .status
            .success()
        {
            return Err("user namespaces are forbidden".to_owned());
        }
        shell.put("toy.c", include_str!("toy.c"));
        shell.sh("cc -o built toy.c", 0);
        Ok(fs::read(shell.path("built")).unwrap())
    });
    // A file that this process has written may still be open in a child of another thread.
    fs::write(shell.path("built"), built.clone()?).unwrap();
    shell.sh("install built toy", 0);
    Ok(shell)
}

/// With two `nodes`, the second is a backup, from which the last reads come.
fn cluster_file(model: &str, nodes: u32, bug: &str) -> String {
    let table = |name: &str, args: &str| {
        let words = Vec::from_iter(["./toy"].into_iter().chain(args.split(' ')));
        format!("{name}\ncommand = {words:?}\nenv = {{ BUG = '{bug}' }}\n")
    };
    let mut text =
        format!("version = 1\nmodel = '{model}'\nstart_limit = '2s'\nrecovery_limit = '5s'\n");
    if nodes == 2 {
        text += &table("[[node]]", "server 10.0.0.2");
    }
    text += &table("[[node]]", "server");
    if nodes == 2 {
        text += "serves = 'never'\n";
    }
    let (write, read) = match model {
        "set" => ("add", "read"),
        "queue" => ("enqueue", "drain"),
        _ => return text + &table("[[client]]", "client write"),
    };
    text + &table("[[client]]", &format!("client {write}"))
        + &table("[final]", &format!("final {read} 10.0.0.{nodes}"))
}

/// Whether the output has a row about something that was left untested.
fn has_gap(text: &str) -> bool {
    let names = ["  blind  ", "  sampled  ", "  note  "];
    text.lines()
        .any(|line| names.iter().any(|name| line.starts_with(name)))
}

/// Cuts the power as soon as a client has the acknowledgement of a write.
const CUT: &str = "s1 @300 await any until=commits\ns2 @300 crash any keep=none down=50";
const KILL: &str = "s1 @300 kill n1 down=50";
const REPLAY: &str = "replay a.plan --cluster toy.toml";

impl Shell {
    fn put_cluster(&self, file: &str, steps: &str) {
        let nodes = file.matches("[[node]]").count();
        self.put("toy.toml", file);
        let head = format!("plan 1\nscenario toy\ncluster nodes={nodes} duration_ms=1000");
        self.put(
            "a.plan",
            &format!("{head}\ndisk sync_us=9000..9000 profile=ext4-ordered\n{steps}"),
        );
    }

    /// Checks the status and the output of a plan with these steps.
    #[track_caller]
    fn replays(&self, file: &str, steps: &str, status: i32, expected: &[&str]) -> String {
        self.put_cluster(file, steps);
        self.prints(REPLAY, status, expected)
    }

    /// For tests of the machines themselves: the run must pass, or else lack only a workload.
    #[track_caller]
    fn runs_to_its_end(&self, line: &str) -> String {
        let output = self.run(line);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let is_blind = text.contains("  blind     the file has no `model`");
        let status = if is_blind { 3 } else { 0 };
        assert_eq!(output.status.code(), Some(status), "{line}: {output:?}");
        assert!(!text.contains(" had no effect"), "{text}");
        text
    }

    #[track_caller]
    fn prints(&self, line: &str, status: i32, expected: &[&str]) -> String {
        let text = self.sh(&format!("afterimage {line}"), status);
        let unwrapped = Vec::from_iter(text.split_whitespace()).join(" ");
        for part in expected {
            assert!(unwrapped.contains(part), "no `{part}` in:\n{text}");
        }
        text
    }
}
