//! Picks the error message out of a failed check's output.
//!
//! A check that reports a failure itself does so in its last line. One that dies of an uncaught
//! error usually ends with a stack trace instead, and the message is further up.

use anstream::adapter::strip_str;

/// A message of several lines, such as that of a failed assertion, is cut after this many, up
/// to its last line.
const MESSAGE_LINES_MAX: usize = 4;

/// What a failed check said.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rejection {
    /// The line that has the error.
    pub message: String,
    /// The last line of the output, which `--known` may name instead.
    pub last_line: String,
    /// The check was killed at its time limit.
    pub is_timeout: bool,
}

impl Rejection {
    pub fn new(message: &str) -> Self {
        let message = strip_str(message).to_string();
        Rejection {
            last_line: message.clone(),
            message,
            is_timeout: false,
        }
    }

    pub fn timeout(message: &str) -> Self {
        Rejection {
            is_timeout: true,
            ..Rejection::new(message)
        }
    }

    /// `None` if the check printed nothing.
    pub fn from_output(output: &str) -> Option<Self> {
        let output = strip_str(output).to_string();
        let lines = output.split(['\n', '\r']).map(str::trim_end);
        let lines: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
        let last_line = lines.last()?.trim();
        Some(Rejection {
            message: error_in(&without_ignored(&lines)).unwrap_or_else(|| last_line.to_owned()),
            last_line: last_line.to_owned(),
            is_timeout: false,
        })
    }

    pub fn map(self, change: impl Fn(&str) -> String) -> Self {
        Rejection {
            message: change(&self.message),
            last_line: change(&self.last_line),
            ..self
        }
    }

    /// Whether it is `EADDRINUSE`, in the words of libc, Node or the JVM.
    pub fn is_address_in_use(&self) -> bool {
        let texts = ["ddress already in use", "ddress in use", "EADDRINUSE"];
        texts.iter().any(|text| self.mentions(text))
    }

    pub fn mentions(&self, text: &str) -> bool {
        self.message.contains(text) || self.last_line.contains(text)
    }
}

/// An uncaught error, as a language's runtime prints it.
struct Trace {
    message: String,
    /// The index of the first line after it.
    end: usize,
}

/// Leaves out the errors that Python reports and ignores, as in a destructor that runs at its exit.
fn without_ignored<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    let (mut kept, mut lines) = (Vec::new(), lines.iter().copied());
    while let Some(line) = lines.next() {
        if line.starts_with("Exception ignored ") || line.starts_with("Error in atexit.") {
            // Its traceback ends with the line that has the error.
            lines.find(|line| !is_indented(line) && !line.starts_with("Traceback "));
        } else {
            kept.push(line);
        }
    }
    kept
}

fn error_in(lines: &[&str]) -> Option<String> {
    let traces = [go_panic, rust_panic, python_traceback, exception];
    let traces = traces.iter().filter_map(|find| find(lines));
    let trace = traces.max_by_key(|trace| trace.end);
    let rest = &lines[trace.as_ref().map_or(0, |trace| trace.end)..];
    // Rust's `anyhow` prints its backtrace below the error.
    let rest = rest.iter().take_while(|line| **line != "Stack backtrace:");
    let rest = rest.filter(|line| !is_trailer(line) && !is_of_native_stack(line));
    match (trace, rest.last().map(|line| line.trim())) {
        (Some(trace), None) => Some(trace.message),
        // This is the rest of the message, or a wrapper's own verdict. Either is worth reading.
        (Some(trace), Some(last)) => Some(format!("{} ... {last}", trace.message)),
        (None, last) => last.map(str::to_owned),
    }
}

fn go_panic(lines: &[&str]) -> Option<Trace> {
    let is_panic = |line: &&str| line.starts_with("panic: ") || line.starts_with("fatal error: ");
    let start = lines.iter().position(is_panic)?;
    let is_goroutine = |line: &&str| line.starts_with("goroutine ") && line.ends_with(':');
    lines[start..].iter().any(is_goroutine).then_some(())?;
    // Each frame ends with a line that has a tab and the source file.
    let end = lines.iter().rposition(|line| line.starts_with('\t'));
    Some(Trace {
        message: lines[start].to_owned(),
        end: end.unwrap_or(start).max(start) + 1,
    })
}

