//! Finds the program behind `env`, `timeout` and other commands that only start another one.

use std::ffi::OsString;
use std::path::Path;

struct Wrapper {
    name: &'static str,
    /// The options that take the next argument as their value.
    with_value: &'static [&'static str],
    /// How many arguments of its own follow the options.
    operands: usize,
}

#[rustfmt::skip] // A table.
const WRAPPERS: [Wrapper; 9] = [
    Wrapper { name: "env", operands: 0, with_value: &["-u", "--unset", "-C", "--chdir", "-a", "--argv0"] },
    Wrapper { name: "ionice", operands: 0, with_value: &["-c", "--class", "-n", "--classdata"] },
    Wrapper { name: "nice", operands: 0, with_value: &["-n", "--adjustment"] },
    Wrapper { name: "nohup", operands: 0, with_value: &[] },
    Wrapper { name: "setsid", operands: 0, with_value: &[] },
    Wrapper { name: "stdbuf", operands: 0, with_value: &["-i", "-o", "-e"] },
    Wrapper { name: "taskset", operands: 1, with_value: &[] },
    Wrapper { name: "time", operands: 0, with_value: &["-f", "--format", "-o", "--output"] },
    Wrapper { name: "timeout", operands: 1, with_value: &["-k", "--kill-after", "-s", "--signal"] },
];

/// The index of the word that names the program itself. It is 0 without a wrapper.
pub fn wrapped_program(command: &[OsString]) -> usize {
    let mut program = 0;
    while let Some(next) = next_program(&command[program..]) {
        program += next;
    }
    program
}

fn next_program(command: &[OsString]) -> Option<usize> {
    let name = Path::new(command.first()?).file_name()?;
    let wrapper = WRAPPERS.iter().find(|wrapper| name == wrapper.name)?;
    let mut index = 1;
    loop {
        let word = command.get(index)?.to_string_lossy();
        if wrapper.with_value.contains(&&*word) {
            index += 2;
        } else if word.starts_with('-') || wrapper.name == "env" && word.contains('=') {
            index += 1;
        } else {
            return Some(index + wrapper.operands).filter(|index| *index < command.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_follows_the_options_and_operands_of_each_wrapper() {
        for (command, program) in [
            ("sh save.sh", 0),
            ("/usr/bin/env -u A B=1 sh save.sh", 4),
            ("timeout -s KILL 5 nice -n 3 env -- ./save a=b", 9),
            ("taskset -c 0 stdbuf -oL ./save", 5),
            ("env A=1", 0),
            ("timeout 5", 0),
        ] {
            let words = Vec::from_iter(command.split(' ').map(OsString::from));
            assert_eq!(wrapped_program(&words), program, "{command}");
        }
        assert_eq!(wrapped_program(&[]), 0);
    }
}
