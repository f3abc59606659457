//! Finds the code among the arguments of an interpreter. The program runs in the recorded
//! directory, but its script is where the user is. A file that it only works on must not be taken
//! for the script: the program would change the user's own copy.

use std::ffi::{OsStr, OsString};
use std::path::Path;

/// A program that takes a script as its first argument after the options.
struct Interpreter {
    names: &'static [&'static str],
    /// The options that take the next argument as their value.
    with_value: &'static [&'static str],
    /// The same, where the value is a file or a directory with code.
    with_path: &'static [&'static str],
    /// Whether such an option may be the last of several letters, as in `-eo pipefail`.
    joins_letters: bool,
}

#[rustfmt::skip] // A table.
const INTERPRETERS: [Interpreter; 9] = [
    Interpreter { names: &["bash", "dash", "sh", "zsh"], joins_letters: true,
        with_value: &["-o", "+o", "-O", "+O"], with_path: &["--rcfile", "--init-file"] },
    Interpreter { names: &["python", "pypy"], joins_letters: true,
        with_value: &["-X", "-W", "--check-hash-based-pycs"], with_path: &[] },
    Interpreter { names: &["node"], joins_letters: false,
        with_value: &["-C", "--conditions", "--title", "--disable-warning", "--unhandled-rejections"],
        with_path: &["-r", "--require", "--import", "--loader", "--experimental-loader", "--env-file"] },
    Interpreter { names: &["java"], joins_letters: false,
        with_value: &["--add-modules", "--add-opens", "--add-exports", "--source"],
        with_path: &["-cp", "-classpath", "--class-path", "-p", "--module-path"] },
    Interpreter { names: &["perl"], joins_letters: false, with_value: &[], with_path: &["-I"] },
    Interpreter { names: &["ruby"], joins_letters: false,
        with_value: &["-E", "--encoding", "--enable", "--disable"], with_path: &["-I", "-r"] },
    Interpreter { names: &["php"], joins_letters: false, with_value: &["-d"], with_path: &["-c"] },
    Interpreter { names: &["lua"], joins_letters: false, with_value: &["-l", "-e"], with_path: &[] },
    Interpreter { names: &["Rscript", "tclsh"], joins_letters: false,
        with_value: &["-encoding"], with_path: &[] },
];

/// The indexes of the arguments that name existing code.
#[derive(Debug, Default, PartialEq)]
pub struct CodePaths {
    pub script: Option<usize>,
    /// The values of options such as `-I`.
    pub loaded: Vec<usize>,
}

fn interpreter(program: &OsStr) -> Option<&'static Interpreter> {
    let name = Path::new(program).file_name()?.to_string_lossy();
    let name = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    INTERPRETERS.iter().find(|it| it.names.contains(&name))
}

/// `from`: where relative paths start.
pub fn code_paths(program: &OsStr, arguments: &[OsString], from: &Path) -> CodePaths {
    let mut found = CodePaths::default();
    let Some(interpreter) = interpreter(program) else {
        return found;
    };
    let mut arguments = arguments.iter().enumerate();
    while let Some((index, argument)) = arguments.next() {
        let word = argument.to_string_lossy();
        if interpreter.with_path.contains(&&*word) {
            // `.` exists everywhere, and stays the program's own directory.
            let exists = |path: &OsString| path != "." && from.join(path).exists();
            let value = arguments.next().filter(|(_, path)| exists(path));
            found.loaded.extend(value.map(|(index, _)| index));
        } else if interpreter.takes_value(&word) {
            arguments.next();
        } else if !word.starts_with(['-', '+']) {
            found.script = from.join(argument).is_file().then_some(index);
            break;
        }
    }
    found
}

impl Interpreter {
    fn takes_value(&self, option: &str) -> bool {
        if self.with_value.contains(&option) {
            return true;
        }
        let Some((sign @ ("-" | "+"), letters)) = option.split_at_checked(1) else {
            return false;
        };
        // The first letter that takes a value takes the rest of the word, if there is any.
        let takes_value = |letter| self.with_value.contains(&&*format!("{sign}{letter}"));
        let first = letters.find(takes_value);
        self.joins_letters
            && !letters.starts_with('-')
            && first.is_some_and(|at| at + 1 == letters.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_found_among_the_arguments_of_its_interpreter() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path();
        for file in ["kv", "perf", "hook.js"] {
            #[allow(clippy::disallowed_methods)] // A real script.
            std::fs::write(from.join(file), "").unwrap();
        }
        std::fs::create_dir(from.join("lib")).unwrap();
        let check = |words: &str, script: Option<usize>, loaded: &[usize]| {
            let words: Vec<OsString> = words.split(' ').map(Into::into).collect();
            let loaded = loaded.to_vec();
            let found = code_paths(&words[0], &words[1..], from);
            assert_eq!(found, CodePaths { script, loaded }, "{words:?}");
        };
        check("python3 kv put a", Some(0), &[]);
        check("/usr/bin/python3.12 -u kv", Some(1), &[]);
        check("python -X perf kv", Some(2), &[]);
        check("python -uW error -Xperf kv perf", Some(3), &[]);
        check("python -Werror::X kv", Some(1), &[]);
        check("bash -euo pipefail +O extglob +x kv", Some(5), &[]);
        check("node -r ./hook.js --require dotenv kv", Some(4), &[1]);
        check("perl -MDBI -I lib -I . kv", Some(5), &[2]);
        check("php -d memory_limit=1G kv", Some(2), &[]);
        check("java -cp lib Main kv", None, &[1]);
        check("python3 -m tool kv", None, &[]);
        check("python3 -u missing.py kv", None, &[]);
        check("sqlite3 kv", None, &[]);
    }
}
