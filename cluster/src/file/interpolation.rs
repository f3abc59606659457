//! Compose's interpolation of variables, and its files of variables. `compose` reads those files, and so
//! does each run of a cluster file that refers to them.

#![allow(clippy::disallowed_methods)] // The user's files of variables are real.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::path::Path;

use afterimage_sim::plan::seed_file::line_of;
use afterimage_sim::user_files::encoding::decode;

const NESTING_MAX: usize = 32;
const VALUE_BYTES_MAX: usize = 1 << 20;
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A variable of a file.
#[derive(Clone, Default)]
pub struct Definition {
    pub value: String,
    /// The variables from outside of that file of which the value is made.
    pub needs: BTreeSet<String>,
}

pub type Definitions = BTreeMap<String, Definition>;

#[derive(Default)]
pub struct Variables {
    /// The user's variables, which go first.
    pub own: BTreeMap<String, String>,
    /// Those of the project's `.env`.
    pub defaults: Definitions,
    /// The names that were replaced with their values, except within files of variables.
    pub copied: BTreeSet<String>,
    /// The names that were used without a value or a default.
    pub unset: BTreeSet<String>,
    /// The earlier variables of the file that is being read.
    earlier: Definitions,
    /// What the value that is being read needs so far.
    needs: BTreeSet<String>,
}

/// What takes the place of a variable that is set.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Value,
    Reference,
}

/// How a cluster file refers to one of its `variables`.
pub fn reference(name: &str) -> String {
    format!("{{${name}}}")
}

pub fn read_text(path: &Path) -> Result<String, String> {
    let unreadable = |error| format!("cannot read {}: {error}", path.display());
    let status = path.metadata().map_err(unreadable)?;
    if !status.is_file() || status.len() > FILE_BYTES_MAX {
        return Err(format!(
            "{} must be a regular file of at most 1 MiB",
            path.display()
        ));
    }
    let bytes = std::fs::read(path).map_err(unreadable)?;
    let text = decode(bytes).map_err(|why| format!("{}: {why}", path.display()))?;
    Ok(text.replace("\r\n", "\n"))
}

fn split_name(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let is_name = !text.starts_with(|c: char| c.is_ascii_digit());
    text.split_at(if is_name {
        end.unwrap_or(text.len())
    } else {
        0
    })
}

/// The text up to the brace that closes an open one, and the text after that.
fn split_at_closing_brace(text: &str) -> Option<(&str, &str)> {
    let mut depth = 0;
    for (at, c) in text.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => return Some((&text[..at], &text[at + 1..])),
            '}' => depth -= 1,
            _ => {}
        }
    }
    None
}

impl Variables {
    pub fn new(own: BTreeMap<String, String>) -> Self {
        Variables {
            own,
            ..Variables::default()
        }
    }

    pub fn get(&mut self, name: &str) -> Option<String> {
        if let Some(value) = self.own.get(name) {
            self.needs.insert(name.to_owned());
            return Some(value.clone());
        }
        let found = self.earlier.get(name).or(self.defaults.get(name))?;
        self.needs.extend(found.needs.iter().cloned());
        if !self.earlier.contains_key(name) {
            self.needs.insert(name.to_owned());
        }
        Some(found.value.clone())
    }

    /// The present values choose between a variable and its default, also for a reference.
    pub fn interpolate(&mut self, text: &str, form: Form) -> Result<String, String> {
        self.expand(text, form, 0)
    }

    fn expand(&mut self, mut text: &str, form: Form, depth: usize) -> Result<String, String> {
        let mut done = String::new();
        while let Some((before, after)) = text.split_once('$') {
            if depth > NESTING_MAX || done.len() > VALUE_BYTES_MAX {
                return Err("a value is nested too deeply, or has more than 1 MiB".to_owned());
            }
            done += before;
            let (expression, rest) = match after.strip_prefix('{') {
                Some(inner) => split_at_closing_brace(inner)
                    .ok_or_else(|| format!("`${after}` lacks a `}}`"))?,
                None => split_name(after),
            };
            text = rest;
            if rest.len() == after.len() {
                done.push('$');
                text = after.strip_prefix('$').unwrap_or(after);
            } else {
                done += &self.evaluate(expression, form, depth)?;
            }
        }
        Ok(done + text)
    }

