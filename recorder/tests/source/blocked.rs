//! A program that `tests/source.rs` compiles and runs as `blocked CASE FIFO`, to sample its stack.
//! It prints a thread ID, and that thread then blocks on the FIFO until it is killed.
//!
//! The test parses the trailing comments: `CASE N` marks the line of frame N, 0 being innermost. A
//! final `black_box` prevents a tail call, which would remove the frame.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

fn main() {
    let args: Vec<String> = std::env::args().collect();
    let fifo = Path::new(&args[2]);
    match &*args[1] {
        "direct" => save(fifo), // direct 1
        "generic" => Store { file: fifo }.put("a"), // generic 1
        "inlined" => inlined(fifo), // inlined 3
        "deep" => deep(fifo, 40), // deep 2
        "thread" => {
            let fifo = fifo.to_owned();
            std::thread::spawn(move || save(&fifo)).join().unwrap(); // thread 1
        }
        "copy" => copy(fifo), // copy 1
        "buffered" => buffered(fifo), // buffered 1
        "dynamic" => dynamic(&|path| save(path), fifo), // dynamic 1, dynamic 3
        other => panic!("{other}"),
    }
}

fn announce() {
    let thread = fs::read_link("/proc/thread-self").unwrap();
    println!("{}", thread.file_name().unwrap().to_str().unwrap());
}

#[inline(never)]
fn save(fifo: &Path) {
    announce();
    fs::write(fifo, "x").unwrap(); // direct 0, thread 0, dynamic 0
    std::hint::black_box(());
}

struct Store<P> {
    file: P,
}

impl<P: AsRef<Path>> Store<P> {
    #[inline(never)]
    fn put<V: AsRef<[u8]>>(&mut self, value: V) {
        announce();
        let file = File::create(&self.file); // generic 0
        file.unwrap().write_all(value.as_ref()).unwrap();
    }
}

#[inline(never)]
fn inlined(fifo: &Path) {
    announce();
    let open = |path| open(path); // inlined 1
    std::hint::black_box(open(fifo)); // inlined 2
}

#[inline(always)]
fn open(path: &Path) -> File {
    File::open(path).unwrap() // inlined 0
}

#[inline(never)]
fn deep(fifo: &Path, depth: u32) {
    let large = std::hint::black_box([0_u8; 3000]);
    if depth > 0 {
        deep(fifo, depth - 1); // deep 1
    } else {
        announce();
        fs::write(fifo, "x").unwrap(); // deep 0
    }
    std::hint::black_box(large);
}

/// `io::copy` has a buffer of several pages on its stack.
#[inline(never)]
fn copy(fifo: &Path) {
    let mut from = File::options().read(true).write(true).open(fifo).unwrap();
    announce();
    io::copy(&mut from, &mut io::empty()).unwrap(); // copy 0
    std::hint::black_box(());
}

#[inline(never)]
fn buffered(fifo: &Path) {
    let file = File::options().read(true).write(true).open(fifo).unwrap();
    let mut writer = io::BufWriter::new(file);
    announce();
    writer.write_all(&[0; 1 << 20]).unwrap(); // buffered 0
    std::hint::black_box(());
}

#[inline(never)]
fn dynamic(save: &dyn Fn(&Path), fifo: &Path) {
    save(fifo); // dynamic 2
    std::hint::black_box(());
}
