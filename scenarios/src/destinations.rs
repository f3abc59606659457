//! Refuses a command line whose outputs would overwrite each other, or one of its inputs.
#![allow(clippy::disallowed_methods)] // The command line's own files are real.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use afterimage_disk::recording;
use afterimage_sim::user_files::plans;

use crate::cli::{
    ClusterArgs, Command, CrashCheckArgs, JsonOption, KeepArgs, LogCommand, LogRepairArgs,
    SearchArgs, SeedOrFile,
};
use crate::cluster;
use crate::error::Error;
use crate::files::resolved;
use crate::out::is_descriptor;
use crate::program::named_paths;

/// An HTML report names its maker after its fonts.
const HEAD_BYTES: u64 = 1 << 20;

#[derive(Default)]
struct Files<'a> {
    outputs: Vec<(&'static str, &'a Path)>,
    inputs: Vec<PathBuf>,
    /// Files and directory trees that the command may read. An earlier report among them is no input.
    surroundings: Vec<PathBuf>,
    /// How the command's JSON report begins, without white space.
    report_start: Option<&'static str>,
}

pub fn check(command: &Command) -> Result<(), Error> {
    let mut files = Files::default();
    files.add(command);
    refuse_overlaps(&files)
}

/// `named` are the files that the commands of the cluster file name.
pub fn check_cluster(args: &ClusterArgs, named: Vec<PathBuf>) -> Result<(), Error> {
    let mut files = Files::default();
    files.report(&args.json, named.into_iter().chain([args.file.clone()]));
    files.output("--junit", &args.junit.path);
    refuse_overlaps(&files)
}

fn refuse_overlaps(files: &Files) -> Result<(), Error> {
    for (number, &(option, given)) in files.outputs.iter().enumerate() {
        let path = given.to_owned();
        let mut earlier = files.outputs[..number].iter();
        if let Some(&(one, _)) = earlier.find(|(_, other)| is_same_place(given, other)) {
            return Err(Error::SamePlace {
                one,
                other: option,
                path,
            });
        }
        if given != Path::new("-") && !is_descriptor(given) && files.is_input(given) {
            return Err(Error::OverwritesInput { option, path });
        }
    }
    Ok(())
}

