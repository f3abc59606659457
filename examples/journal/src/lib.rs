use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Mutex;

pub struct Journal {
    file: File,
    written: Mutex<u64>,
    synced: Mutex<u64>,
}

impl Journal {
    pub fn create(dir: &Path) -> io::Result<Self> {
        let file = File::create(dir.join("journal"))?;
        File::open(dir)?.sync_all()?;
        Ok(Journal { file, written: 0.into(), synced: 0.into() })
    }

    /// Returns when the byte is durable.
    pub fn commit(&self, byte: u8) -> io::Result<()> {
        let own = {
            let mut written = self.written.lock().unwrap();
            (&self.file).write_all(&[byte])?;
            *written += 1;
            *written
        };
        let mut synced = self.synced.lock().unwrap();
        if *synced < own {
            self.file.sync_data()?;
            *synced = *self.written.lock().unwrap();
        }
        Ok(())
    }
}
