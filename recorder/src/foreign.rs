//! Decides whether the user's own command may run on the files of a stranger's recording.
//!
//! Programs run code that they find among their files: Python imports from its directory, git obeys
//! `.git/config`, and a link leads to any real file. So only a recording of plain data needs no trust.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::path::{Component, Path};

use crate::recording::{FileId, Node, Op, Recording};
use crate::run::is_interpreter;
use crate::tmpdir;

/// The extensions of the files that an interpreter, a loader or a build tool runs. The last ones are
/// pickles, which run code when Python loads them.
const CODE_EXTENSIONS: &str = "awk bash cjs class cmake cts dll egg el erl beam ex exs go gradle \
    groovy jar java jl js kts lua mjs mk mts node php pl pm pth py pyc pyz r rb rs sed sh so tcl ts \
    vim wasm zsh ckpt dill joblib pck pickle pkl pt";

/// The names under which tools look for code, or for settings that name a command. `HEAD` makes a
/// directory a git repository.
const CODE_NAMES: &str = "cargo.toml deno.json gemfile gnumakefile go.mod head justfile makefile \
    node_modules package.json pom.xml postgresql.auto.conf postgresql.conf pyproject.toml \
    pytest.ini pyvenv.cfg rakefile rust-toolchain rust-toolchain.toml setup.cfg tox.ini uv.toml";

/// The first two bytes of a pickle: the opcode `PROTO`, and the protocol.
const PICKLE_HEADER: [RangeInclusive<u8>; 2] = [0x80..=0x80, 2..=5];

const EXECUTABLE: u32 = 0o111;

/// Why a recording is more than plain data. Each has the path in the recording.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Hazard {
    #[error("its file {0:?} is executable")]
    Executable(String),
    #[error("programs may take its file {0:?} for code or settings")]
    Code(String),
    #[error("its file {0:?} may be a pickle, which runs code when Python loads it")]
    Pickle(String),
    #[error("its symbolic link {0:?} may lead to your own files")]
    Link(String),
    #[error("the command would run its file {0:?}")]
    Script(String),
}

/// The first reason why one of these shell commands might run a part of the recording, or reach a
/// real file through it.
pub fn hazard<'a>(
    recording: &Recording,
    commands: impl IntoIterator<Item = &'a str>,
) -> Option<Hazard> {
    let files = Files::of(recording);
    let mut links = files.links.iter();
    if let Some((path, _)) = links.find(|(path, target)| files.may_lead_out(path, target)) {
        return Some(Hazard::Link((*path).to_owned()));
    }
    if let Some(path) = files.executables.first() {
        return Some(Hazard::Executable((*path).to_owned()));
    }
    let mut visible = files.paths.iter().filter(|path| !tmpdir::contains(path));
    if let Some(path) = visible.find(|path| path.split('/').any(is_name_of_code)) {
        return Some(Hazard::Code((*path).to_owned()));
    }
    if let Some(path) = pickle(recording) {
        return Some(Hazard::Pickle(path.to_owned()));
    }
    let mut scripts = commands.into_iter().flat_map(scripts);
    let is_named = |path: &str, script: &str| last_name(path) == last_name(script);
    let run = scripts.find_map(|script| files.paths.iter().find(|path| is_named(path, script)));
    run.map(|path| Hazard::Script((*path).to_owned()))
}

/// A file that begins like a pickle in some crash state. The two bytes may come from different writes.
fn pickle(recording: &Recording) -> Option<&str> {
    let mut paths = BTreeMap::new();
    let mut writes: Vec<(FileId, u64, &Range<usize>)> = Vec::new();
    for existing in &recording.before {
        if let Node::File { file, extents, .. } = &existing.node {
            paths.insert(*file, &*existing.path);
            writes.extend(extents.iter().map(|(offset, data)| (*file, *offset, data)));
        }
    }
    for event in &recording.events {
        match &event.op {
            Op::Create { path, file, .. } | Op::Link { file, path } => {
                paths.insert(*file, path);
            }
            Op::Write {
                file, offset, data, ..
            } => writes.push((*file, *offset, data)),
            _ => (),
        }
    }
    let [first, second] = [0, 1].map(|position: usize| {
        let matching = writes.iter().filter(|(_, offset, data)| {
            let index = position.checked_sub(usize::try_from(*offset).unwrap_or(usize::MAX));
            let at = index.and_then(|index| Range::clone(data).nth(index));
            // A byte that can't be read may be any.
            at.is_some_and(|at| match recording.bytes(&(at..at + 1)) {
                Ok(byte) => PICKLE_HEADER[position].contains(&byte[0]),
                Err(_) => true,
            })
        });
        BTreeSet::from_iter(matching.map(|(file, ..)| *file))
    });
    let mut both = first.intersection(&second);
    both.find_map(|file| paths.get(file).copied())
}

/// All that any crash state of a recording may have.
#[derive(Default)]
struct Files<'a> {
    paths: BTreeSet<&'a str>,
    /// Each with its target.
    links: Vec<(&'a str, &'a str)>,
    executables: Vec<&'a str>,
    /// The paths from and to which something is renamed.
    moved: BTreeSet<&'a Path>,
}