impl<'a> Files<'a> {
    fn add(&mut self, command: &'a Command) {
        match command {
            Command::Test(args) => {
                self.search(&args.search, &args.checks);
                self.program(&args.program, &args.setup, &args.copy.paths);
            }
            Command::Record(args) => {
                self.outputs.push(("--out", &args.out));
                self.program(&args.program, &args.setup, &args.copy.paths);
            }
            Command::Explore(args) => {
                self.search(&args.search, &args.checks);
                let recordings = args.scenarios.iter().filter(|it| it.contains(['/', '.']));
                self.inputs.extend(recordings.map(PathBuf::from));
            }
            Command::Run(args) => {
                self.report(
                    &args.json,
                    args.corpus.iter().flat_map(|dir| plans_in(dir, 1)),
                );
                self.output("--junit", &args.junit.path);
            }
            // That command calls `check_cluster` once it has read its file.
            Command::Cluster(_) => {}
            Command::Replay(args) => {
                let files = file_of(&args.seed_or_file)
                    .into_iter()
                    .chain(args.cluster.file.clone());
                self.report(&args.json, files.flat_map(|it| cluster::inputs(&it)));
                self.output("--history", &args.history);
                self.output("--html", &args.html);
                self.output("--events", &args.events);
                self.output("--perfetto", &args.perfetto);
            }
            Command::Shrink(args) => {
                let files = file_of(&args.seed_or_file)
                    .into_iter()
                    .chain(args.cluster.file.clone());
                self.report(&args.json, files.flat_map(|it| cluster::inputs(&it)));
                // Like `sort -o`, it may be asked to work in place.
                let in_place = args.out.as_ref().zip(file_of(&args.seed_or_file));
                if !in_place.is_some_and(|(out, input)| is_same_file(&resolved(out), &input)) {
                    self.output("--out", &args.out);
                }
            }
            Command::Keep(args) => self.keep(args),
            Command::Renew(args) => {
                let plans = args.files.iter().flat_map(|path| plans_in(path, 0));
                self.report(&args.json, plans);
            }
            Command::Merge(args) => {
                self.report(&args.json, args.files.clone());
                self.output("--junit", &args.junit.path);
            }
            Command::Regress(args) => {
                self.report(&args.json, plans_in(&args.dir, 0));
                self.output("--junit", &args.junit.path);
            }
            Command::Mutants(args) => {
                self.report(&args.json, []);
                self.output("--junit", &args.junit.path);
            }
            Command::Check(args) if args.file == Path::new("-") => {
                self.report(&args.json, ["/dev/stdin".into()]);
            }
            Command::Check(args) => self.report(&args.json, [args.file.clone()]),
            Command::Litmus(args) => self.report(&args.json, [args.file.clone()]),
            Command::Log(LogCommand::MarkRestored(_)) => {}
            Command::Log(
                LogCommand::Dump(log)
                | LogCommand::Verify(log)
                | LogCommand::Repair(LogRepairArgs { log, .. }),
            ) => {
                self.report(&log.json, []);
                self.report_start = Some(r#"{"dir":"#);
                self.surroundings.push(log.dir.clone());
            }
            Command::Kill(_)
            | Command::Catalogue(_)
            | Command::Compose(_)
            | Command::List(_)
            | Command::Completions(_)
            | Command::Man(_)
            | Command::Again(_) => {}
        }
    }

    fn output(&mut self, option: &'static str, path: &'a Option<PathBuf>) {
        self.outputs
            .extend(path.as_deref().map(|path| (option, path)));
    }

    fn report(&mut self, json: &'a JsonOption, inputs: impl IntoIterator<Item = PathBuf>) {
        self.output("--json", &json.path);
        self.inputs.extend(inputs);
    }

    fn keep(&mut self, args: &'a KeepArgs) {
        self.report(&args.json, plans_in(&args.dir, 0));
        if args.seed_or_file == "-" {
            self.inputs.push("/dev/stdin".into());
        } else if let Ok(source) = args.seed_or_file.parse() {
            for file in file_of(&source).iter().chain(&args.cluster.file) {
                self.inputs.extend(cluster::inputs(file));
            }
        }
    }

    fn search(&mut self, search: &'a SearchArgs, checks: &CrashCheckArgs) {
        self.report(&search.json, search.resume.clone());
        self.output("--html", &search.html);
        self.output("--junit", &search.junit.path);
        self.report_start = Some(r#"{"recording":"0x"#);
        for command in [&checks.check, &checks.server, &checks.compare.observe] {
            self.program(&[], command, &[]);
        }
    }

    fn program(&mut self, words: &[OsString], command: &Option<String>, copies: &[PathBuf]) {
        let texts = Vec::from_iter(
            words
                .iter()
                .cloned()
                .chain(command.iter().map(OsString::from)),
        );
        self.surroundings
            .extend(named_paths(&texts, |name| std::env::var(name).ok()));
        self.inputs.push("/dev/stdin".into());
        self.surroundings.extend_from_slice(copies);
    }

    fn is_input(&self, output: &Path) -> bool {
        let output = resolved(output);
        let has_it = |around: &PathBuf| output.ancestors().any(|it| is_same_file(it, around));
        output.is_file()
            && (self.inputs.iter().any(|input| is_same_file(input, &output))
                || self.surroundings.iter().any(has_it)
                    && !is_disposable(&output, self.report_start))
    }
}

fn file_of(source: &SeedOrFile) -> Option<PathBuf> {
    match source {
        SeedOrFile::File(path) => Some(path.clone()),
        SeedOrFile::Seed(_) | SeedOrFile::Packed(_) => None,
    }
}

/// The command itself reports a directory that can't be read.
fn plans_in(dir: &Path, depth: u32) -> Vec<PathBuf> {
    let mut listing = plans::list(dir).unwrap_or_default();
    for inner in listing
        .skipped
        .iter()
        .filter(|it| depth > 0 && it.path.is_dir())
    {
        listing.plans.extend(plans_in(&inner.path, depth - 1));
    }
    listing.plans
}

pub fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// Two names of one terminal or pipe do no harm.
fn is_same_place(one: &Path, other: &Path) -> bool {
    one == other || (one.is_file() || !one.exists()) && resolved(one) == resolved(other)
}

/// Whether the file is empty, or begins like an output of `test`, `record` or `log`.
fn is_disposable(path: &Path, report_start: Option<&str>) -> bool {
    let Some(head) = head_of(path) else {
        return false;
    };
    head.is_empty()
        || head.starts_with(recording::FORMAT.as_bytes())
        || report_start.is_some_and(|start| squeezed(&head).starts_with(start))
        || has_report_markup(path)
}

/// Whether the file is one of our JUnit or HTML reports.
pub fn has_report_markup(path: &Path) -> bool {
    let head = squeezed(&head_of(path).unwrap_or_default());
    head.starts_with("<?xml") && head.contains(crate::junit::ROOT)
        || head.starts_with("<!doctypehtml") && head.contains("</svg>afterimage</span>")
}

fn head_of(path: &Path) -> Option<Vec<u8>> {
    let mut head = Vec::new();
    let read = File::open(path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
    read.ok().map(|_| head)
}

/// In lower case, and without white space.
fn squeezed(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text).to_lowercase();
    text.replace(|letter: char| letter.is_ascii_whitespace(), "")
}
