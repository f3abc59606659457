//! The parts of `--help` that doc comments cannot express: the groups of the top-level help, and
//! the exit statuses and examples at the end of each command's help.

use std::collections::BTreeMap;

use clap::{Command, CommandFactory};

use super::Cli;
use crate::status::Status;

/// The headings of the top-level help, each with its commands.
const GROUPS: [(&str, &[&str]); 5] = [
    (
        "Test a program or a cluster of servers",
        &["test", "cluster", "catalogue", "compose"],
    ),
    (
        "Work on a failure",
        &["replay", "shrink", "keep", "regress"],
    ),
    (
        "Run one step of a test",
        &["record", "explore", "kill", "check", "merge"],
    ),
    ("Reference", &["list", "completions", "man"]),
    (
        "Afterimage's own engine and tests",
        &["run", "log", "mutants", "renew", "litmus"],
    ),
];

/// The headings in a command's help, each with its options in order.
type OptionGroups = &'static [(&'static str, &'static str)];

const OPTION_GROUPS: [(&str, OptionGroups); 3] = [
    ("test", GROUPS_OF_TEST),
    ("explore", GROUPS_OF_EXPLORE),
    ("replay", GROUPS_OF_REPLAY),
];

const GROUPS_OF_TEST: OptionGroups = &[
    ("The program's files", "copy setup home disk recorder"),
    ("The check (choose one)", "observe old-or-new check server"),
    (
        "Adjusting the check",
        "ack in-between allow-backups caches integrity known check-limit private-network",
    ),
    (
        "Your real files and servers",
        "allow-write allow-network no-sandbox",
    ),
    ("What to try", "faults profile level depth no-later-saves"),
    (
        "Time and resources",
        "time jobs resume trust-recording shard max-findings max-memory max-data max-unsynced",
    ),
    ("The report", "verbose html json junit out require-complete"),
];

const GROUPS_OF_EXPLORE: OptionGroups = &[
    (
        "For any input",
        "profile level depth time jobs shard json junit out require-complete",
    ),
    (
        "For a recording, the check (choose one)",
        "observe old-or-new check server",
    ),
    (
        "For a recording, adjusting the check",
        "in-between allow-backups caches integrity known check-limit private-network",
    ),
    (
        "For a recording, the search",
        "faults no-later-saves disk trust-recording resume max-findings max-memory max-data \
         max-unsynced",
    ),
    (
        "For a recording, your real files and servers",
        "allow-write allow-network no-sandbox",
    ),
    ("For a recording, the report", "verbose html"),
    ("For the engine's workloads", "mutant plain"),
];

const GROUPS_OF_REPLAY: OptionGroups = &[
    (
        "For a seed or a plan, the run",
        "scenario cluster trust-cluster profile mutant until",
    ),
    (
        "For a seed or a plan, the reports",
        "trace html json events perfetto history cores",
    ),
    ("For a recording", "crash disk max-memory max-data"),
    ("For a recording or a cluster of programs", "into"),
    ("For any input", "out"),
];

