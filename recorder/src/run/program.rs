//! Describes a program to be recorded, and makes the command that starts it. The *recorded
//! directory* is the one in which its file operations are recorded.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use super::Backend;
use super::interpreter::code_paths;
use super::wrapper::wrapped_program;
use crate::capture::Show;
use crate::capture::acks::AckTexts;
use crate::limits::Limits;
use crate::mount::codes::{PERL_SWITCH, PYTHON_SWITCH};
use crate::sandbox::SandboxOptions;
use crate::sys::variable;

/// What to run, and where.
#[derive(Clone)]
pub struct Program {
    pub(super) command: Vec<OsString>,
    pub(super) setup: Option<String>,
    pub(super) copies: Vec<PathBuf>,
    pub(super) has_copies: bool,
    pub(super) has_home: bool,
    pub(super) acks: AckTexts,
    pub(super) disks: Vec<PathBuf>,
    pub(super) limits: Option<Limits>,
    pub(super) from: Option<PathBuf>,
    pub(super) environment: Vec<(OsString, OsString)>,
    pub(crate) setup_environment: Vec<(OsString, OsString)>,
    pub(super) show: Option<Show>,
    pub(super) backend: Option<Backend>,
    pub(crate) sandbox: SandboxOptions,
}

impl Program {
    /// The program and its arguments. It runs in the recorded directory. If the arguments contain
    /// `{}`, it runs in the current directory instead, and `{}` is replaced by the recorded
    /// directory's path. `{{}}` stands for a literal `{}`.
    pub fn new(command: impl IntoIterator<Item = impl Into<OsString>>) -> Program {
        let command = command.into_iter().map(Into::into).collect();
        Program {
            command,
            setup: None,
            copies: Vec::new(),
            has_copies: false,
            has_home: false,
            acks: AckTexts::default(),
            disks: Vec::new(),
            limits: None,
            from: None,
            environment: Vec::new(),
            setup_environment: Vec::new(),
            show: None,
            backend: None,
            sandbox: SandboxOptions::default(),
        }
    }

    /// A shell command that prepares the directory. What it leaves there is durable.
    pub fn setup(mut self, command: impl Into<String>) -> Program {
        self.setup = Some(command.into());
        self
    }

    /// Copies a file or a directory into the recorded one, before the setup. The program then runs
    /// there even if its arguments contain `{}`.
    pub fn copy(mut self, path: impl Into<PathBuf>) -> Program {
        self.copies.push(path.into());
        self.among_copies()
    }

    /// Runs the program as with [`Program::copy`], on copies that the setup makes.
    pub fn among_copies(mut self) -> Program {
        self.has_copies = true;
        self
    }

    /// Makes the recorded directory the home of the program and its setup.
    pub fn home(mut self) -> Program {
        self.has_home = true;
        self
    }

    /// Records only the printed lines that contain this text, or another such text.
    pub fn ack(mut self, text: impl Into<String>) -> Program {
        self.acks.0.push(text.into());
        self
    }

    /// Makes a directory inside the recorded one a disk of its own.
    pub fn disk(mut self, dir: impl Into<PathBuf>) -> Program {
        self.disks.push(dir.into());
        self
    }

    /// Without limits, all that is written is kept in memory.
    pub fn limits(mut self, limits: Limits) -> Program {
        self.limits = Some(limits);
        self
    }

    /// The directory from which relative paths of the program and its setup start. The default is
    /// the current directory.
    pub fn relative_to(mut self, dir: impl Into<PathBuf>) -> Program {
        self.from = Some(dir.into());
        self
    }

    /// Sets a variable in the program's environment, in addition to those of this process.
    pub fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Program {
        self.environment.push((name.into(), value.into()));
        self
    }

    /// How the program is recorded. The default is `AFTERIMAGE_RECORDER`, or else [`Backend::Auto`].
    pub fn recorder(mut self, backend: Backend) -> Program {
        self.backend = Some(backend);
        self
    }

    /// Calls `show` with what the program prints. The program waits meanwhile.
    pub fn show(mut self, show: impl Fn(&[u8]) + Send + Sync + 'static) -> Program {
        self.show = Some(Arc::new(show));
        self
    }
}

/// Turns off output buffering in Python and Perl. A printed line is the program's promise that its
/// work so far is durable, so it must be recorded in order with the file operations.
pub fn print_at_once(command: &mut Command) {
    if variable(command, "PYTHONUNBUFFERED").is_none() {
        command.env("PYTHONUNBUFFERED", format!("{PYTHON_SWITCH}1"));
    }
    let mut options = variable(command, "PERL5OPT").unwrap_or_default();
    if !options.is_empty() {
        options.push(" ");
    }
    options.push(format!("{PERL_SWITCH}1"));
    command.env("PERL5OPT", options);
}

