//! Takes an assertion's line apart without parsing its values. The details are the program's own data,
//! and an SDK may write what is not JSON, such as `NaN`, or nest it too deeply.

use serde_json::{Map, Value};

const KEY: &str = "\"antithesis_assert\"";

/// The fields of the assertion in this line. A value that can't be parsed is kept as its text.
pub(super) fn salvage(line: &str) -> Option<Map<String, Value>> {
    let (_, rest) = line.split_once(KEY)?;
    let object = rest.trim_start().strip_prefix(':')?.trim_start();
    let field = |text: &str| {
        let (name, value) = text.split_once(':')?;
        let parsed = serde_json::from_str(value).unwrap_or_else(|_| Value::from(value.trim()));
        Some((serde_json::from_str(name).ok()?, parsed))
    };
    let members = members(object.strip_prefix('{')?);
    Some(members.into_iter().filter_map(field).collect())
}

/// Splits the text after an object's opening brace at its own commas. The object may be cut short.
fn members(text: &str) -> Vec<&str> {
    let (mut members, mut start) = (Vec::new(), 0);
    let (mut depth, mut is_in_string, mut is_escaped) = (0_u64, false, false);
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth > 0 => depth -= 1,
            b',' | b'}' if depth == 0 => {
                members.push(&text[start..at]);
                start = at + 1;
                if byte == b'}' {
                    return members;
                }
            }
            _ => {}
        }
    }
    members.push(&text[start..]);
    members
}
