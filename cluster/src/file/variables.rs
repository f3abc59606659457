//! The `variables` of a cluster file, whose values each command reads anew.
//!
//! Any value may be a secret, and the file's text goes into seed files. So the file has only references
//! such as `{$NAME}`, and the values are masked in what the programs print.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use percent_encoding::percent_decode_str;

use super::interpolation::{Definitions, Variables, read_text, reference};

/// A shorter value, such as `1` or `true`, would match unrelated text.
const MASKED_CHARS_MIN: usize = 6;
/// The limit for a variable whose name has one of [`SECRET_WORDS`], since passwords such as `root` are common.
const SECRET_CHARS_MIN: usize = 3;
const SECRET_WORDS: [&str; 7] = ["AUTH", "CRED", "KEY", "PASS", "PW", "SECRET", "TOKEN"];
/// A shorter piece of a value at the edge of a packet would match too much else.
const PIECE_LEN_MIN: usize = 4;

/// Where the values come from.
#[derive(Debug, Clone, Default)]
pub struct VariableSources {
    /// Each is `NAME`, or `FILE:NAME` for a variable of that file.
    pub names: Vec<String>,
    /// Has the values of the plain names that the environment lacks. It need not exist.
    pub env_file: Option<String>,
    /// The addresses that are replaced in the values.
    pub addresses: BTreeMap<String, String>,
}

/// The value of each reference.
#[derive(Clone, Default)]
pub struct VariableValues {
    by_reference: Vec<(String, String)>,
    /// Each line of a value with its reference, the longest first.
    masks: Vec<(String, String)>,
    /// A value comes from the user's environment, directly or through a file, so no file's mode guards it.
    pub uses_environment: bool,
}

impl fmt::Debug for VariableValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VariableValues").finish_non_exhaustive()
    }
}

impl VariableSources {
    pub(super) fn files(&self) -> impl Iterator<Item = &str> {
        let named = self.names.iter().filter_map(|name| name.rsplit_once(':'));
        named.map(|(file, _)| file).chain(self.env_file.as_deref())
    }

    /// `dir` is the directory of the cluster file, and `env` has the user's variables.
    pub fn read(
        &self,
        dir: &Path,
        env: BTreeMap<String, String>,
    ) -> Result<VariableValues, String> {
        let mut values = self.read_with(dir, env)?;
        let of_files = self.read_with(dir, BTreeMap::new());
        values.uses_environment =
            !of_files.is_ok_and(|of_files| of_files.by_reference == values.by_reference);
        Ok(values)
    }

    fn read_with(
        &self,
        dir: &Path,
        env: BTreeMap<String, String>,
    ) -> Result<VariableValues, String> {
        let mut variables = Variables::new(env);
        let read_file = |variables: &mut Variables, file: &str| {
            if !dir.join(file).exists() {
                return Ok(Definitions::new());
            }
            let read = variables.read_file(&read_text(&dir.join(file))?);
            read.map_err(|why| format!("{file}: {why}"))
        };
        if let Some(file) = &self.env_file {
            variables.defaults = read_file(&mut variables, file)?;
        }
        let (mut files, mut missing) = (BTreeMap::new(), Vec::new());
        let mut values = VariableValues::default();
        for declared in &self.names {
            let (value, place) = if let Some((file, name)) = declared.rsplit_once(':') {
                if !files.contains_key(file) {
                    files.insert(file, read_file(&mut variables, file)?);
                }
                let value = files[file].get(name).map(|found| found.value.clone());
                (value, format!("{name} in {file}"))
            } else {
                let or_file = self.env_file.as_ref().map(|file| format!(" or in {file}"));
                let place = format!(
                    "{declared} in your environment{}",
                    or_file.unwrap_or_default()
                );
                (variables.get(declared), place)
            };
            match value {
                Some(value) => values.add(declared, replace_addresses(&value, &self.addresses)),
                None => missing.push(place),
            }
        }
        if !missing.is_empty() {
            return Err(format!(
                "it has only the names of its `variables`, and some have no value here; set {}",
                missing.join(", ")
            ));
        }
        Ok(values)
    }
}

impl VariableValues {
    fn add(&mut self, name: &str, value: String) {
        self.add_masks(name, &value, &reference(name));
        self.by_reference.push((reference(name), value));
    }

    /// Masks the text of a file that a machine finds at `target`.
    pub(super) fn add_file(&mut self, target: &str, text: &str) {
        self.add_masks(target, text, &format!("{{{target}}}"));
    }

    /// The same for only the secrets among the file's variables.
    pub(super) fn add_env_file(&mut self, target: &str, text: &str) {
        let shown = format!("{{{target}}}");
        // The program may read a file that Compose would refuse.
        let definitions = Variables::new(BTreeMap::new())
            .read_file(text)
            .unwrap_or_default();
        let expanded = (definitions.iter()).map(|(name, found)| (&**name, &*found.value));
        // Other readers take a value as it stands, such as one with a `$`.
        let pairs = text.lines().filter_map(|line| line.split_once(['=', ':']));
        let pairs = pairs.filter(|(name, _)| !name.trim_start().starts_with('#'));
        let as_written =
            pairs.map(|(name, value)| (name, value.trim().trim_matches(['"', '\'', ','])));
        for (name, value) in expanded.chain(as_written) {
            if is_secret(name) && !["true", "false"].contains(&value) {
                self.add_masks(name, value, &shown);
            }
        }
        self.hide(secret_parts(text), &shown);
    }

