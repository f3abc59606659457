//! Compose's interpolation of variables, and its files of variables. `compose` reads those files, and so
//! does each run of a cluster file that refers to them.

#![allow(clippy::disallowed_methods)] // The user's files of variables are real.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::path::Path;
use std::str::Chars;

use afterimage_sim::plan::seed_file::line_of;
use afterimage_sim::user_files::encoding::decode;

const NESTING_MAX: usize = 32;
const VALUE_BYTES_MAX: usize = 1 << 20;
/// The limit for all uses of variables together. A short file could otherwise repeat a long value without end.
const USED_BYTES_MAX: usize = 64 << 20;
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
    /// The last resort: the variables of included projects, and the project's name.
    pub local: BTreeMap<String, LocalVariable>,
    /// The names that neither `own` nor `defaults` had, with whether the file being read had them.
    pub sought: BTreeMap<String, bool>,
    /// The names that were replaced with their values, except within files of variables.
    pub copied: BTreeSet<String>,
    /// The names that were used without a value or a default.
    pub unset: BTreeSet<String>,
    /// The earlier variables of the file that is being read.
    earlier: Definitions,
    /// What the value that is being read needs so far.
    needs: BTreeSet<String>,
    used_bytes: usize,
}

#[derive(Clone)]
pub struct LocalVariable {
    pub value: String,
    /// What a cluster file has in its place.
    pub written: String,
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
        if let Some(found) = self.defaults.get(name) {
            self.needs.extend(found.needs.iter().cloned());
            self.needs.insert(name.to_owned());
            return Some(found.value.clone());
        }
        let earlier = self.earlier.get(name);
        *self.sought.entry(name.to_owned()).or_insert(true) &= earlier.is_some();
        let Some(found) = earlier else {
            return Some(self.local.get(name)?.value.clone());
        };
        self.needs.extend(found.needs.iter().cloned());
        Some(found.value.clone())
    }

    /// What a cluster file has for a variable that is set.
    pub fn written(&self, name: &str) -> String {
        let is_global = self.own.contains_key(name) || self.defaults.contains_key(name);
        let local = self.local.get(name).filter(|_| !is_global);
        local.map_or_else(|| reference(name), |local| local.written.clone())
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
        self.used_bytes += value.as_ref().map_or(0, String::len);
        if self.used_bytes > USED_BYTES_MAX {
            return Err("the variables expand to more than 64 MiB".to_owned());
        }
        let mut operation = rest.strip_prefix(':').unwrap_or(rest).chars();
        match (operation.next(), value) {
            _ if name.is_empty() => Err(format!("`${{{expression}}}` names no variable")),
            (None | Some('-' | '?'), Some(_)) if form == Form::Reference => Ok(self.written(name)),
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

    /// Reads a file such as `.env`. A value may use the earlier ones. No message quotes the file, because
    /// any part of it may be a secret.
    pub fn read_file(&mut self, whole: &str) -> Result<Definitions, String> {
        if whole.trim_end().contains('\r') && !whole.trim_end().contains('\n') {
            return Err("its lines end with carriage returns; use line feeds".to_owned());
        }
        let copied = self.copied.clone();
        let mut text = whole.trim_start();
        while !text.is_empty() {
            let rest = self.read_statement(text).map_err(|why| {
                format!("line {}: {why}", line_of(whole, whole.len() - text.len()))
            })?;
            text = rest.trim_start();
        }
        self.copied = copied;
        Ok(mem::take(&mut self.earlier))
    }

    /// Takes a comment or a variable from the start of the text, and returns the rest.
    fn read_statement<'a>(&mut self, text: &'a str) -> Result<&'a str, &'static str> {
        if text.starts_with('#') {
            return Ok(text.split_once('\n').map_or("", |(_, rest)| rest));
        }
        let exported = text
            .strip_prefix("export")
            .filter(|rest| rest.starts_with(is_blank));
        let text = exported.unwrap_or(text);
        let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
        let name = name.trim();
        let is_allowed = |c: char| c.is_alphanumeric() || "_.-[]".contains(c);
        if name.is_empty() || !name.chars().all(is_allowed) {
            return Err(
                "a name has only letters, digits and `_.-[]`, and a value of several lines needs quotes",
            );
        }
        self.needs.clear();
        let (value, rest) = match rest.strip_prefix(['=', ':']) {
            Some(rest) => {
                let read = self.read_value(rest.trim_start_matches(is_blank));
                let (value, rest) = read.map_err(|_| {
                    if self.used_bytes > USED_BYTES_MAX {
                        "the variables expand to more than 64 MiB"
                    } else {
                        "the value has an open quote, or a `$` that can't be interpolated"
                    }
                })?;
                (Some(value), rest)
            }
            None => (self.get(name), rest),
        };
        if let Some(value) = value {
            let needs = mem::take(&mut self.needs);
            self.earlier
                .insert(name.to_owned(), Definition { value, needs });
        }
        Ok(rest)
    }

    /// Returns the value at the start of the text, and the text after it. Quotes may span lines.
    fn read_value<'a>(&mut self, text: &'a str) -> Result<(String, &'a str), String> {
        let mut chars = text.chars();
        let Some(quote @ ('"' | '\'')) = chars.next() else {
            let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
            let value = line.split(" #").next().unwrap_or(line);
            return Ok((self.interpolate(value.trim_end(), Form::Value)?, rest));
        };
        let mut value = String::new();
        loop {
            match chars.next().ok_or("a quote is not closed")? {
                c if c == quote => break,
                '\\' => match chars.next().unwrap_or('\\') {
                    c if c == quote => value.push(c),
                    c if quote == '"' => value += &unescaped(c, &mut chars),
                    c => value.extend(['\\', c]),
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

fn is_blank(c: char) -> bool {
    c.is_whitespace() && c != '\n'
}

/// What a backslash and this letter stand for in double quotes, before the interpolation.
fn unescaped(letter: char, rest: &mut Chars) -> String {
    let code = match letter {
        '$' => return "$$".to_owned(),
        '\\' => b'\\',
        'a' => 7,
        'b' => 8,
        't' => 9,
        'n' => 10,
        'v' => 11,
        'f' => 12,
        'r' => 13,
        '0' => {
            let count = rest
                .clone()
                .take(3)
                .take_while(char::is_ascii_digit)
                .count();
            let digits = String::from_iter(rest.take(count));
            match u8::from_str_radix(&digits, 8) {
                Ok(code) if count == 3 => code,
                // Compose drops the zero even then.
                _ => return format!("\\{digits}"),
            }
        }
        _ => return format!("\\{letter}"),
    };
    char::from(code).to_string()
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
