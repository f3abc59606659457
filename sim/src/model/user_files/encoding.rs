//! Text is UTF-8, or has a byte order mark. No other encoding is guessed, because a wrong guess could
//! make two different values of a history equal.

/// Removes the mark. PowerShell writes UTF-16 with one.
pub fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    if is_malformed {
        let valid = text
            .split(char::REPLACEMENT_CHARACTER)
            .next()
            .unwrap_or_default();
        let line = valid.split('\n').count();
        return Err(format!(
            "line {line}: not valid {}; save it as UTF-8",
            encoding.name()
        ));
    }
    // In these two encodings, ASCII comes with zeros, which are valid text.
    if text.chars().take(2).any(|character| character == '\0') {
        return Err(
            "it seems to be UTF-32, or UTF-16 without a byte order mark; save it as UTF-8"
                .to_owned(),
        );
    }
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::decode;

    fn utf_16(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn a_mark_names_the_encoding_and_is_removed() {
        let marked = "\u{feff}café";
        for bytes in ["café".into(), marked.into(), utf_16(marked)] {
            assert_eq!(decode(bytes).unwrap(), "café");
        }
    }

    #[test]
    fn other_bytes_are_refused_with_their_cause() {
        for (bytes, cause) in [
            (b"a\ncaf\xe9".to_vec(), "line 2: not valid UTF-8"),
            (b"\xff\xfea\0b".to_vec(), "line 1: not valid UTF-16LE"),
            (utf_16("plan"), "UTF-16 without a byte order mark"),
            (b"\xff\xfe\0\0p\0\0\0".to_vec(), "UTF-32"),
        ] {
            let error = decode(bytes).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
