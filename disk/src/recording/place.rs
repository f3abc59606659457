//! Turns symbols and debug information into the [`Frame`]s of a recorded call stack: a short text
//! such as `src/main.rs:8 in save`, and whether it is library code. Reports prefer the user's code.

use super::Frame;

/// A place with a known source line: `src/main.rs:8 in save_metas`. `names` are candidates for the
/// function's name, best first. `dir` is where the compiler ran, and `module` is the binary's name.
pub fn with_line(
    file: &str,
    line: u32,
    names: [Option<&str>; 2],
    dir: Option<&str>,
    module: &str,
) -> Frame {
    let is_go = file.ends_with(".go") || file.ends_with(".s"); // Go's assembly files end in `.s`.
    let shorten = if is_go { short_go_name } else { short_name };
    let (file, library) = match library_file(file) {
        Some(short) => (short, true),
        None => (own_file(file, dir), is_runtime(module)),
    };
    let function = names.into_iter().flatten().find_map(shorten);
    let function = function.map_or(String::new(), |name| format!(" in {name}"));
    Frame {
        place: format!("{file}:{line}{function}"),
        library,
    }
}

/// A place in a binary without source lines: `sqlite3_step in libsqlite3.so.0`, or the address if
/// the function has no name.
pub fn without_line(symbol: Option<&str>, module: &str, address: u64) -> Frame {
    match symbol.and_then(short_name) {
        Some(name) => Frame {
            place: format!("{name} in {module}"),
            library: is_runtime(module),
        },
        None => Frame {
            place: format!("{module}+{address:#x}"),
            library: true,
        },
    }
}

/// A place in a program that an interpreter runs. The interpreter gives its functions names with
/// the file in them: `py::save:/home/me/kv.py` in Python, `JS:~save /home/me/kv.js:3:14` in Node.
pub fn interpreted(name: &str) -> Option<Frame> {
    let (function, file) = if let Some(name) = name.strip_prefix("py::") {
        let (function, file) = name.split_once(':')?;
        (function.rsplit('.').next()?, file)
    } else {
        let (function, place) = name.strip_prefix("JS:")?.split_once(' ')?;
        let (place, _column) = place.rsplit_once(':')?;
        // Node marks a name with how far the function was optimised.
        (function.trim_start_matches(['~', '^', '+', '*']), place)
    };
    let packages = ["/site-packages/", "/dist-packages/", "/node_modules/"];
    let package = packages.iter().find_map(|dir| after(file, dir));
    let library = package.is_some()
        || file.starts_with('<') // Python's `<frozen os>`, for example.
        || file.starts_with("node:")
        || file.contains("/lib/python3");
    let file = package.unwrap_or(file);
    let place = if function.is_empty() {
        file.to_owned()
    } else {
        format!("{file} in {function}")
    };
    Some(Frame { place, library })
}

/// Whether the module is the C library, or a runtime of another language.
pub fn is_runtime(module: &str) -> bool {
    const RUNTIMES: &[&str] = &[
        "libc",
        "libpthread",
        "libm",
        "libstdc++",
        "libc++",
        "libgcc_s",
        "libuv",
        "libnode",
        "libjava",
        "libjli",
        "libjvm",
        "libnio",
        "python",
        "libpython",
        "ruby",
        "libruby",
        "perl",
    ];
    let is_loader = module.starts_with("ld-");
    let is_python_extension = module.contains(".cpython-");
    is_loader || is_python_extension || RUNTIMES.contains(&without_version(module))
}

/// The name of a module without its version: `python` for `python3.12`, `libc` for `libc.so.6`.
fn without_version(module: &str) -> &str {
    let name = module.split(".so").next().unwrap_or(module);
    name.trim_end_matches(|c: char| c.is_ascii_digit() || "._-".contains(c))
}

fn after<'a>(file: &'a str, mark: &str) -> Option<&'a str> {
    file.rsplit_once(mark).map(|(_, rest)| rest)
}