    fn add_masks(&mut self, name: &str, value: &str, shown: &str) {
        let chars_min = if is_secret(name) && value.lines().count() == 1 {
            SECRET_CHARS_MIN
        } else {
            MASKED_CHARS_MIN
        };
        let lines = value.lines().map(str::trim);
        let lines = lines.filter(|line| line.chars().count() >= chars_min);
        self.hide(lines.map(str::to_owned).chain(secret_parts(value)), shown);
    }

    fn hide(&mut self, texts: impl IntoIterator<Item = String>, shown: &str) {
        for text in texts {
            if text.chars().count() >= SECRET_CHARS_MIN {
                let spellings = json_spellings(&text).into_iter();
                self.masks
                    .extend(spellings.map(|spelling| (spelling, shown.to_owned())));
            }
        }
        self.masks.sort_by_key(|(line, _)| Reverse(line.len()));
    }

    pub(super) fn fill(&self, text: &str) -> String {
        replace_all(text, &self.by_reference)
    }

    /// Puts the references in place of the values, in a text that a report may show.
    pub fn mask(&self, text: &str) -> String {
        let masked = replace_all(text, &self.masks);
        // An excerpt may end within a value.
        let Some(excerpt) = masked.strip_suffix("...") else {
            return masked;
        };
        let cut = self.masks.iter().find_map(|(value, reference)| {
            let ends = value.char_indices().skip(MASKED_CHARS_MIN);
            let mut beginnings = Vec::from_iter(ends.map(|(end, _)| &value[..end]));
            beginnings.reverse();
            let rest = beginnings
                .into_iter()
                .find_map(|beginning| excerpt.strip_suffix(beginning))?;
            Some(format!("{rest}{reference}..."))
        });
        cut.unwrap_or(masked)
    }

    /// The same for about the first `len` bytes of a packet, which may begin or end within a value. `None`
    /// if there is nothing to mask.
    pub fn mask_packet(&self, packet: &[u8], len: usize) -> Option<Vec<u8>> {
        self.masks.first()?;
        let (mut masked, mut rest) = (Vec::new(), packet);
        while masked.len() < len
            && let [next, ..] = rest
        {
            let found = self.masks.iter().find_map(|(value, reference)| {
                let starts = if masked.is_empty() { value.len() } else { 1 };
                let ends = (0..starts).map(|start| &value.as_bytes()[start..]);
                let mut pieces = ends.map(|end| &end[..end.len().min(rest.len())]);
                let len_min = PIECE_LEN_MIN.min(value.len());
                let piece =
                    pieces.find(|piece| piece.len() >= len_min && rest.starts_with(piece))?;
                Some((piece.len(), reference.as_bytes()))
            });
            let (taken, shown) = found.unwrap_or((1, std::slice::from_ref(next)));
            masked.extend_from_slice(shown);
            rest = &rest[taken..];
        }
        Some(masked)
    }
}

fn is_secret(name: &str) -> bool {
    let in_capitals = name.to_uppercase();
    SECRET_WORDS.iter().any(|word| in_capitals.contains(word))
}

/// What a program takes out of a value, and then sends or prints alone: the password of a URL, and what
/// follows `NAME=` or `--NAME` if that name suggests a secret. Each is also decoded as in a URL.
fn secret_parts(value: &str) -> Vec<String> {
    let mut parts = Vec::new();
    for url in value.split("://").skip(1) {
        let authority = url.split(['/', ' ', '\n']).next().unwrap_or_default();
        let (credentials, _) = authority.rsplit_once('@').unwrap_or_default();
        parts.extend(credentials.split_once(':').map(|(_, password)| password));
    }
    let ends_word = |letter: char| letter.is_whitespace() || ";&?,".contains(letter);
    for (at, sign) in value.match_indices(['=', ' ']) {
        let (name, rest) = (value[..at].rsplit(ends_word).next(), &value[at + 1..]);
        let is_option =
            |name: &str| name.starts_with("--") && !name.contains('=') && !rest.starts_with("--");
        if name.is_some_and(|name| is_secret(name) && (sign == "=" || is_option(name))) {
            parts.extend(match rest.strip_prefix(['"', '\'']) {
                Some(quoted) => quoted.split(&rest[..1]).next(),
                None => rest.split(ends_word).next(),
            });
        }
    }
    parts.retain(|part| !["true", "false"].contains(part));
    let decoded = parts
        .iter()
        .map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned());
    decoded
        .chain(parts.iter().map(|part| (*part).to_owned()))
        .collect()
}

