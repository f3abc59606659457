//! The argument that names a seed or a seed file. A seed is the number from which the plan of a run
//! is generated.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::{Serialize, Serializer};
use xxhash_rust::xxh3::xxh3_64;

use crate::json;

/// A seed as the user gave it: a number, or any string (for example a commit hash).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seed {
    Number(u64),
    Text(String),
}

impl Seed {
    /// The number that everything is drawn from: XXH3-64 of a string's bytes.
    pub fn value(&self) -> u64 {
        match self {
            Seed::Number(seed) => *seed,
            Seed::Text(text) => xxh3_64(text.as_bytes()),
        }
    }
}

impl FromStr for Seed {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("a seed cannot be empty".to_owned());
        }
        // `from_str_radix` would accept a sign, but a signed number is not a seed.
        let digits = |text: &str, radix| {
            let only_digits = text.chars().all(|c| c.is_digit(radix));
            u64::from_str_radix(text, radix)
                .ok()
                .filter(|_| only_digits)
        };
        let number = match text.strip_prefix("0x") {
            Some(hex) => digits(hex, 16),
            None => digits(text, 10),
        };
        match number {
            Some(number) => Ok(Seed::Number(number)),
            None if text.starts_with("0x") => Err(
                "it begins like a number of up to 16 hexadecimal digits, but is not one".to_owned(),
            ),
            None => Ok(Seed::Text(text.to_owned())),
        }
    }
}

impl Serialize for Seed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Seed::Number(seed) => json::Number(*seed).serialize(serializer),
            Seed::Text(text) => serializer.serialize_str(text),
        }
    }
}

/// The prefix of an argument that contains a whole seed file: see [`SeedOrFile::Packed`].
pub const PACKED_PREFIX: &str = "plan:";

/// What `replay` is to run again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SeedOrFile {
    Seed(Seed),
    File(PathBuf),
    /// A seed file packed into base64, as `replay` prints it. [`PACKED_PREFIX`] is removed.
    Packed(String),
}

impl FromStr for SeedOrFile {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(packed) = text.strip_prefix(PACKED_PREFIX) {
            Ok(SeedOrFile::Packed(packed.to_owned()))
        } else if text.contains(['/', '.']) || names_a_file(text) {
            Ok(SeedOrFile::File(text.into()))
        } else {
            text.parse().map(SeedOrFile::Seed)
        }
    }
}

/// Whether a word that could be a seed is the name of a file. A directory counts too, unless it is
/// named like a number: hashing its name would run an unrelated seed, and pass.
fn names_a_file(word: &str) -> bool {
    let path = Path::new(word);
    let is_number = matches!(word.parse(), Ok(Seed::Number(_)));
    path.symlink_metadata().is_ok() && !(is_number && path.is_dir())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: SeedOrFile, json: &str) {
        let got: SeedOrFile = text.parse().expect("a seed or a file");
        assert_eq!(got, expected);
        if let SeedOrFile::Seed(seed) = got {
            assert_eq!(serde_json::to_string(&seed).expect("serializes"), json);
        }
    }

    #[test]
    fn numbers_strings_and_files_are_told_apart() {
        use Seed::{Number, Text};
        use SeedOrFile::{File, Seed as S};
        let text = |text: &str| S(Text(text.to_owned()));
        check("42", S(Number(42)), "42");
        check("0x2a", S(Number(42)), "42");
        // Above 2^53, JSON gets a string: a reader that uses doubles would round the number.
        check("9007199254740992", S(Number(1 << 53)), "9007199254740992");
        check(
            "9007199254740993",
            S(Number((1 << 53) + 1)),
            "\"9007199254740993\"",
        );
        check(
            "0xffffffffffffffff",
            S(Number(u64::MAX)),
            "\"18446744073709551615\"",
        );
        check(
            "18446744073709551616",
            text("18446744073709551616"),
            "\"18446744073709551616\"",
        );
        check("+5", text("+5"), "\"+5\"");
        check("3e1c9a2", text("3e1c9a2"), "\"3e1c9a2\"");
        check("seeds/a.toml", File("seeds/a.toml".into()), "");
        check("a.toml", File("a.toml".into()), "");
        for text in ["", "0x", "0xzz", "0x10000000000000000"] {
            assert!(text.parse::<SeedOrFile>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_hash_of_a_string_never_changes() {
        // Seeds in commit messages and bug reports are replayed years later.
        let seed: Seed = "3e1c9a2".parse().expect("a seed");
        assert_eq!(seed.value(), 0xf4dc_3142_2691_d283);
        // XXH3-64 of an empty text, as the reference implementation computes it.
        assert_eq!(Seed::Text(String::new()).value(), 0x2d06_8005_38d3_94c2);
    }
}
