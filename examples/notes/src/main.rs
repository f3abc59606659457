//! `notes NOTE..` saves each note in this directory, and then prints it.

use std::path::Path;

fn main() -> std::io::Result<()> {
    for note in std::env::args().skip(1) {
        notes::save(Path::new("."), &note)?;
        println!("{note}");
    }
    Ok(())
}