/// A command shows the examples that begin with its name. They name no scenario and no seeded bug,
/// because a program that calls `main_of` has its own.
const EXAMPLES: [&str; 44] = [
    "run --seeds 1000 --keep-going --json report.json",
    "run --time 10m --first-seed nightly-42 --profile ext4",
    "run --full --time 1h --corpus corpus",
    "cluster etcd.toml --time 10m",
    "cluster etcd.toml --seeds 100 --keep-going --junit report.xml",
    "catalogue",
    "catalogue etcd my-etcd",
    "compose",
    "compose docker-compose.yml --images images.tar -o cluster.toml",
    "replay 0x2a --trace --html run.html",
    "replay 0x2a --cluster etcd.toml --trace",
    "replay failure.toml --until 362.120ms --into nodes",
    "replay run.rec --crash 57-12 --into crashed",
    "shrink 0x2a",
    "shrink failure.toml --budget 10000 -o smallest.toml",
    "keep 0x2a",
    "keep - < ci.log",
    "regress",
    "regress seeds --junit report.xml",
    "renew seeds/stale.toml",
    "mutants",
    "mutants --profile xfs --seeds 500",
    "check history.jsonl --model kv",
    "merge part-*.json --json all.json",
    "test --copy notes.txt -- sed -i s/a/b/ notes.txt",
    "test --observe ./dump.sh -- ./my-program",
    "test --check ./check.sh -- ./my-program",
    "test --setup ./init.sh --server ./checks.py --require-complete -- ./my-db",
    "record --out run.rec -- ./my-program",
    "explore run.rec --check ./check.sh --level 3",
    "explore append --level 4 --depth 1",
    "kill --at 12 -- ./my-program",
    "log dump data/raft",
    "log verify data/raft",
    "log repair data/raft",
    "log repair data/raft --yes",
    "log mark-restored data/raft",
    "list",
    "list rules",
    "litmus disk/tests/data/litmus.json",
    "litmus disk/tests/data/litmus.json --profile xfs",
    "completions bash > afterimage.bash",
    "completions zsh > _afterimage",
    "man target/man",
];

const TOP_LEVEL_EXAMPLES: [&str; 3] = [
    "test --check ./check.sh -- ./my-program",
    "cluster etcd.toml --time 10m",
    "run --seeds 1000",
];

/// The whole command line, with its help. `program` is how the user starts it.
pub fn command(program: &str) -> Command {
    let command = Cli::command().bin_name(program);
    let template = top_level_template(&command, program);
    command
        .help_template(template)
        .after_help(examples(program, TOP_LEVEL_EXAMPLES))
        .mut_subcommands(with_option_groups)
        .mut_subcommands(|command| with_after_help(command, program, ""))
}

/// clap orders the headings by their first option, and `mut_arg` moves an option to the end.
fn with_option_groups(mut command: Command) -> Command {
    let own = OPTION_GROUPS
        .into_iter()
        .find(|(name, _)| *name == command.get_name());
    for &(heading, names) in own.into_iter().flat_map(|(_, groups)| groups) {
        for (order, name) in names.split(' ').enumerate() {
            let option = command
                .get_arguments()
                .find(|it| it.get_long() == Some(name));
            let id = option.expect("an option of the command").get_id().clone();
            command = command.mut_arg(id, |it| it.help_heading(heading).display_order(order));
        }
    }
    command
}

/// clap has only one heading for commands. The options of `run` are left out, though they work.
fn top_level_template(command: &Command, program: &str) -> String {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let row = |name: &str, about: &str| format!("\n  {literal}{name:<13}{literal:#}  {about}");
    let mut text =
        format!("{{about}}\n\n{{usage-heading}} {literal}{program}{literal:#} [COMMAND]");
    for (heading, names) in GROUPS {
        text += &format!("\n\n{header}{heading}:{header:#}");
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about);
            text += &row(name, &about.expect("a documented command").to_string());
        }
    }
    text += &format!("\n\n{header}Options:{header:#}");
    text += &row("-h, --help", "Print help; after a command, its options");
    text += &row("-V, --version", "Print version");
    text + "{after-help}"
}

/// `parents` has the names of the commands above this one, each followed by a space.
fn with_after_help(command: Command, program: &str, parents: &str) -> Command {
    let path = format!("{parents}{} ", command.get_name());
    let own = EXAMPLES
        .into_iter()
        .filter(|example| format!("{example} ").starts_with(&path));
    let statuses = exit_statuses(path.trim_end());
    command
        .after_help(format!("{statuses}\n\n{}", examples(program, own)))
        .mut_subcommands(|command| with_after_help(command, program, &path))
}

/// Exit statuses, each with its meaning.
type StatusMeanings = &'static [(Status, &'static str)];

