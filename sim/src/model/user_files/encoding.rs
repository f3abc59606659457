//! The encodings in which people and their tools save text.

const MARK: char = '\u{feff}';
/// A byte without a character becomes this one plus its value.
const PRIVATE_USE: u32 = 0x10_fe00;
/// The bytes from 0x80 on, where Windows-1252 differs from Latin-1. A space stands for none.
const WINDOWS_1252: &str = "€ ‚ƒ„…†‡ˆ‰Š‹Œ Ž  ‘’“”•–—˜™š›œ žŸ";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8,
    Utf16 {
        is_little_endian: bool,
    },
    Utf32,
    Windows1252,
    /// UTF-8 with stray bytes.
    Mixed,
}

impl Encoding {
    fn of(bytes: &[u8]) -> Self {
        let utf16 = |is_little_endian| Encoding::Utf16 { is_little_endian };
        match bytes {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Encoding::Utf32,
            // Without a mark, the zeros in the first two characters give UTF-16 away.
            [0xff, 0xfe, ..] | [1..0x80, 0, 1..0x80, 0, ..] => utf16(true),
            [0xfe, 0xff, ..] | [0, 1..0x80, 0, 1..0x80, ..] => utf16(false),
            [0xfe | 0xff, 0xfe | 0xff, ..] => Encoding::Utf8,
            _ if str::from_utf8(bytes).is_ok() || bytes.contains(&0) => Encoding::Utf8,
            _ if bytes.utf8_chunks().all(|it| it.valid().is_ascii()) => Encoding::Windows1252,
            _ => Encoding::Mixed,
        }
    }

    /// The character of a byte that is not UTF-8. Different bytes never become the same text, which
    /// could hide a wrong value in a history.
    fn character(self, byte: u8) -> char {
        let visible = match byte {
            _ if self != Encoding::Windows1252 => None,
            0xa1.. => Some(char::from(byte)),
            _ => WINDOWS_1252
                .chars()
                .nth(usize::from(byte - 0x80))
                .filter(|it| *it != ' '),
        };
        let private = char::from_u32(PRIVATE_USE + u32::from(byte));
        visible.or(private).expect("it is in the last plane")
    }
}

/// Decodes UTF-8, or UTF-16 as PowerShell writes it. Removes a byte order mark.
pub fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let unit = match Encoding::of(&bytes) {
        Encoding::Utf32 => return Err("it is UTF-32; save it as UTF-8".to_owned()),
        Encoding::Utf16 {
            is_little_endian: true,
        } => u16::from_le_bytes,
        Encoding::Utf16 { .. } => u16::from_be_bytes,
        _ => {
            return String::from_utf8(bytes).map(unmarked).map_err(|error| {
                let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                let line = valid.split(|byte| *byte == b'\n').count();
                format!("line {line}: not valid UTF-8")
            });
        }
    };
    let (pairs, odd) = bytes.as_chunks();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    let text = String::from_utf16(&units).ok().filter(|_| odd.is_empty());
    text.map(unmarked)
        .ok_or_else(|| "it begins like UTF-16, but is not valid UTF-16".to_owned())
}

/// Like [`decode`], for the files that people edit and other programs write. These may be Latin-1 or
/// Windows-1252, or have stray bytes.
pub fn decode_leniently(bytes: Vec<u8>) -> Result<String, String> {
    let encoding @ (Encoding::Windows1252 | Encoding::Mixed) = Encoding::of(&bytes) else {
        return decode(bytes);
    };
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        text.extend(chunk.invalid().iter().map(|byte| encoding.character(*byte)));
    }
    Ok(unmarked(text))
}

/// The inverse of [`decode_leniently`]: `text` with the encoding and the byte order mark of `original`.
pub(super) fn encode_like(original: &[u8], text: &str) -> Vec<u8> {
    let encoding = Encoding::of(original);
    let encode = |character: char| -> Vec<u8> {
        let stray = || (0x80..=0xff).find(|byte| encoding.character(*byte) == character);
        match encoding {
            Encoding::Utf16 { is_little_endian } => {
                let bytes = if is_little_endian {
                    u16::to_le_bytes
                } else {
                    u16::to_be_bytes
                };
                character
                    .to_string()
                    .encode_utf16()
                    .flat_map(bytes)
                    .collect()
            }
            Encoding::Windows1252 | Encoding::Mixed if let Some(byte) = stray() => vec![byte],
            _ => character.to_string().into_bytes(),
        }
    };
    let mark = original.starts_with(&encode(MARK)).then_some(MARK);
    mark.into_iter()
        .chain(text.chars())
        .flat_map(encode)
        .collect()
}

fn unmarked(mut text: String) -> String {
    text.drain(..text.len() - text.trim_start_matches(MARK).len());
    text
}
