//! Packs text as gzip in base64, to embed it in a command line.

use std::io::{self, Read, Write};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

/// Unpacking stops at this size, far above that of any plan, to defuse decompression bombs.
const PLAN_BYTES_MAX: u64 = 16 << 20;

/// Packs a seed file as one shell word, so that a `replay` command can carry its whole plan.
pub fn word(text: &str) -> io::Result<String> {
    Ok(URL_SAFE_NO_PAD.encode(gzip(text)?))
}

/// The inverse of [`word`].
pub fn unpack(word: &str) -> io::Result<String> {
    let bytes = URL_SAFE_NO_PAD.decode(word).map_err(io::Error::other)?;
    let mut text = String::new();
    GzDecoder::new(&bytes[..])
        .take(PLAN_BYTES_MAX)
        .read_to_string(&mut text)?;
    Ok(text)
}

fn gzip(text: &str) -> io::Result<Vec<u8>> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::best());
    packed.write_all(text.as_bytes())?;
    packed.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_can_be_read_again() {
        let word = word("plan 1\nscenario store\n").expect("packed");
        assert!(
            word.chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        );
        assert_eq!(unpack(&word).expect("read"), "plan 1\nscenario store\n");
        assert!(unpack("cut off").is_err());
        assert!(unpack(&word[..word.len() - 9]).is_err());
    }
}