fn rust_panic(lines: &[&str]) -> Option<Trace> {
    let is_panic = |line: &&str| line.starts_with("thread '") && line.contains(" panicked at ");
    let is_after_message = |line: &&str| {
        is_panic(line) || line.starts_with("note: ") || line.starts_with("stack backtrace:")
    };
    let message_end = |start: usize| {
        let rest = lines[start + 1..].iter().position(is_after_message);
        rest.map_or(lines.len(), |len| start + 1 + len)
    };
    // Later panics, such as that of a thread that joins this one, follow from the first.
    let first = lines.iter().position(is_panic)?;
    let message = match &lines[first + 1..message_end(first)] {
        [] => lines[first].to_owned(),
        message => joined(message),
    };
    let end = message_end(lines.iter().rposition(is_panic)?);
    let is_backtrace = |line: &&&str| is_after_message(line) || is_indented(line);
    Some(Trace {
        message,
        end: end + lines[end..].iter().take_while(is_backtrace).count(),
    })
}

fn python_traceback(lines: &[&str]) -> Option<Trace> {
    let is_start = |line: &&str| *line == "Traceback (most recent call last):";
    let frames = lines.iter().rposition(is_start)? + 1;
    let error = frames + lines[frames..].iter().position(|line| !is_indented(line))?;
    Some(Trace {
        message: lines[error].to_owned(),
        end: error + 1,
    })
}

/// Node, the JVM, .NET and Ruby print the error, and below it a line for each frame.
fn exception(lines: &[&str]) -> Option<Trace> {
    let is_frame = |line: &&str| {
        let text = line.trim_start();
        is_indented(line) && (text.starts_with("at ") || text.starts_with("from "))
    };
    // Rust's backtraces have such lines too, each below a numbered one.
    let is_rust = |line: &&str| line.eq_ignore_ascii_case("stack backtrace:");
    let lines = &lines[..lines.iter().position(is_rust).unwrap_or(lines.len())];
    let last_frame = lines.iter().rposition(is_frame)?;
    // After the frames, Node prints the error's properties.
    let properties = lines[last_frame..].iter();
    let end = last_frame + properties.take_while(|line| is_indented(line)).count();
    let is_inside = |line: &&str| {
        is_indented(line) || line.starts_with("Caused by: ") || line.starts_with("Emitted 'error'")
    };
    let above = lines[..last_frame].iter().rposition(|l| !is_inside(l))?;
    let is_below = |line: &&str| is_frame(line) || line.starts_with("Emitted 'error'");
    let frames = above + lines[above..].iter().position(is_below)?;
    // The message may have several lines. Its first one names the type.
    let mut candidates = (0..=above).rev().take_while(|at| !is_frame(&lines[*at]));
    let start = candidates.find(|at| names_an_exception(lines[*at]));
    let mut message = joined(&lines[start.unwrap_or(above)..frames]);
    let mut causes = lines[frames..end].iter().rev();
    if let Some(cause) = causes.find_map(|line| line.strip_prefix("Caused by: "))
        && !message.contains(cause)
    {
        message = format!("{message}, caused by {cause}");
    }
    if let Some(thread) = message.strip_prefix("Exception in thread \"")
        && let Some((_, error)) = thread.split_once("\" ")
    {
        message = error.to_owned();
    }
    Some(Trace { message, end })
}

fn names_an_exception(line: &str) -> bool {
    let name = line.split([' ', ':']).next().unwrap_or_default();
    let is_of_ruby = line.contains(".rb:") && line.contains(":in ");
    name.ends_with("Error") || name.ends_with("Exception") || is_of_ruby
}

/// Whether it is a frame or the title of a native stack trace, as glibc, gdb, glog, Boost and the
/// sanitizers print it. Native libraries put these into the messages of their errors.
fn is_of_native_stack(line: &str) -> bool {
    const TITLES: [&str; 3] = ["stack trace", "backtrace", "check failure stack trace"];
    let is_address = |word: &str| {
        let digits = word.trim_matches(['[', ']']).strip_prefix("0x");
        digits.is_some_and(|digits| u64::from_str_radix(digits, 16).is_ok())
    };
    let is_frame_number = |word: &str| {
        let digits = word.strip_prefix('#').or(word.strip_suffix('#'));
        digits.is_some_and(|digits| digits.parse::<u32>().is_ok())
    };
    let title = line.trim_matches([' ', '*', ':']).to_ascii_lowercase();
    let is_glibc = line.rfind('[').is_some_and(|at| {
        line[..at].trim_end().ends_with(')') && line.contains("+0x") && is_address(&line[at..])
    });
    let is_numbered = match Vec::from_iter(line.split_whitespace())[..] {
        ["@", address, ..] => is_address(address),
        [number, address, ..] => is_frame_number(number) && is_address(address),
        _ => false,
    };
    is_glibc || is_numbered || TITLES.contains(&&*title)
}

