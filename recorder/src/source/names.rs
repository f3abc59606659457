//! Symbolizes recorded stacks: turns addresses into function names and source lines. This is slow,
//! so it is done after the program has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use addr2line::Context;
use gimli::{DwarfSections, EndianSlice, LittleEndian, SectionId};
use object::{
    CompressedFileRange, CompressionFormat, Object, ObjectSection, ObjectSymbol, ReadCache,
};

use super::module::Modules;
use super::unwind::Site;
use crate::recording::Frame;
use afterimage_disk::recording::place;

/// The frames of each stack.
pub(super) fn of(stacks: Vec<Vec<Site>>, modules: &Modules) -> Vec<Vec<Frame>> {
    let paths = modules.paths();
    let mut in_modules = vec![BTreeSet::new(); paths.len()];
    let mut generated = BTreeMap::<u32, BTreeSet<u64>>::new();
    for site in stacks.iter().flatten() {
        match *site {
            Site::Module { number, address } => in_modules[number as usize].insert(address),
            Site::Generated { pid, address } => generated.entry(pid).or_default().insert(address),
        };
    }
    let mut frames = BTreeMap::new();
    for (number, (path, addresses)) in (0..).zip(paths.iter().zip(in_modules)) {
        for (address, found) in in_module(path, modules.is_runtime(path), &addresses) {
            frames.insert(Site::Module { number, address }, found);
        }
    }
    for (pid, addresses) in generated {
        for (address, found) in in_generated_code(pid, &addresses) {
            frames.insert(Site::Generated { pid, address }, found);
        }
    }
    let frames_of = |sites: &Vec<Site>| sites.iter().flat_map(|site| &frames[site]).collect();
    stacks.iter().map(frames_of).map(mark_libraries).collect()
}

/// If the program's own lines are known, a function without a line belongs to a library, perhaps
/// one that is linked into the program. If an interpreter names the program's functions, all others
/// belong to the interpreter.
fn mark_libraries(stack: Vec<&NamedFrame>) -> Vec<Frame> {
    let own = stack.iter().filter(|found| !found.frame.library);
    let best = own.map(|found| found.named_by).max();
    let marked = |found: &NamedFrame| Frame {
        place: found.frame.place.clone(),
        library: found.frame.library || best.is_some_and(|best| found.named_by < best),
    };
    stack.into_iter().map(marked).collect()
}

struct NamedFrame {
    frame: Frame,
    named_by: NamedBy,
}

/// Where a frame's name comes from. `mark_libraries` relies on the order: the best comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum NamedBy {
    Symbol,
    Line,
    Interpreter,
}

/// The frames at these addresses of one binary. Inlining gives an address several of them.
fn in_module(
    path: &Path,
    is_runtime: bool,
    addresses: &BTreeSet<u64>,
) -> BTreeMap<u64, Vec<NamedFrame>> {
    if addresses.is_empty() {
        return BTreeMap::new();
    }
    let module = path.file_name().unwrap_or_default().to_string_lossy();
    // Skip the debug information of a language runtime: reports hide its frames, and reading it can
    // take longer than the recorded program ran.
    let wants_lines = !is_runtime && !place::is_runtime(&module);
    let names = Names::read(path, addresses, wants_lines).unwrap_or_default();
    let dwarf = names
        .lines
        .borrow_with_sup(names.shared.as_ref(), |section| {
            EndianSlice::new(section, LittleEndian)
        });
    let lines = Context::from_dwarf(dwarf).ok();
    let frames = addresses.iter().map(|&address| {
        let mangled = names.symbol(address);
        let demangled = mangled.map(|name| addr2line::demangle_auto(name.into(), None));
        let symbol = demangled.as_deref();
        let mut frames = lines
            .as_ref()
            .and_then(|lines| with_lines(lines, address, symbol, &module))
            .unwrap_or_default();
        if frames.is_empty() {
            let mut frame = place::without_line(symbol, &module, address);
            frame.library |= is_runtime;
            frames.push(NamedFrame {
                frame,
                named_by: NamedBy::Symbol,
            });
        }
        (address, frames)
    });
    frames.collect()
}

type Bytes<'a> = EndianSlice<'a, LittleEndian>;

/// The frames at an address according to the DWARF debug information, the innermost first.
fn with_lines(
    lines: &Context<Bytes<'_>>,
    address: u64,
    symbol: Option<&str>,
    module: &str,
) -> Option<Vec<NamedFrame>> {
    let unit = lines.find_dwarf_and_unit(address).skip_all_loads();
    let dir = unit.and_then(|unit| Some(unit.comp_dir?.to_string_lossy()));
    let mut found = lines.find_frames(address).skip_all_loads().ok()?;
    let mut frames = Vec::new();
    while let Ok(Some(frame)) = found.next() {
        let Some((file, line)) = frame.location.and_then(|at| Some((at.file?, at.line?))) else {
            continue;
        };
        let function = frame.function.as_ref();
        let function = function.and_then(|name| Some(name.demangle().ok()?.into_owned()));
        frames.push((file, line, function));
    }
    let outermost = frames.len().saturating_sub(1);
    let frames = (0..).zip(frames).map(|(n, (file, line, function))| {
        // All functions but the outermost were inlined: the symbol is not theirs.
        let name_choices = [function.as_deref(), symbol.filter(|_| n == outermost)];
        NamedFrame {
            frame: place::with_line(file, line, name_choices, dir.as_deref(), module),
            named_by: NamedBy::Line,
        }
    });
    Some(frames.collect())
}

/// What a binary, or the file with its debug information, says about its addresses.
#[derive(Default)]
struct Names {
    lines: DwarfSections<Vec<u8>>,
    /// Debug information that several binaries share, from a file of its own.
    shared: Option<DwarfSections<Vec<u8>>>,
    symbols: BTreeMap<u64, Symbol>,
}

