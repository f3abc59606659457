//! Decodes the table that maps a code object's instructions to lines. Its format changed in Python
//! 3.10 and in 3.11.

/// The line of the instruction `offset` bytes into the code. `first` is `co_firstlineno`.
pub(super) fn line(minor: u64, table: &[u8], first: i64, offset: u64) -> Option<u32> {
    let line = match minor {
        9 => in_lnotab(table, first, offset),
        10 => in_ranges(table, first, offset)?,
        _ => in_locations(table, first, offset)?,
    };
    u32::try_from(line).ok()
}

/// Each pair of bytes has the increments of the offset and of the line, where a line begins.
fn in_lnotab(table: &[u8], mut line: i64, offset: u64) -> i64 {
    let mut start = 0;
    for [bytes, lines] in table.as_chunks().0 {
        start += u64::from(*bytes);
        if start > offset {
            break;
        }
        line += i64::from(lines.cast_signed());
    }
    line
}

/// Each pair of bytes has the length of a range of instructions, and the increment of its line.
fn in_ranges(table: &[u8], mut line: i64, offset: u64) -> Option<i64> {
    let mut end = 0;
    for [bytes, lines] in table.as_chunks().0 {
        let has_line = lines.cast_signed() != i8::MIN;
        if has_line {
            line += i64::from(lines.cast_signed());
        }
        end += u64::from(*bytes);
        if end > offset {
            return has_line.then_some(line);
        }
    }
    None
}

/// Only the first byte of an entry has its top bit set. Four bits give the entry's form, and three
/// the number of its instructions.
fn in_locations(table: &[u8], mut line: i64, offset: u64) -> Option<i64> {
    const NO_LINE: u8 = 15;
    let mut end = 0;
    for entry in table.chunk_by(|_, next| next & 0x80 == 0) {
        let form = entry[0] >> 3 & 15;
        line += match form {
            10..=12 => i64::from(form - 10),
            13 | 14 => signed_varint(&entry[1..])?,
            _ => 0,
        };
        end += 2 * (u64::from(entry[0] & 7) + 1);
        if end > offset {
            return (form != NO_LINE).then_some(line);
        }
    }
    None
}

/// Six bits per byte, lowest first. The lowest bit of the result is the sign.
fn signed_varint(bytes: &[u8]) -> Option<i64> {
    let last = bytes.iter().take(6).position(|byte| byte & 0x40 == 0)?;
    let digits = bytes[..=last].iter();
    let value = digits.rfold(0, |sum, byte| sum << 6 | i64::from(byte & 0x3f));
    Some((value >> 1) * (1 - 2 * (value & 1)))
}