/// The name of a program: that of its script, if an interpreter runs it.
pub fn name_of(program: &[OsString]) -> String {
    let Some((name, arguments)) = program[wrapped_program(program)..].split_first() else {
        return String::new();
    };
    let code = code_paths(name, arguments, Path::new(""));
    let path = code.script.map_or(name, |index| &arguments[index]);
    let name = Path::new(path).file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// Stands for the recorded directory in the program's arguments.
const PLACEHOLDER: &[u8] = b"{}";
/// Stands for `PLACEHOLDER` itself.
const ESCAPED: &[u8] = b"{{}}";

/// The recorded directory, as a command finds it.
pub struct Workplace<'a> {
    pub dir: &'a Path,
    /// The files that are among the tested ones. They are not looked up where the user is.
    pub has: &'a dyn Fn(&Path) -> bool,
    /// A command then runs in `dir` even with `{}` in its arguments.
    pub has_copies: bool,
}

/// The command that runs a program on a directory: in it, or with its path in the arguments.
/// `from`: where relative paths start. `None` if `program` is empty.
pub fn command(program: &[OsString], from: &Path, place: &Workplace<'_>) -> Option<Command> {
    let (name, arguments) = program.split_first()?;
    let is_tested = |word: &OsStr| {
        let names = Path::new(word).components();
        let path = PathBuf::from_iter(names.filter(|name| *name != Component::CurDir));
        path.is_relative() && (place.has)(&path)
    };
    // A script may work on the files beside it. A binary must stay outside to give its lines.
    let found = find(name, from);
    let is_copied = place.has_copies && found == from.join(name) && is_tested(name);
    let mut command = Command::new(if is_copied && is_script(&found) {
        place.dir.join(name)
    } else {
        found
    });
    let has_placeholder = arguments.iter().any(|word| fill(word, place.dir).1);
    let runs_in = if has_placeholder && !place.has_copies {
        from
    } else {
        place.dir
    };
    let wrapped = wrapped_program(program);
    let (own_arguments, arguments) = arguments.split_at(wrapped);
    for (index, word) in (1..).zip(own_arguments) {
        // A copy, or a program that the setup has made, is found in the recorded directory.
        let is_path = index == wrapped && word.as_bytes().contains(&b'/');
        if is_path && !is_tested(word) && from.join(word).is_file() {
            command.arg(from.join(word));
        } else {
            command.arg(fill(word, place.dir).0);
        }
    }
    let code = code_paths(&program[wrapped], arguments, from);
    for (index, argument) in arguments.iter().enumerate() {
        // What looks like a script may be data, as in `perl -i -pe'...' notes.txt`.
        let is_code = code.script == Some(index) || code.loaded.contains(&index);
        let may_stay = place.has_copies || code.script == Some(index);
        if is_code && !(may_stay && is_tested(argument)) {
            command.arg(from.join(argument));
        } else {
            command.arg(fill(argument, place.dir).0);
        }
    }
    // With the inherited `$PWD`, a program that uses it would write to the user's own directory.
    command.current_dir(runs_in).env("PWD", runs_in);
    Some(command)
}

/// Replaces each `{}` by the path of the directory. Also returns whether there was one.
fn fill(argument: &OsStr, dir: &Path) -> (OsString, bool) {
    let mut rest = argument.as_bytes();
    let (mut filled, mut has_placeholder) = (Vec::new(), false);
    while !rest.is_empty() {
        let (len, bytes) = if rest.starts_with(ESCAPED) {
            (ESCAPED.len(), PLACEHOLDER)
        } else if rest.starts_with(PLACEHOLDER) {
            has_placeholder = true;
            (PLACEHOLDER.len(), dir.as_os_str().as_bytes())
        } else {
            (1, &rest[..1])
        };
        filled.extend_from_slice(bytes);
        rest = &rest[len..];
    }
    (OsString::from_vec(filled), has_placeholder)
}

#[allow(clippy::disallowed_methods)] // A real program.
fn is_script(path: &Path) -> bool {
    let mut start = [0; 2];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut start));
    read.is_ok() && start == *b"#!"
}

/// Looks a program up as a shell in `from` would, so that it can be started in another directory.
fn find(name: &OsStr, from: &Path) -> PathBuf {
    if name.as_bytes().contains(&b'/') {
        return from.join(name);
    }
    which::which_in(name, std::env::var_os("PATH"), from).unwrap_or_else(|_| name.into())
}

/// A shell command, to run in another directory. A relative path at its beginning starts at `from`.
pub fn shell(command: &str, from: &Path) -> Command {
    let mut shell = Command::new("sh");
    let word = command.split_whitespace().next().unwrap_or_default();
    let program = from.join(word);
    if word.contains('/') && program.is_file() && !Path::new(word).is_absolute() {
        let rest = &command.trim_start()[word.len()..];
        // With "$0", any character in the path is taken as it is.
        shell.arg("-c").arg(format!("\"$0\"{rest}")).arg(program);
    } else {
        shell.arg("-c").arg(command);
    }
    shell
}