/// Commands, and what their statuses mean apart from [`SHARED_STATUSES`].
const OWN_STATUSES: [(&[&str], StatusMeanings); 17] = [
    (
        &["test", "explore"],
        &[
            (Status::Ok, "Nothing was found"),
            (Status::Broken, "A crash state or a fault fails the check"),
            (
                Status::Unproven,
                "A loss could not have been seen, or the search is incomplete despite --require-complete",
            ),
        ],
    ),
    (
        &["run", "cluster"],
        &[
            (Status::Ok, "No run failed"),
            (Status::Broken, "A run failed"),
            (
                Status::Unproven,
                "No run failed, but too little was tested; the output says why",
            ),
        ],
    ),
    (
        &["merge"],
        &[
            (Status::Ok, "No shard found a failure"),
            (Status::Broken, "A shard found a failure"),
            (
                Status::Unproven,
                "A shard is missing or unfinished, or the shards tested too little",
            ),
        ],
    ),
    (
        &["replay"],
        &[
            (
                Status::Ok,
                "The run passes, or the files of --into or --crash are written",
            ),
            (Status::Broken, "The run fails"),
            (
                Status::Unproven,
                "The run is blind, vacuous, nondeterministic, outside the fault model or stopped by --until",
            ),
        ],
    ),
    (
        &["shrink", "keep"],
        &[
            (Status::Ok, "The failing plan is saved"),
            (
                Status::Usage,
                "The run does not fail, or an argument, an input or an output is unusable",
            ),
        ],
    ),
    (
        &["regress"],
        &[
            (Status::Ok, "Each file has its expected result"),
            (
                Status::Broken,
                "A file has another result, or its run is blind",
            ),
        ],
    ),
    (
        &["renew"],
        &[
            (Status::Ok, "Each file now has its expected result"),
            (Status::Broken, "A file could not be renewed"),
        ],
    ),
    (
        &["mutants"],
        &[
            (Status::Ok, "Each seeded bug was caught"),
            (Status::Broken, "A seeded bug survived"),
        ],
    ),
    (
        &["record"],
        &[
            (Status::Ok, "The recording is saved"),
            (
                Status::Usage,
                "The program fails, or an argument, an input or an output is unusable",
            ),
            (Status::Unproven, "The program changed no file"),
        ],
    ),
    (
        &["kill"],
        &[
            (Status::Ok, "The program was killed"),
            (Status::Unproven, "The program ended before that operation"),
        ],
    ),
    (
        &["check"],
        &[
            (Status::Ok, "The history is valid"),
            (Status::Broken, "The history has a violation"),
            (Status::Unproven, "The history proves nothing"),
        ],
    ),
    (
        &["litmus"],
        &[
            (Status::Ok, "The profiles permit each observed outcome"),
            (
                Status::Broken,
                "A profile does not permit an observed outcome",
            ),
            (Status::Unproven, "The file has no observed outcome"),
        ],
    ),
    (
        &["log"],
        &[
            (Status::Ok, "The command succeeded"),
            (
                Status::Broken,
                "`verify` found a problem, or `repair` left one",
            ),
        ],
    ),
    (
        &["log dump"],
        &[(
            Status::Ok,
            "The directory is printed, even if it is damaged",
        )],
    ),
    (
        &["log verify"],
        &[
            (Status::Ok, "The directory has no problem"),
            (Status::Broken, "The directory has a problem"),
        ],
    ),
    (
        &["log repair"],
        &[
            (Status::Ok, "The files needed no repair, or are repaired"),
            (
                Status::Broken,
                "A problem remains, also if only --yes was missing",
            ),
        ],
    ),
    (
        &[
            "catalogue",
            "compose",
            "list",
            "completions",
            "man",
            "log mark-restored",
        ],
        &[(Status::Ok, "The command succeeded")],
    ),
];