/// The path of a library's source file, from the library's name on. `None`: it is the user's own.
fn library_file(file: &str) -> Option<String> {
    if file.contains("/rustc/") || file.contains("/lib/rustlib/") {
        return after(file, "/library/").map(str::to_owned);
    }
    // `registry/src/INDEX/tantivy-0.24.0/src/..`
    if let Some(rest) = after(file, "/registry/src/") {
        return rest.split_once('/').map(|(_, rest)| rest.to_owned());
    }
    // `git/checkouts/tantivy-0123456789abcdef/0123456/src/..`
    if let Some(rest) = after(file, "/git/checkouts/") {
        let (name, rest) = rest.split_once('/')?;
        let (_, rest) = rest.split_once('/')?;
        let name = name.rsplit_once('-').map_or(name, |(name, _)| name);
        return Some(format!("{name}/{rest}"));
    }
    if let Some(rest) = after(file, "/pkg/mod/") {
        return Some(rest.to_owned());
    }
    if let Some(rest) = go_library(file) {
        return Some(rest.to_owned());
    }
    let headers = ["/usr/include/", "/usr/lib/gcc/"];
    let header = headers.iter().find_map(|dir| file.strip_prefix(dir));
    header.map(str::to_owned)
}

/// The file of a Go standard package, below `go` or `go-1*`: `/usr/lib/go-1.19/src/os/file.go`.
/// Other packages begin with a domain, which has a dot: `/home/me/go/src/github.com/..`.
fn go_library(file: &str) -> Option<&str> {
    let (root, rest) = file.split_once("/src/")?;
    let package = rest.split('/').next()?;
    let is_version = |rest: &str| rest.is_empty() || rest.starts_with("-1");
    let mut dirs = root.split('/');
    let is_go = dirs.any(|dir| dir.strip_prefix("go").is_some_and(is_version));
    (is_go && !package.contains('.')).then_some(rest)
}

fn own_file(file: &str, dir: Option<&str>) -> String {
    let relative = dir.and_then(|dir| file.strip_prefix(dir)?.strip_prefix('/'));
    let file = relative.unwrap_or(file);
    file.strip_prefix("./").unwrap_or(file).to_owned()
}

/// The bare name of a function: `save` for `<kv::Store<T> as kv::Save>::save::{{closure}}` and for
/// `kv::save(int)`.
fn short_name(name: &str) -> Option<String> {
    let mut plain = String::new();
    let mut depth = 0_u32;
    let mut last = ' ';
    for c in name.chars() {
        match c {
            '<' | '(' | '[' | '{' => depth += 1,
            '>' if last == '-' => {} // An arrow closes nothing.
            '>' | ')' | ']' | '}' => depth = depth.saturating_sub(1),
            _ if depth == 0 => plain.push(c),
            _ => {}
        }
        last = c;
    }
    // A part that the compiler split off a function keeps the function's name: `save.cold`.
    let plain = plain.split(['.', '@']).next()?;
    let plain = plain.strip_suffix(" const").unwrap_or(plain);
    // The return type of the function may come before its name.
    let mut segments = plain
        .rsplit("::")
        .filter_map(|s| s.split_whitespace().next_back());
    segments.next().map(str::to_owned)
}

