//! What a program has printed, as far as a quotation needs it.

use std::collections::{BTreeSet, VecDeque};
use std::mem;

use super::log_excerpt::{
    Excerpt, LogLine, PAUSE_US, is_closing, is_complaint, is_fatal, is_frame,
};
use crate::model::GuestRole;

/// The logs of one quotation share about this many lines, but each has at least two.
const QUOTED_LINES: usize = 12;
/// Enough for most crash reports, and for the complaints of a minute.
const KEPT_LINES: usize = 2000;
const LANDMARKS_MAX: usize = 2000;
/// A landmark is one of so many lines that begin after a pause or with a fatal error.
const LANDMARK_LINES: u64 = 4;
/// The signature of a failure comes from so many last lines.
const SIGNATURE_LINES: usize = 100;
/// The complaints that have led to a closing line are among so many lines before it.
const CAUSE_LINES: usize = 12;

#[derive(Default)]
pub(super) struct LogTail {
    lines: VecDeque<LogLine>,
    /// The older lines at which a quotation may begin.
    landmarks: VecDeque<LogLine>,
    /// The lines before this number become landmarks.
    landmarks_until: u64,
    /// The time of the latest line that has left `lines`.
    dropped_us: Option<u64>,
    /// When the machine last ran, which is the time of each new line.
    pub now_us: u64,
    pub refused_calls: BTreeSet<String>,
}

fn share_of(logs: usize) -> usize {
    (QUOTED_LINES / logs).max(2)
}

impl LogTail {
    pub fn push(&mut self, text: String) {
        let number = self.lines.back().map_or(0, |last| last.number + 1);
        self.lines.push_back(LogLine {
            number,
            time_us: self.now_us,
            text,
        });
        if self.lines.len() > KEPT_LINES
            && let Some(oldest) = self.lines.pop_front()
        {
            self.keep_if_landmark(oldest);
        }
    }

    fn keep_if_landmark(&mut self, line: LogLine) {
        let earlier_us = self.dropped_us.replace(line.time_us);
        if earlier_us.is_none_or(|us| line.time_us >= us + PAUSE_US) || is_fatal(&line.text) {
            self.landmarks_until = line.number + LANDMARK_LINES;
        }
        if line.number < self.landmarks_until {
            if self.landmarks.len() == LANDMARKS_MAX {
                self.landmarks.pop_front();
            }
            self.landmarks.push_back(line);
        }
    }

    pub fn last(&self) -> Option<&str> {
        self.lines.back().map(|line| line.text.as_str())
    }

    /// The last line and those just before it. A fatal one among them outlasts any dump of stacks, as a landmark.
    pub fn last_burst(&self) -> impl Iterator<Item = &str> {
        let all = self.landmarks.iter().chain(&self.lines).rev();
        let last_us = self.lines.back().map_or(0, |line| line.time_us);
        let burst = all.take_while(move |line| line.time_us + PAUSE_US > last_us);
        burst.map(|line| line.text.as_str())
    }

    pub fn clear(&mut self) {
        *self = LogTail {
            now_us: self.now_us,
            refused_calls: mem::take(&mut self.refused_calls),
            ..LogTail::default()
        };
    }

    /// Users keep signatures with the final lines, so the reason can only follow them.
    pub fn last_words(&self) -> Vec<String> {
        let mut words = self.final_lines();
        words.extend(self.overlooked_reason(&words));
        words.extend(self.reasons_before_closing(&words));
        words
    }

    /// If the `words` say only that the program ends: the last line that says more, and the complaints
    /// just before that. The first of those is often the cause, and the others its consequences.
    fn reasons_before_closing(&self, words: &[String]) -> Vec<String> {
        let is_reason = |line: &String| is_complaint(line) && !is_closing(line);
        let closing = Vec::from_iter(words.iter().filter(|line| is_closing(line)));
        if closing.is_empty() || words.iter().any(is_reason) {
            return Vec::new();
        }
        // An orderly shutdown may follow the complaint.
        let closing = closing
            .iter()
            .find(|line| is_complaint(line))
            .unwrap_or(&closing[0]);
        let recent = self.lines.iter().rev().take(SIGNATURE_LINES);
        let mut earlier = recent
            .skip_while(|line| line.text.trim() != closing.trim())
            .filter(|line| {
                !line.text.is_empty() && !is_frame(&line.text) && !is_closing(&line.text)
            });
        let Some(last) = earlier.next() else {
            return Vec::new();
        };
        let burst = earlier
            .take(CAUSE_LINES)
            .take_while(|line| line.time_us + PAUSE_US > last.time_us);
        let complaints = burst.filter(|line| is_complaint(&line.text));
        let mut reasons = Vec::from_iter(
            [last]
                .into_iter()
                .chain(complaints)
                .map(|it| it.text.clone()),
        );
        reasons.retain(|line| !words.contains(line));
        reasons.dedup();
        reasons.reverse();
        reasons
    }