/// The statuses of every command. A command's own text for a status replaces the text here.
const SHARED_STATUSES: [(Status, &str); 3] = [
    (
        Status::Usage,
        "An argument, an input or an output is unusable, or the command can't run here",
    ),
    (Status::Interrupted, "Interrupted by Ctrl-C"),
    (Status::Terminated, "Interrupted by SIGTERM"),
];

fn exit_statuses(path: &str) -> String {
    let own = OWN_STATUSES
        .into_iter()
        .filter(|(paths, _)| paths.contains(&path))
        .flat_map(|(_, meanings)| meanings.iter().copied());
    let mut meanings = BTreeMap::new();
    for (status, meaning) in SHARED_STATUSES.into_iter().chain(own) {
        meanings.insert(status.code(), meaning);
    }
    let header = *clap::builder::Styles::default().get_header();
    let mut text = format!("{header}Exit status:{header:#}");
    for (code, meaning) in meanings {
        text += &format!("\n  {code:<3}  {meaning}");
    }
    text
}

fn examples<'a>(program: &str, examples: impl IntoIterator<Item = &'a str>) -> String {
    let header = *clap::builder::Styles::default().get_header();
    let mut text = format!("{header}Examples:{header:#}");
    for example in examples {
        text += &format!("\n  {program} {example}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn help(path: &str) -> String {
        let line = format!("afterimage {path} --help");
        let stop = command("afterimage").try_get_matches_from(line.split_whitespace());
        stop.expect_err("the help").to_string()
    }

    /// The names of all visible commands below this one, such as `log dump`.
    fn paths(command: &Command, parents: &str) -> Vec<String> {
        let mut all = Vec::new();
        for command in command.get_subcommands().filter(|c| !c.is_hide_set()) {
            let path = format!("{parents}{}", command.get_name());
            all.extend(paths(command, &format!("{path} ")));
            all.push(path);
        }
        all
    }

    #[test]
    fn the_top_level_help_lists_each_command_once_and_no_option_of_run() {
        let help = help("");
        for path in paths(&Cli::command(), "") {
            let rows = help.matches(&format!("\n  {path}  ")).count();
            assert_eq!(rows, usize::from(!path.contains(' ')), "{path}: {help}");
        }
        assert!(!help.contains("--keep-going"), "{help}");
        assert!(help.lines().all(|line| line.len() <= 100), "{help}");
    }

    #[test]
    fn a_command_with_groups_has_each_option_in_one() {
        let command = command("afterimage");
        for (name, _) in OPTION_GROUPS {
            for option in command.find_subcommand(name).unwrap().get_arguments() {
                let is_grouped = option.get_help_heading().is_some();
                assert_eq!(
                    is_grouped,
                    !option.is_positional(),
                    "{name} {}",
                    option.get_id()
                );
            }
        }
    }

    #[test]
    fn each_out_has_the_same_short_form() {
        for command in Cli::command().get_subcommands() {
            for option in command.get_arguments() {
                let is_out = option.get_long() == Some("out");
                assert_eq!(option.get_short() == Some('o'), is_out, "{command}");
            }
        }
    }

    #[test]
    fn each_help_states_its_exit_statuses() {
        for path in paths(&Cli::command(), "") {
            let help = help(&path);
            assert!(help.contains("\nExit status:\n  0 "), "{help}");
            assert!(
                help.contains("\n  2 ") && help.contains("\n  143 "),
                "{help}"
            );
        }
    }

    #[test]
    fn each_help_ends_with_examples_that_parse() {
        for path in paths(&Cli::command(), "")
            .into_iter()
            .chain([String::new()])
        {
            let help = help(&path);
            let (_, examples) = help.rsplit_once("\nExamples:\n").expect(&help);
            assert!(examples.contains(&format!("afterimage {path}")), "{help}");
            for example in examples.lines() {
                let words = example.split_whitespace();
                let words = words.take_while(|word| !["<", ">"].contains(word));
                if let Err(error) = Cli::command().try_get_matches_from(words) {
                    panic!("{example}: {error}");
                }
            }
        }
    }
}