struct Symbol {
    end: u64,
    name: String,
}

impl Names {
    fn read(path: &Path, addresses: &BTreeSet<u64>, wants_lines: bool) -> Option<Names> {
        // The file is not mapped: the program has ended, so its user may already be overwriting it.
        let binary = fs::File::open(path).ok()?;
        let bytes = ReadCache::new(&binary);
        let own = object::File::parse(&bytes).ok()?;
        let mut names = Names::default();
        names.add_symbols(&own, addresses);
        if !wants_lines {
            return Some(names);
        }
        let Some(debug) = debug_file(&own) else {
            names.lines = sections(&own, &binary);
            return Some(names);
        };
        let separate = fs::File::open(&debug).ok()?;
        let bytes = ReadCache::new(&separate);
        let file = object::File::parse(&bytes).ok()?;
        names.add_symbols(&file, addresses);
        names.lines = sections(&file, &separate);
        names.shared = shared_file(&file, &debug);
        Some(names)
    }

    fn add_symbols<'a>(&mut self, file: &impl Object<'a>, addresses: &BTreeSet<u64>) {
        for symbol in file.symbols().chain(file.dynamic_symbols()) {
            let (start, size) = (symbol.address(), symbol.size());
            let end = start.saturating_add(size);
            let Some(Ok(name)) = addresses.range(start..end).next().map(|_| symbol.name()) else {
                continue;
            };
            // One function may have several names: `fsync` is preferred to `__fsync`.
            let rank = |name: &str| (name.starts_with('_'), name.len(), name.to_owned());
            let known = self.symbols.get(&start);
            if symbol.is_definition() && known.is_none_or(|old| rank(name) < rank(&old.name)) {
                let name = name.to_owned();
                self.symbols.insert(start, Symbol { end, name });
            }
        }
    }

    fn symbol(&self, address: u64) -> Option<&str> {
        let (_, symbol) = self.symbols.range(..=address).next_back()?;
        (address < symbol.end).then_some(&*symbol.name)
    }
}

/// Distributions install debug information in separate files, named after the build id.
fn debug_file<'a>(own: &impl Object<'a>) -> Option<PathBuf> {
    let id = own.build_id().ok()??;
    let (first, rest) = id.split_first()?;
    let rest: String = rest.iter().map(|byte| format!("{byte:02x}")).collect();
    let path = format!("/usr/lib/debug/.build-id/{first:02x}/{rest}.debug");
    Some(PathBuf::from(path)).filter(|path| path.exists())
}

fn shared_file<'a>(debug: &impl Object<'a>, path: &Path) -> Option<DwarfSections<Vec<u8>>> {
    let (name, _) = debug.gnu_debugaltlink().ok()??;
    let path = path.canonicalize().ok()?;
    let path = path.parent()?.join(str::from_utf8(name).ok()?);
    let shared = fs::File::open(path).ok()?;
    let bytes = ReadCache::new(&shared);
    Some(sections(&object::File::parse(&bytes).ok()?, &shared))
}

/// The sections that name lines and functions.
fn sections<'a>(parsed: &impl Object<'a>, file: &fs::File) -> DwarfSections<Vec<u8>> {
    let load = |id: SectionId| {
        // These are about variables, types and macros.
        let is_needed = !matches!(
            id,
            SectionId::DebugLoc
                | SectionId::DebugLocLists
                | SectionId::DebugMacro
                | SectionId::DebugMacinfo
                | SectionId::DebugNames
                | SectionId::DebugTypes
        );
        let mut data = Vec::new();
        if is_needed
            && let Some(section) = parsed.section_by_name(id.name())
            && let Ok(range) = section.compressed_file_range()
            && let Some(found) = read_section(file, range)
        {
            data = found;
        }
        Ok::<_, !>(data)
    };
    let Ok(sections) = DwarfSections::load(load);
    sections
}

/// A `ReadCache` would keep a second copy, and an unoptimized build would zero it byte by byte.
fn read_section(file: &fs::File, range: CompressedFileRange) -> Option<Vec<u8>> {
    if range.compressed_size > file.metadata().ok()?.len() {
        return None;
    }
    let mut stored = vec![0; usize::try_from(range.compressed_size).ok()?];
    file.read_exact_at(&mut stored, range.offset).ok()?;
    if range.format == CompressionFormat::None {
        return Some(stored);
    }
    let compressed = CompressedFileRange { offset: 0, ..range }.data(&*stored);
    Some(compressed.ok()?.decompress().ok()?.into_owned())
}

/// Names run-time generated code from the interpreter's perf map, with lines `ADDRESS SIZE NAME`.
fn in_generated_code(pid: u32, addresses: &BTreeSet<u64>) -> BTreeMap<u64, Vec<NamedFrame>> {
    let text = fs::read(format!("/tmp/perf-{pid}.map")).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let mut names = BTreeMap::new();
    for line in text.lines() {
        let hex = |word| u64::from_str_radix(word, 16).ok();
        let mut words = line.splitn(3, ' ');
        let start = words.next().and_then(hex);
        let size = words.next().and_then(hex);
        let (Some(start), Some(size), Some(name)) = (start, size, words.next()) else {
            continue;
        };
        // Later lines are for newer functions, which may have replaced others at the same address.
        for address in addresses.range(start..start.saturating_add(size)) {
            names.insert(*address, name);
        }
    }
    let frames = addresses.iter().map(|address| {
        let frame = names.get(address).and_then(|name| place::interpreted(name));
        let found = frame.map(|frame| NamedFrame {
            frame,
            named_by: NamedBy::Interpreter,
        });
        (*address, found.into_iter().collect())
    });
    frames.collect()
}