/// The text itself, and as it is quoted in JSON: by us, by Go, which escapes HTML, and by Python, which
/// escapes all but ASCII.
fn json_spellings(text: &str) -> BTreeSet<String> {
    let quoted = serde_json::Value::from(text).to_string();
    let escaping = |is_escaped: fn(char) -> bool| {
        let spell = |letter: char| {
            if !is_escaped(letter) {
                return letter.to_string();
            }
            let units = letter.encode_utf16(&mut [0; 2]).to_vec();
            String::from_iter(units.iter().map(|unit| format!("\\u{unit:04x}")))
        };
        String::from_iter(quoted[1..quoted.len() - 1].chars().map(spell))
    };
    let rules: [fn(char) -> bool; 3] = [
        |_| false,
        |letter| "&<>".contains(letter),
        |letter| !letter.is_ascii(),
    ];
    rules
        .map(escaping)
        .into_iter()
        .chain([text.to_owned()])
        .collect()
}

/// The first pair that matches at a place counts. What has been put in is not searched again.
fn replace_all(mut text: &str, pairs: &[(String, String)]) -> String {
    if !pairs.iter().any(|(old, _)| text.contains(old)) {
        return text.to_owned();
    }
    let mut done = String::new();
    while let Some(next) = text.chars().next() {
        let kept = &text[..next.len_utf8()];
        let pair = pairs.iter().find(|(old, _)| text.starts_with(old));
        let (old, new) = pair.map_or((kept, kept), |(old, new)| (old.as_str(), new.as_str()));
        done += new;
        text = &text[old.len()..];
    }
    done
}

/// Replaces whole addresses, so that `10.5.0.3` does not match in `10.5.0.30`.
pub fn replace_addresses(text: &str, new: &BTreeMap<String, String>) -> String {
    let is_border = |c: char| !c.is_ascii_digit() && c != '.';
    let replaced = text.split_inclusive(is_border).map(|part| {
        let word = part.trim_end_matches(is_border);
        let rest = &part[word.len()..];
        format!("{}{rest}", new.get(word).map_or(word, String::as_str))
    });
    replaced.collect()
}

/// Compose splits a line as a shell would, but runs none. A `#` begins no comment. `None` if a quote is open.
pub fn split_words(line: &str) -> Option<Vec<String>> {
    let words = shlex::split(&line.replace('#', "\0"))?;
    Some(words.iter().map(|word| word.replace('\0', "#")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_within_a_value_is_masked_alone() {
        for (value, secret, other) in [
            ("redis://:hunter2@n1:6379", "hunter2", "6379"),
            ("postgres://app:p%40ss@db/shop", "p@ss", "app"),
            (
                "jdbc:mysql://db/shop?user=app&password=hunter2",
                "hunter2",
                "app",
            ),
            ("Server=db;Pwd='hunter2';Timeout=300", "hunter2", "300"),
            ("Pwd='ab;cdef';allowKeys=true", "ab;cdef", "true"),
            ("--requirepass 'a b,cdef' --port 6379", "a b,cdef", "6379"),
            ("https://db/?password=p%40ss&ssl=off", "p@ss", "off"),
            ("--requirepass hunter2 --port 6379", "hunter2", "6379"),
            ("--no-auth --port 6379 --token=hunter2", "hunter2", "--port"),
        ] {
            let mut values = VariableValues::default();
            values.add("URL", value.to_owned());
            let text = format!("got {secret} and {other}.");
            assert_eq!(values.mask(&text), format!("got {{$URL}} and {other}."));
        }
    }

    #[test]
    fn a_value_is_masked_where_it_is_cut() {
        let mut values = VariableValues::default();
        assert_eq!(values.mask_packet(b"top#secret", 48), None);
        values.add("PW", "top#s\u{e9}cret".to_owned());
        assert_eq!(values.mask("got top#s\u{e9}c..."), "got {$PW}...");
        assert_eq!(values.mask("at the top..."), "at the top...");
        assert_eq!(values.mask(r"top#s\u00e9cret"), "{$PW}");
        values.add("KEY", r#"say "when""#.to_owned());
        assert_eq!(
            values.mask(r#"{"key":"say \"when\""}"#),
            r#"{"key":"{$KEY}"}"#
        );
        for (packet, masked) in [
            ("a top#s\u{e9}cret b", "a {$PW} b"),
            ("a top#s", "a {$PW}"),
            ("cret b", "{$PW} b"),
            ("p#s\u{e9}cr", "{$PW}"),
            ("et top", "et top"),
        ] {
            assert_eq!(
                values.mask_packet(packet.as_bytes(), 48).unwrap(),
                masked.as_bytes()
            );
        }
        assert_eq!(
            values
                .mask_packet("a top#s\u{e9}cret b".as_bytes(), 3)
                .unwrap(),
            b"a {$PW}"
        );
    }

    #[test]
    fn a_short_value_is_masked_if_its_name_says_that_it_is_a_secret() {
        let mut values = VariableValues::default();
        values.add("db_password", "xQz".to_owned());
        values.add("DEBUG", "true".to_owned());
        let (text, masked) = ("app:xQz@n1 true", "app:{$db_password}@n1 true");
        assert_eq!(values.mask(text), masked);
        assert_eq!(
            values.mask_packet(text.as_bytes(), 48).unwrap(),
            masked.as_bytes()
        );
    }
}
