//! Continues a synchronous write that was short. `OsFs` and the simulated disk share this loop.

use std::io::{self, ErrorKind};

const SECTOR: u64 = 512;

/// Writes all of `buf` with `write`, which makes what it writes durable.
///
/// If a call stops inside a sector, the next one completes only that sector. A crash could otherwise
/// keep the later sectors without the rest of that one, and such a gap looks like damage.
///
/// # Errors
///
/// Those of `write` except `Interrupted`, and `WriteZero` if it writes nothing.
pub fn write_synchronously(
    buf: &[u8],
    offset: u64,
    mut write: impl FnMut(&[u8], u64) -> io::Result<usize>,
) -> io::Result<()> {
    let mut done = 0;
    while done < buf.len() {
        let at = offset + done as u64;
        let missing = (at.next_multiple_of(SECTOR) - at) as usize;
        let end = if done > 0 && missing > 0 {
            buf.len().min(done + missing)
        } else {
            buf.len()
        };
        match write(&buf[done..end], at) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => done += written,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offset and length of each call for 1,000 bytes at 600, if the first calls stop at `limits`.
    fn calls(limits: &[usize]) -> Vec<(u64, usize)> {
        let mut calls = Vec::new();
        write_synchronously(&[1; 1000], 600, |part, at| {
            let limit = limits.get(calls.len()).copied();
            calls.push((at, part.len()));
            Ok(limit.unwrap_or(part.len()))
        })
        .unwrap();
        calls
    }

    #[test]
    fn a_partly_written_sector_is_completed_alone() {
        assert_eq!(calls(&[]), [(600, 1000)]);
        assert_eq!(calls(&[424]), [(600, 1000), (1024, 576)]);
        assert_eq!(calls(&[990]), [(600, 1000), (1590, 10)]);
        assert_eq!(
            calls(&[100, 24]),
            [(600, 1000), (700, 324), (724, 300), (1024, 576)]
        );
    }
}