    /// The last complaint, if it is indented and comes after the final lines, or if those have none.
    fn overlooked_reason(&self, final_lines: &[String]) -> Option<String> {
        let has_complaint = final_lines.iter().any(|it| is_complaint(it));
        let recent = self.lines.iter().rev().take(SIGNATURE_LINES);
        let mut texts = recent.map(|line| &line.text);
        let last = texts
            .clone()
            .next()
            .filter(|it| it.starts_with(' ') && !has_complaint);
        let reason = texts.find(|it| is_complaint(it) || has_complaint && final_lines.contains(it));
        let reason = reason.or(last).filter(|it| !final_lines.contains(it))?;
        Some(reason.trim().to_owned())
    }

    /// The last line that reports a fatal error, and the last line of all, apart from indented ones.
    fn final_lines(&self) -> Vec<String> {
        let is_fatal = |line: &&String| {
            let line = line.to_lowercase();
            ["panic", "fatal", "exception"]
                .iter()
                .any(|it| line.contains(it))
        };
        let first = self.lines.len().saturating_sub(SIGNATURE_LINES);
        let lines = self.lines.range(first..).map(|line| &line.text);
        let lines = Vec::from_iter(lines.filter(|line| !line.is_empty() && !is_frame(line)));
        let mut chosen = BTreeSet::from_iter(lines.len().checked_sub(1));
        if let Some(at) = lines.iter().rposition(is_fatal) {
            chosen.insert(at);
            // A panic of Rust has its message on the next line.
            chosen.extend((lines[at].ends_with(':') && at + 1 < lines.len()).then_some(at + 1));
        }
        chosen.into_iter().map(|at| lines[at].clone()).collect()
    }

    pub fn texts(&self) -> impl Iterator<Item = String> {
        self.all().into_iter().map(|line| line.text.clone())
    }

    fn all(&self) -> Vec<&LogLine> {
        self.landmarks.iter().chain(&self.lines).collect()
    }

    /// When the line was printed that most likely says why the program has ended.
    pub fn reason_us(&self) -> Option<u64> {
        let lines = self.all();
        let reason = Excerpt::of_end(&lines, QUOTED_LINES, true).reason?;
        Some(lines[reason].time_us)
    }

    /// The last lines, after the reason that a crash report has pushed out of them.
    fn excerpt(&self, logs: usize) -> Vec<&str> {
        let lines = self.all();
        Excerpt::of_end(&lines, share_of(logs), logs == 1).texts(&lines)
    }

    /// The lines that a quotation of this log alone has.
    pub fn last_lines(&self) -> Vec<String> {
        self.excerpt(1).into_iter().map(str::to_owned).collect()
    }

    pub fn quote(&self, role: GuestRole, logs: usize) -> Vec<String> {
        self.with_name(role, &self.excerpt(logs))
    }

    /// The first lines from this time on, and the last lines.
    pub fn quote_since(&self, role: GuestRole, logs: usize, time_us: u64) -> Vec<String> {
        let lines = self.all();
        let from = lines.partition_point(|line| line.time_us < time_us);
        if from == lines.len() && from > 0 {
            let heading = format!("{role} has logged nothing since then, and before:");
            return [vec![heading], self.quote(role, logs)].concat();
        }
        let excerpt = Excerpt::since(&lines, from, share_of(logs));
        self.with_name(role, &excerpt.texts(&lines))
    }