/// The same for Go: `Save` for `example.com/kv.(*Store).Save.func1`.
fn short_go_name(name: &str) -> Option<String> {
    // Type parameters are in square brackets, and have dots and slashes of their own.
    let (before, rest) = name.split_once('[').unwrap_or((name, ""));
    let name = format!("{before}{}", rest.rsplit(']').next()?);
    let name = name.rsplit('/').next()?;
    let is_closure = |part: &str| {
        let number = part.strip_prefix("func").unwrap_or(part);
        number.bytes().all(|byte| byte.is_ascii_digit())
    };
    let named = name.rsplit('.').find(|part| !is_closure(part));
    named.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIBRARY: bool = true;
    const OWN: bool = false;

    #[test]
    fn names_are_short() {
        let check = |name: &str, short: &str| assert_eq!(short_name(name).as_deref(), Some(short));
        check("kv::save", "save");
        check("<kv::Store<T> as kv::Save>::save", "save");
        check("<kv::Store<T>>::save::{{closure}}::{{closure}}", "save");
        check("kv::Store::save::<fn(u8) -> Vec<u8>>", "save");
        check(
            "leveldb::DBImpl::Write(leveldb::WriteOptions const&, int)",
            "Write",
        );
        check("save.part.0.cold", "save");
        check("fsync", "fsync");
        check("pwrite@@GLIBC_2.2.5", "pwrite");
        check("void kv::save<int>(int) const", "save");
        assert_eq!(short_name("{closure#0}"), None);
        let check =
            |name: &str, short: &str| assert_eq!(short_go_name(name).as_deref(), Some(short));
        check("example.com/kv.(*Store).Save.func1", "Save");
        check("kv.(*Store[go.shape.int]).Save", "Save");
        check("main.Save[...]", "Save");
        check("main.main.func1.2", "main");
    }

    #[test]
    fn files_of_libraries_begin_with_their_name() {
        let check = |file: &str, place: &str, library| {
            let frame = with_line(file, 7, [Some("f"), None], Some("/home/me/kv"), "kv");
            assert_eq!(frame.place, format!("{place}:7 in f"));
            assert_eq!(frame.library, library, "{file}");
        };
        check("/home/me/kv/src/main.rs", "src/main.rs", OWN);
        check(
            "/home/me/kv-core/src/main.rs",
            "/home/me/kv-core/src/main.rs",
            OWN,
        );
        check(
            "/rustc/0123abcd/library/std/src/fs.rs",
            "std/src/fs.rs",
            LIBRARY,
        );
        check(
            "/home/me/.cargo/registry/src/index-0123/tantivy-0.24.0/src/lib.rs",
            "tantivy-0.24.0/src/lib.rs",
            LIBRARY,
        );
        check(
            "/home/me/.cargo/git/checkouts/tantivy-0123/4567/src/lib.rs",
            "tantivy/src/lib.rs",
            LIBRARY,
        );
        check(
            "/home/me/go/pkg/mod/go.etcd.io/bbolt@v1.3.6/db.go",
            "go.etcd.io/bbolt@v1.3.6/db.go",
            LIBRARY,
        );
        check("/go-kv/src/db/db.go", "/go-kv/src/db/db.go", OWN);
        check("/usr/lib/go-1.19/src/os/file.go", "os/file.go", LIBRARY);
        check(
            "/home/me/go/src/example.com/kv/kv.go",
            "/home/me/go/src/example.com/kv/kv.go",
            OWN,
        );
    }

    #[test]
    fn runtimes_have_any_version() {
        for module in [
            "libc.so.6",
            "libc-2.31.so",
            "ld-linux-x86-64.so.2",
            "python3.12",
            "perl",
        ] {
            assert!(is_runtime(module), "{module}");
        }
        // Many programs of users are called `node`, too.
        for module in ["perlin", "libcdb.so.1", "kv", "node"] {
            assert!(!is_runtime(module), "{module}");
        }
    }

    #[test]
    fn interpreters_name_their_functions() {
        let check = |name: &str, place: &str, library| {
            let frame = interpreted(name).unwrap();
            assert_eq!((&*frame.place, frame.library), (place, library));
        };
        check(
            "py::Store.save:/home/me/kv.py",
            "/home/me/kv.py in save",
            OWN,
        );
        check(
            "py::dump:/usr/lib/python3.12/json/__init__.py",
            "/usr/lib/python3.12/json/__init__.py in dump",
            LIBRARY,
        );
        check(
            "py::write:/x/lib/python3.12/site-packages/tinydb/storages.py",
            "tinydb/storages.py in write",
            LIBRARY,
        );
        check(
            "JS:~save /home/me/kv.js:3:14",
            "/home/me/kv.js:3 in save",
            OWN,
        );
        assert_eq!(interpreted("py_trampoline"), None);
    }
}