impl<'a> Files<'a> {
    fn of(recording: &'a Recording) -> Self {
        let mut files = Files::default();
        // The paths that have only ever been directories, whose modes make nothing executable.
        let mut dirs = BTreeSet::from(["", "."].map(Path::new));
        let mut modes = Vec::new();
        for existing in &recording.before {
            let path = &*existing.path;
            match &existing.node {
                Node::Dir => drop(dirs.insert(Path::new(path))),
                Node::File { .. } => modes.push((path, existing.mode)),
                Node::Symlink { target } => files.links.push((path, target)),
                Node::Fifo | Node::Socket => (),
            }
            files.paths.insert(path);
        }
        for event in &recording.events {
            let path = match &event.op {
                Op::CreateDir { path, .. } => {
                    dirs.extend((!files.paths.contains(&**path)).then_some(Path::new(path)));
                    files.paths.insert(path);
                    continue;
                }
                Op::Mode { path, mode } => {
                    modes.extend((!dirs.contains(Path::new(path))).then_some((&**path, *mode)));
                    continue;
                }
                Op::CreateUnnamed { mode, .. } => {
                    modes.push(("(unnamed)", *mode));
                    continue;
                }
                Op::Create { path, mode, .. } => {
                    modes.push((path, *mode));
                    path
                }
                Op::Symlink { path, target } => {
                    files.links.push((path, target));
                    path
                }
                Op::Exchange { a, b } => {
                    files.moved.extend([a, b].map(Path::new));
                    files.paths.insert(a);
                    remove_below(&mut dirs, a);
                    b
                }
                Op::Fifo { path, .. } | Op::Socket { path, .. } | Op::Link { path, .. } => path,
                Op::Rename { from, to } => {
                    files.moved.extend([from, to].map(Path::new));
                    files.paths.insert(from);
                    to
                }
                _ => continue,
            };
            remove_below(&mut dirs, path);
            files.paths.insert(path);
        }
        let executables = modes.into_iter().filter(|(_, mode)| mode & EXECUTABLE != 0);
        files.executables = executables.map(|(path, _)| path).collect();
        files
    }

    fn may_lead_out(&self, link: &str, target: &str) -> bool {
        let parts = Path::new(target).components();
        let mut parts = parts.filter(|part| *part != Component::CurDir).peekable();
        let ups = std::iter::from_fn(|| parts.next_if_eq(&Component::ParentDir)).count();
        // A link that is moved may be nearer to the top in some crash state.
        let is_moved = || {
            Path::new(link)
                .ancestors()
                .any(|path| self.moved.contains(path))
        };
        let names = Path::new(link).components();
        let depth = names
            .filter(|name| matches!(name, Component::Normal(_)))
            .count();
        // After a name, which may be a link too, nothing says where `..` leads.
        parts.any(|part| !matches!(part, Component::Normal(_)))
            || ups > 0 && (ups >= depth || is_moved())
    }
}

fn remove_below<'a>(paths: &mut BTreeSet<&'a Path>, top: &'a str) {
    let top = Path::new(top);
    while let Some(&path) = paths
        .range(top..)
        .next()
        .filter(|path| path.starts_with(top))
    {
        paths.remove(path);
    }
}

/// Startup files are hidden, and a wildcard turns a name with a dash into an option.
fn is_name_of_code(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let mut extensions = name.split('.').skip(1);
    name.starts_with(['.', '-'])
        || CODE_NAMES.split(' ').any(|code| code == name)
        || extensions.any(|extension| CODE_EXTENSIONS.split(' ').any(|code| code == extension))
}

/// The words of a shell command that follow an interpreter and its options.
fn scripts(command: &str) -> Vec<&str> {
    let mut scripts = Vec::new();
    for simple in command.split(['|', ';', '&', '(', '`', '\n', '{']) {
        let words = simple.split([' ', '\t', '"', '\'', '<', ')']);
        let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
        for (index, word) in words.iter().enumerate() {
            let mut rest = words[index + 1..].iter().copied();
            let starts_command = index == 0 || ["then", "else", "do"].contains(&words[index - 1]);
            scripts.extend(match last_name(word) {
                "." | "source" if starts_command => rest.next(),
                "awk" | "gawk" | "sed" | "make" => rest.skip_while(|word| *word != "-f").nth(1),
                _ if is_interpreter(word.as_ref()) => rest.find(|word| !word.starts_with('-')),
                _ => None,
            });
        }
    }
    scripts
}

fn last_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_of_each_interpreter_in_a_command_is_found() {
        for (command, expected) in [
            ("cat note; jq . note | sed -n p", &[][..]),
            ("cat note | /bin/sh -e filter", &["filter"]),
            ("env A=1 python3.12 -u \"$1/show\" note", &["$1/show"]),
            ("[ -f note ] && . ./note", &["./note"]),
            ("if true; then source a; fi; echo $(bash < b)", &["a", "b"]),
            ("awk -v a=1 -f show note", &["show"]),
        ] {
            assert_eq!(scripts(command), expected, "{command}");
        }
    }

    #[test]
    fn data_is_told_from_code_by_its_name() {
        for name in ["db", "db-wal", "000003.log", "MANIFEST-01", "a.json.tmp"] {
            assert!(!is_name_of_code(name), "{name}");
        }
        for name in [
            ".sqliterc",
            "json.py",
            "libc.so.6",
            "Makefile",
            "HEAD",
            "-e",
        ] {
            assert!(is_name_of_code(name), "{name}");
        }
    }
}
