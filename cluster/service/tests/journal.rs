//! A service with one list of entries, on which a client can build any model.
//!
//! A request is a line with a new entry, or an empty line. The reply has all entries.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Mutex;
use std::{env, thread};

use afterimage_service::{ClientResult, Node};

pub const PORT: u16 = 7000;
/// With this variable, the service syncs its file but not the directory.
pub const SKIPS_SYNC: &str = "SKIPS_SYNC";

pub fn serve(dir: &Path) -> io::Result<()> {
    let entries = match fs::read_to_string(dir.join("journal")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        other => other?,
    };
    let entries = Mutex::new(entries);
    let listener = TcpListener::bind(("0.0.0.0", PORT))?;
    thread::scope(|scope| {
        loop {
            let (stream, _) = listener.accept()?;
            scope.spawn(|| answer(stream, &entries, dir));
        }
    })
}

fn answer(stream: TcpStream, entries: &Mutex<String>, dir: &Path) -> io::Result<()> {
    for line in BufReader::new(&stream).lines() {
        let line = line?;
        let mut entries = entries.lock().unwrap();
        if !line.is_empty() {
            *entries += &format!("{line},");
            save(&entries, dir).unwrap();
        }
        let reply = format!("{entries}\n");
        drop(entries);
        (&stream).write_all(reply.as_bytes())?;
    }
    Ok(())
}

fn save(entries: &str, dir: &Path) -> io::Result<()> {
    let mut file = File::create(dir.join("next"))?;
    file.write_all(entries.as_bytes())?;
    file.sync_all()?;
    fs::rename(dir.join("next"), dir.join("journal"))?;
    if env::var(SKIPS_SYNC).is_ok_and(|value| value == "1") {
        return Ok(());
    }
    File::open(dir)?.sync_all()
}

pub struct Journal(BufReader<TcpStream>);

impl Journal {
    pub fn connect(node: Node) -> io::Result<Self> {
        let stream = TcpStream::connect((node.address(), PORT))?;
        stream.set_read_timeout(Some(std::time::Duration::from_millis(300)))?;
        Ok(Journal(BufReader::new(stream)))
    }

    /// Adds the entry unless it is empty, and returns all entries.
    pub fn call(&mut self, entry: &str) -> ClientResult<Vec<String>> {
        self.0
            .get_mut()
            .write_all(format!("{entry}\n").as_bytes())?;
        let mut reply = String::new();
        self.0.read_line(&mut reply)?;
        let reply = reply.strip_suffix('\n').ok_or("no reply")?;
        Ok(reply.split_terminator(',').map(str::to_owned).collect())
    }
}