    /// `NAME`, or that and then `-`, `?` or `+` with a text. After `:`, an empty value counts as none.
    fn evaluate(&mut self, expression: &str, form: Form, depth: usize) -> Result<String, String> {
        let (name, rest) = split_name(expression);
        let value = self
            .get(name)
            .filter(|it| !it.is_empty() || !rest.starts_with(':'));
        let mut operation = rest.strip_prefix(':').unwrap_or(rest).chars();
        match (operation.next(), value) {
            _ if name.is_empty() => Err(format!("`${{{expression}}}` names no variable")),
            (None | Some('-' | '?'), Some(_)) if form == Form::Reference => Ok(reference(name)),
            (None | Some('-' | '?'), Some(value)) => {
                self.copied.insert(name.to_owned());
                Ok(value)
            }
            (Some('-'), None) | (Some('+'), Some(_)) => {
                self.expand(operation.as_str(), form, depth + 1)
            }
            (Some('?'), None) => Err(format!(
                "the variable {name} must be set: {}",
                operation.as_str()
            )),
            (Some('+'), None) => Ok(String::new()),
            (None, None) => {
                self.unset.insert(name.to_owned());
                Ok(String::new())
            }
            (Some(_), _) => Err(format!("`${{{expression}}}` is no valid interpolation")),
        }
    }

    /// Reads a file such as `.env`. A value may use the earlier ones.
    pub fn read_file(&mut self, whole: &str) -> Result<Definitions, String> {
        let (mut text, copied) = (whole, self.copied.clone());
        while let Some(line) = text.trim_start().lines().next() {
            text = text.trim_start();
            self.needs.clear();
            let pair = line
                .split_once(['=', ':'])
                .filter(|_| !line.starts_with('#'));
            let (name, value) = if let Some((name, _)) = pair {
                // The message quotes nothing, because the value may be a secret.
                let (value, rest) = self.read_value(&text[name.len() + 1..]).map_err(|_| {
                    let number = line_of(whole, whole.len() - text.len());
                    format!("line {number}: the value has an open quote, or a `$` that can't be interpolated")
                })?;
                text = rest;
                (name.strip_prefix("export ").unwrap_or(name), Some(value))
            } else {
                text = &text[line.len()..];
                (line, self.get(line.trim()))
            };
            if let Some(value) = value {
                let needs = mem::take(&mut self.needs);
                self.earlier
                    .insert(name.trim().to_owned(), Definition { value, needs });
            }
        }
        self.copied = copied;
        Ok(mem::take(&mut self.earlier))
    }

    /// Returns the value at the start of the text, and the text after it. Quotes may span lines.
    fn read_value<'a>(&mut self, text: &'a str) -> Result<(String, &'a str), String> {
        let mut chars = text.trim_start_matches([' ', '\t']).chars();
        let Some(quote @ ('"' | '\'')) = chars.next() else {
            let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
            let value = line.split(" #").next().unwrap_or(line);
            return Ok((self.interpolate(value.trim(), Form::Value)?, rest));
        };
        let mut value = String::new();
        loop {
            match chars.next().ok_or("a quote is not closed")? {
                c if c == quote => break,
                '\\' => match (quote, chars.next().unwrap_or('\\')) {
                    ('"', 'n') => value.push('\n'),
                    ('"', 't') => value.push('\t'),
                    ('"', '$') => value += "$$",
                    ('"', c @ ('"' | '\\')) | ('\'', c @ '\'') => value.push(c),
                    (_, c) => value.extend(['\\', c]),
                },
                c => value.push(c),
            }
        }
        let value = if quote == '"' {
            self.interpolate(&value, Form::Value)?
        } else {
            value
        };
        Ok((value, chars.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables() -> Variables {
        let own =
            [("SET", "x"), ("EMPTY", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        Variables::new(own.into())
    }

    #[test]
    fn each_form_of_the_specification_is_interpolated() {
        for (text, expected) in [
            ("$SET/${SET}y $SETy.", "x/xy ."),
            ("$$SET $$$SET $1 $ a$", "$SET $x $1 $ a$"),
            ("${EMPTY:-a} ${EMPTY-b} ${NO-c} ${SET:-d}", "a  c x"),
            ("${EMPTY:+a} ${EMPTY+b} ${NO+c} ${SET:+d}", " b  d"),
            ("${NO:-${ALSO:-{$SET}}} ${EMPTY?why}", "{x} "),
        ] {
            assert_eq!(
                variables().interpolate(text, Form::Value).unwrap(),
                expected,
                "{text}"
            );
        }
        let deep = "${NO:-".repeat(99) + &"}".repeat(99);
        for bad in [
            "${EMPTY:?why}",
            "${NO?why}",
            "${SET",
            "${}",
            "${SET/a/b}",
            &deep,
        ] {
            assert!(variables().interpolate(bad, Form::Value).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_file_has_comments_quotes_and_earlier_values() {
        let text = "# a=b\r\nexport A = 1 # one\r\n\nB='$A\\n' # b\nC=\"$A\\n\\$A\nz\"\nD=a#b\nSET\nNO\nE=\nF: f";
        let read = variables().read_file(text).unwrap();
        let read = Vec::from_iter(
            read.iter()
                .map(|(name, read)| format!("{name}={}", read.value)),
        );
        assert_eq!(
            read,
            [
                "A=1",
                "B=$A\\n",
                "C=1\n$A\nz",
                "D=a#b",
                "E=",
                "F=f",
                "SET=x"
            ]
        );
    }
}
