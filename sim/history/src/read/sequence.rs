//! Splits JSON or EDN into entries, and notes the line of each. The entries follow each other, or
//! are the elements of one array, vector or list.

use serde_json::Value;

use super::edn::{self, EdnReader};
use super::{Entry, ReadError, is_blank};
use crate::syntax::Syntax;

pub(super) fn entries(text: &str, syntax: Syntax) -> Result<Vec<Entry>, ReadError> {
    let mut cursor = Cursor {
        rest: text,
        line: 1,
        syntax,
        edn: EdnReader::default(),
    };
    if syntax == Syntax::Edn {
        edn::check_depth(text).map_err(|error| cursor.error(error))?;
    }
    cursor.skip_filler()?;
    let closing = if cursor.take('[') {
        Some(']')
    } else {
        cursor.take('(').then_some(')')
    };
    let mut entries = Vec::new();
    loop {
        cursor.skip_filler()?;
        let line = cursor.line;
        match closing {
            None if cursor.rest.is_empty() => return Ok(entries),
            Some(closing) if cursor.rest.is_empty() => {
                let what = format!("the history is truncated: `{closing}` is missing");
                return Err(ReadError::in_line(line, what));
            }
            Some(closing) if cursor.take(closing) => break,
            _ => entries.push(Entry {
                line,
                fields: cursor.entry()?,
            }),
        }
    }
    cursor.skip_filler()?;
    if !cursor.rest.is_empty() {
        let what = "text follows the end of the history";
        return Err(ReadError::in_line(cursor.line, what));
    }
    Ok(entries)
}

struct Cursor<'a> {
    rest: &'a str,
    /// The line on which `rest` begins.
    line: usize,
    syntax: Syntax,
    edn: EdnReader,
}

impl<'a> Cursor<'a> {
    /// Moves on to `rest`, which is the end of `self.rest`.
    fn advance(&mut self, rest: &'a str) {
        let passed = &self.rest[..self.rest.len() - rest.len()];
        self.line += passed.bytes().filter(|byte| *byte == b'\n').count();
        self.rest = rest;
    }

    fn take(&mut self, c: char) -> bool {
        let rest = self.rest.strip_prefix(c);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Skips what may stand between entries. In EDN, `;` begins a comment and `#_` discards a form.
    fn skip_filler(&mut self) -> Result<(), ReadError> {
        loop {
            self.advance(self.rest.trim_start_matches(|c| is_blank(c) || c == ','));
            if self.syntax == Syntax::Json {
                return Ok(());
            } else if self.take(';') {
                self.advance(self.rest.trim_start_matches(|c| c != '\n' && c != '\r'));
            } else if let Some(discarded) = self.rest.strip_prefix("#_") {
                self.advance(edn::skip(discarded).map_err(|error| self.error(error))?);
            } else {
                return Ok(());
            }
        }
    }

    fn entry(&mut self) -> Result<Value, ReadError> {
        let read = match self.syntax {
            Syntax::Json => json(self.rest),
            Syntax::Edn => self.edn.entry(self.rest),
        };
        let (fields, rest) = read.map_err(|error| self.error(error))?;
        self.advance(rest);
        Ok(fields)
    }

    /// Converts an error whose line counts from the cursor.
    fn error(&self, error: ReadError) -> ReadError {
        ReadError::in_line(self.line + error.position - 1, error.what)
    }
}

/// The first value of a text that is not blank, and the rest. `serde_json` limits the nesting.
fn json(text: &str) -> Result<(Value, &str), ReadError> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    match values.next().expect("the text is not blank") {
        Ok(value) => Ok((value, &text[values.byte_offset()..])),
        Err(error) => {
            // The message ends with a position that counts from the beginning of the entry.
            let message = error.to_string();
            let cause = message.split(" at line ").next().unwrap_or_default();
            Err(ReadError::in_line(1, format!("not JSON: {cause}")))
        }
    }
}