/// Whether runtimes, shells or build tools print this line after any error.
fn is_trailer(line: &str) -> bool {
    const STARTS: [&str; 9] = [
        "Node.js v",
        "(Use `node --trace-",
        "note: run with `RUST_BACKTRACE",
        "make: *** ",
        "npm error",
        "npm ERR!",
        "+ ", // `set -x`
        "++ ",
        "Try '", // ... --help' for more information.
    ];
    let is_go_run = line.strip_prefix("exit status ");
    STARTS.iter().any(|start| line.starts_with(start))
        || is_go_run.is_some_and(|status| status.parse::<u8>().is_ok())
        || ["Aborted", "Aborted (core dumped)"].contains(&line)
        || !line.chars().any(char::is_alphanumeric)
}

fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

/// The first lines of a message and its last line, as one.
fn joined(lines: &[&str]) -> String {
    let lines = lines.iter().filter(|line| !is_of_native_stack(line));
    let mut lines = lines.map(|line| line.trim());
    let first = Vec::from_iter(lines.by_ref().take(MESSAGE_LINES_MAX)).join(" ");
    match lines.next_back() {
        Some(last) => format!("{first} ... {last}"),
        None => first,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each case is the expected message after `=== `, and then the output.
    #[test]
    fn the_line_with_the_error_is_quoted() {
        let cases = include_str!("../../tests/data/check-output.txt").split("=== ");
        let cases: Vec<_> = cases.filter_map(|case| case.split_once('\n')).collect();
        assert!(cases.len() > 20);
        for (expected, output) in cases {
            let failure = Rejection::from_output(output).expect("there is output");
            assert_eq!(failure.message, expected, "{output}");
        }
    }

    #[test]
    fn a_long_error_keeps_its_message() {
        let python = "Traceback (most recent call last):\n  File \"a.py\", line 1\nOSError: no end";
        let frames = [
            "/usr/lib/libstore.so(step+0x1f) [0x7f000001]",
            "./check(+0x11a9)[0x55d0c8a011a9]",
            "    #3 0x4f5a21 in main check.c:9",
            "    @     0x7f3b2c  google::LogMessage::Fail()",
            " 2# 0x00007F3B in libstore.so",
        ];
        let message = |start: &str, line: &str, end: &str| {
            let output = format!("{start}\n{}{end}", format!("{line}\n").repeat(100));
            Rejection::from_output(&output)
                .expect("there is output")
                .message
        };
        for frame in frames {
            let start = format!("{python}\n\nStack Trace:");
            assert_eq!(message(&start, frame, ""), "OSError: no end");
            assert_eq!(message("no end\nBacktrace:", frame, ""), "no end");
        }
        assert_eq!(message(python, "row", "z"), "OSError: no end ... z");
        assert_eq!(
            message("Error: no end", "row", "z\n    at main (a.js:1:1)"),
            "Error: no end row row row ... z"
        );
        let ruby = "a.rb:2:in 'verify': no end (RuntimeError)";
        let end = format!("{ruby}\n\tfrom a.rb:4:in '<main>'");
        assert_eq!(message("Error: handled", "row", &end), ruby);
    }

    #[test]
    fn escape_sequences_are_removed() {
        let output =
            "\x1b[1;31mrow\x1b(B\x1b[m \x1b]8;;file:///a\x1b\\5\x1b]8;;\x07 is gone\n\x1b[0m\n";
        let failure = Rejection::from_output(output).expect("there is output");
        assert_eq!(failure.message, "row 5 is gone");
        assert_eq!(Rejection::from_output("\x1b[0m\n \n\x1b"), None);
    }

    #[test]
    fn a_known_failure_may_be_named_by_its_last_line() {
        let output = "java.io.EOFException\n\tat Log.read(Log.java:9)\n";
        let failure = Rejection::from_output(output).expect("there is output");
        assert!(failure.mentions("EOFException") && failure.mentions("Log.read"));
    }
}
