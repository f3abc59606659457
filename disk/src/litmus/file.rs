//! Parses a litmus file: tests that were run on real filesystems, and what power cuts left there.
//! `litmus::compare` then checks that the simulated disk can leave the same.
//!
//! The file is JSON. A test has `setup` operations, which are all durable before it begins, and
//! `steps`, each with a label. `observed[fs][label]` lists what was found after a power cut when
//! that step was the last one done. The label `start` stands for the time before the first step.
//!
//! One observation is a *content*: a map from each file in the test's directory to its bytes,
//! run-length encoded. `A6000 B2192 .10` is 6000 bytes `A`, 2192 bytes `B` and 10 zeros. An empty
//! string is an empty file. Names may include directories (`d/f`). A content shows neither empty
//! directories nor whether two names are one file. Unknown JSON fields are ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use serde::Deserialize;

use super::LitmusError;

/// The maximum length of a file in a test, in bytes.
pub(super) const LEN_MAX: u64 = 1 << 24;

pub(super) const START: &str = "start";

#[derive(Debug, Clone, Deserialize)]
pub struct Suite {
    pub tests: Vec<LitmusTest>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct LitmusTest {
    pub name: String,
    #[serde(default)]
    pub setup: Vec<LitmusOp>,
    pub steps: Vec<LitmusStep>,
    /// The contents that were found, by filesystem and label. See the top of this file.
    pub observed: BTreeMap<String, BTreeMap<String, Vec<BTreeMap<String, String>>>>,
}

impl LitmusTest {
    pub(super) fn error(&self, what: String) -> LitmusError {
        let test = self.name.clone();
        LitmusError::Test { test, what }
    }
}

#[derive(Debug, Clone, Deserialize)]
pub struct LitmusStep {
    pub label: String,
    pub ops: Vec<LitmusOp>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum LitmusOp {
    Create {
        file: String,
    },
    /// Writes at the end of the file.
    Append {
        file: String,
        byte: char,
        len: u64,
    },
    Write {
        file: String,
        offset: u64,
        byte: char,
        len: u64,
    },
    SetLen {
        file: String,
        len: u64,
    },
    /// Reserves space. The file becomes longer if the space reaches past its end.
    Allocate {
        file: String,
        #[serde(default)]
        offset: u64,
        len: u64,
    },
    /// Makes a hole; the length stays.
    PunchHole {
        file: String,
        offset: u64,
        len: u64,
    },
    /// Writes zeros. The file becomes longer if they reach past its end.
    ZeroRange {
        file: String,
        offset: u64,
        len: u64,
    },
    /// Removes whole blocks. The bytes after them move towards the start of the file.
    Collapse {
        file: String,
        offset: u64,
        len: u64,
    },
    /// Moves the bytes from `offset` on towards the end of the file.
    Insert {
        file: String,
        offset: u64,
        len: u64,
    },
    Fsync {
        file: String,
    },
    Fdatasync {
        file: String,
    },
    /// Syncs the test's own directory, unless another one is named.
    FsyncDir {
        #[serde(default)]
        dir: String,
    },
    /// Syncs the whole filesystem.
    Sync,
    /// Renames a file or a directory.
    Rename {
        from: String,
        to: String,
    },
    /// Exchanges two names.
    Exchange {
        a: String,
        b: String,
    },
    /// Another name for a file.
    Link {
        from: String,
        to: String,
    },
    CreateDir {
        dir: String,
    },
    RemoveDir {
        dir: String,
    },
    Unlink {
        file: String,
    },
}

impl FromStr for Suite {
    type Err = LitmusError;

    fn from_str(text: &str) -> Result<Self, LitmusError> {
        let suite: Suite = serde_json::from_str(text)?;
        for test in &suite.tests {
            let mut labels = BTreeSet::from([START]);
            for step in &test.steps {
                if !labels.insert(&step.label) {
                    return Err(test.error(format!("two steps {:?}", step.label)));
                }
            }
        }
        Ok(suite)
    }
}

/// The bytes of each file in a content.
pub(super) fn files(
    content: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, Vec<u8>>, String> {
    let files = content.iter().map(|(name, runs)| {
        let bytes = bytes_of(runs).ok_or_else(|| format!("not a content: {name:?} {runs:?}"))?;
        Ok((name.clone(), bytes))
    });
    files.collect()
}

/// The bytes that runs such as `A3 .2` stand for.
pub(crate) fn bytes_of(runs: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for run in runs.split_whitespace() {
        let letter = run.chars().next()?;
        let len: u64 = run[letter.len_utf8()..].parse().ok()?;
        if len > LEN_MAX - bytes.len() as u64 {
            return None;
        }
        bytes.resize(bytes.len() + len as usize, byte_of(letter)?);
    }
    Some(bytes)
}

/// The byte that a letter stands for; `.` is zero.
pub(super) fn byte_of(letter: char) -> Option<u8> {
    match letter {
        '.' => Some(0),
        letter => u8::try_from(letter).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_written_as_runs_of_bytes() {
        fn check(runs: &str, expected: Option<&[u8]>) {
            assert_eq!(bytes_of(runs).as_deref(), expected, "{runs:?}");
        }
        check("", Some(b""));
        check("A3 .2 B1", Some(b"AAA\0\0B"));
        check("A1 A18446744073709551615", None);
        for wrong in ["A", "3", "A-1", "A3B", "€3", "A99999999999"] {
            check(wrong, None);
        }
    }

    #[test]
    fn a_wrong_file_is_refused() {
        fn check(text: &str, says: &str) {
            let error = text.parse::<Suite>().map(|_| ()).unwrap_err().to_string();
            assert!(error.contains(says), "{error}");
        }
        check("", "not a litmus file");
        check(r#"{"tests": 1}"#, "not a litmus file");
        let step = r#"{"label": "a", "ops": []}"#;
        let tests = format!(r#"[{{"name": "t", "steps": [{step}, {step}], "observed": {{}}}}]"#);
        check(&format!(r#"{{"tests": {tests}}}"#), "t: two steps \"a\"");
        let step = r#"{"label": "a", "ops": [{"op": "explode"}]}"#;
        let tests = format!(r#"[{{"name": "t", "steps": [{step}], "observed": {{}}}}]"#);
        check(&format!(r#"{{"tests": {tests}}}"#), "explode");
    }
}
