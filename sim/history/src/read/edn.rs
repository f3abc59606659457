//! Converts EDN, Clojure's data notation, to JSON values. The line of an error counts from the
//! beginning of the text that a function is given.

use std::collections::BTreeMap;

use clojure_reader::edn::{self, Edn};
use clojure_reader::error::{Code, Error};
use serde_json::{Map, Value, json};

use super::ReadError;

/// The same limit as for JSON.
const DEPTH_MAX: usize = 128;

/// Other fields may hold anything, such as a stack trace.
const FIELDS: [&str; 6] = ["process", "type", "f", "key", "value", "final"];

#[derive(Default)]
pub(super) struct EdnReader {
    /// The keyword `:a` becomes the string `":a"`, so a history must not have both. This has each
    /// such text so far, and whether it was a string.
    spellings: BTreeMap<String, bool>,
}

impl EdnReader {
    /// The first form of the text as an entry, and the rest.
    pub fn entry<'a>(&mut self, text: &'a str) -> Result<(Value, &'a str), ReadError> {
        let (form, rest) = edn::read(text).map_err(not_edn)?;
        // Clojure prints a record with its type: `#jepsen.history.Op{...}`.
        let untagged = match &form {
            Edn::Tagged(_, inner) => inner,
            form => form,
        };
        let Edn::Map(map) = untagged else {
            return Err(ReadError::in_line(1, "not a map"));
        };
        let mut fields = Map::new();
        for name in FIELDS {
            if let Some(value) = map.get(&Edn::key(name)) {
                fields.insert(name.to_owned(), self.convert(value)?);
            }
        }
        Ok((fields.into(), rest))
    }

    /// The first form of the text, and the rest.
    pub fn value<'a>(&mut self, text: &'a str) -> Result<(Value, &'a str), ReadError> {
        check_depth(text)?;
        let (form, rest) = edn::read(text).map_err(not_edn)?;
        Ok((self.convert(&form)?, rest))
    }

    /// [`check_depth`] bounds the recursion. What no model can compare becomes an object, which is
    /// refused wherever it matters.
    fn convert(&mut self, form: &Edn) -> Result<Value, ReadError> {
        let opaque = |kind: &str| json!({ "EDN": kind });
        Ok(match form {
            Edn::Nil => Value::Null,
            Edn::Bool(truth) => (*truth).into(),
            Edn::Int(number) => (*number).into(),
            // `Numbers` has replaced each decimal that it can keep exactly.
            Edn::Double(_) => opaque("number out of range"),
            Edn::Str(text) if text.starts_with([':', '#']) => self.text(text.to_string(), true)?,
            Edn::Str(text) => text.as_ref().into(),
            Edn::Key(name) => self.text(format!(":{name}"), false)?,
            Edn::Tagged(tag, inner) => match &**inner {
                Edn::Str(text) => self.text(format!("#{tag} {text}"), false)?,
                _ => opaque("tagged value"),
            },
            Edn::Vector(items) | Edn::List(items) => {
                let items = items.iter().map(|item| self.convert(item));
                Value::Array(items.collect::<Result<_, _>>()?)
            }
            Edn::Map(_) => opaque("map"),
            // An array could be taken for `[key value]`.
            Edn::Set(items) => {
                let items: Result<Value, _> = items.iter().map(|item| self.convert(item)).collect();
                json!({ "EDN": "set", "elements": items? })
            }
            _ => opaque("symbol, character or ratio"),
        })
    }

    fn text(&mut self, text: String, is_string: bool) -> Result<Value, ReadError> {
        if *self.spellings.entry(text.clone()).or_insert(is_string) != is_string {
            let what = format!("the history has both {text} and the string {text:?}");
            return Err(ReadError::in_line(1, what));
        }
        Ok(text.into())
    }
}

/// The text after its first form.
pub(super) fn skip(text: &str) -> Result<&str, ReadError> {
    Ok(edn::read(text).map_err(not_edn)?.1)
}

/// Refuses brackets that nest too deeply. The parser takes quadratic time on them.
pub(super) fn check_depth(text: &str) -> Result<(), ReadError> {
    let (mut depth, mut in_string, mut in_comment) = (0_usize, false, false);
    let mut bytes = text.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'\n' | b'\r' => in_comment = false,
            _ if in_comment => {}
            b'\\' => drop(bytes.next()),
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b';' => in_comment = true,
            b'[' | b'(' | b'{' => depth += 1,
            b']' | b')' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > DEPTH_MAX {
            let line = text[..at].split('\n').count();
            let what = format!("the EDN is nested more than {DEPTH_MAX} levels deep");
            return Err(ReadError::in_line(line, what));
        }
    }
    Ok(())
}

fn not_edn(error: Error) -> ReadError {
    let cause = match error.code {
        // The end of the file says less than the beginning of the form.
        Code::UnexpectedEOF => return ReadError::in_line(1, "not EDN: a form is incomplete"),
        Code::UnmatchedDelimiter(bracket) => &format!("unmatched `{bracket}`"),
        Code::HashMapDuplicateKey | Code::SetDuplicateKey => "a duplicate key",
        Code::InvalidNumber | Code::InvalidRadix(_) => {
            "a number is invalid, or has a radix and exceeds 64 bits"
        }
        Code::InvalidEscape => r#"an escape other than \t, \r, \n, \\ and \""#,
        _ => "an invalid character, keyword or tag",
    };
    ReadError::in_line(error.line.unwrap_or(1), format!("not EDN: {cause}"))
}