    fn with_name(&self, role: GuestRole, lines: &[&str]) -> Vec<String> {
        let mut quoted = Vec::from_iter(lines.iter().map(|line| format!("{role} | {line}")));
        if quoted.is_empty() {
            quoted.push(format!("{role} has logged nothing"));
        }
        if !self.refused_calls.is_empty() {
            let names = Vec::from_iter(self.refused_calls.iter().map(String::as_str));
            quoted.push(format!("{role} was refused: {}", names.join("; ")));
        }
        quoted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::excerpt;

    #[test]
    fn the_last_words_have_the_cause_and_no_stack_frame() {
        for (log, expected) in [
            ("", ""),
            ("started|bad file|", "bad file"),
            (
                "panic: no log||zap.Panic(0xc0)|\tpanic.go:7|main.main()|\tmain.go:3",
                "panic: no log|main.main()",
            ),
            (
                "thread panicked at a.rs:1:2:|no log|more|note: backtrace",
                "thread panicked at a.rs:1:2:|no log|note: backtrace",
            ),
            (
                "OldException|IOException: no log|\tat Main|Exiting",
                "IOException: no log|Exiting",
            ),
            (
                "Starting|    [ERROR] bad ID|    [INFO] exits",
                "Starting|[ERROR] bad ID",
            ),
            ("Starting|    the ID is short", "Starting|the ID is short"),
            ("cannot open it|Shutdown", "Shutdown|cannot open it"),
            ("cannot dial|cannot open it", "cannot open it"),
            ("up|no magic|[ERROR] Aborting", "[ERROR] Aborting|no magic"),
            (
                "up|[ERROR] bad page|rolls back|[ERROR] no engine|[ERROR] [Server] Aborting|frees memory|db: Shutdown complete",
                "db: Shutdown complete|[ERROR] [Server] Aborting|[ERROR] bad page|[ERROR] no engine",
            ),
            (
                "Wrong signature|7:M 01 Jan # Fatal error loading the DB, check server logs. Exiting.",
                "7:M 01 Jan # Fatal error loading the DB, check server logs. Exiting.|Wrong signature",
            ),
            ("up|invalid checksum, exiting", "invalid checksum, exiting"),
            (
                "Error starting:|  invalid ID|  at Error.raise",
                "Error starting:|invalid ID",
            ),
        ] {
            let mut tail = LogTail::default();
            for line in log.split('|') {
                tail.push(excerpt(line, 100));
            }
            assert_eq!(tail.last_words().join("|"), expected);
        }
    }

    /// A line `pause` stands for a second, and `N*TEXT` for N lines that end with their number.
    fn log_of(script: &str) -> LogTail {
        let mut tail = LogTail::default();
        for line in script.split('|') {
            match line.split_once('*') {
                _ if line == "pause" => tail.now_us += 1_000_000,
                Some((count, text)) => {
                    for number in 0..count.parse::<u32>().unwrap() {
                        // Letters keep the lines from looking like a dump.
                        let letter = char::from(b'a' + (number % 26) as u8);
                        let text = text.replace('?', &letter.to_string());
                        tail.push(excerpt(&format!("{text}{number}"), 100));
                    }
                }
                None => tail.push(excerpt(line, 100)),
            }
        }
        tail
    }

    #[test]
    fn a_quotation_has_the_reason_however_long_the_crash_report_is() {
        for (script, reason) in [
            (
                "30*starts ?|Unrecoverable error: bad state|frame 0: server_panic|40*info ?",
                "Unrecoverable error: bad state",
            ),
            (
                "initial-corrupt-check=false|30*starts ?|panic: no log|9000*\tmain.go:",
                "panic: no log",
            ),
            ("30*starts ?|no magic|300*#1 in ?", "no magic"),
            ("30*starts ?|no magic|300*register ", "no magic"),
            ("30*serves ?|pause|no magic|9000*info ?", "no magic"),
            ("30*starts ?|cannot open it|30*info ?", "cannot open it"),
            (
                "30*serves ?|FATAL: no log|pause|30*stops ?",
                "FATAL: no log",
            ),
            (
                "a.RuntimeException|30*\tat ?|Caused by: a.IOException: no log|30*\tat ?",
                "Caused by: a.IOException: no log",
            ),
        ] {
            let tail = log_of(script);
            let quoted = tail.quote(GuestRole::Node(1), 1);
            assert!(quoted.contains(&format!("n1 | {reason}")), "{quoted:#?}");
            assert!(quoted.contains(&"n1 | ...".to_owned()), "{quoted:#?}");
            assert!(quoted.last().unwrap().ends_with(tail.last().unwrap()));
            assert!(quoted.len() <= 2 * QUOTED_LINES, "{quoted:#?}");
        }
        let short = log_of("a|fatal|pause|b").quote(GuestRole::Node(1), 1);
        assert_eq!(short, ["n1 | a", "n1 | fatal", "n1 | b"]);
    }

    #[test]
    fn a_quotation_since_a_time_begins_there() {
        let tail = log_of("30*serves ?|pause|lost the lease|9000*waits ");
        let since = |time_us| tail.quote_since(GuestRole::Node(1), 6, time_us).join(" ");
        assert_eq!(
            since(500_000),
            "n1 | lost the lease n1 | waits 0 n1 | ... n1 | waits 8998 n1 | waits 8999"
        );
        assert!(since(2_000_000).starts_with("n1 has logged nothing since then"));
    }
}
