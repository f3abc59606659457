//! The functions of the test's executable, by name. A stripped one has none.

use std::io;
use std::ops::Range;
use std::sync::LazyLock;

use object::elf::{FileHeader64, SHT_SYMTAB, STT_FUNC};
use object::read::elf::{FileHeader, SectionHeader};
use object::{LittleEndian, ReadCache};

use super::atomics::Module;

pub(super) static SYMBOLS: LazyLock<Symbols> = LazyLock::new(|| {
    Symbols::read()
        .unwrap_or_else(|error| panic!("the test can't read its own executable: {error}"))
});

#[derive(Default)]
pub(super) struct Symbols {
    /// The addresses of each in this process, and where its name begins.
    functions: Vec<(Range<usize>, usize)>,
    /// C strings.
    names: Vec<u8>,
}

impl Symbols {
    #[allow(clippy::disallowed_methods, reason = "it is the kernel's own file")]
    fn read() -> Result<Self, Box<dyn std::error::Error>> {
        let (file, endian) = (
            &ReadCache::new(std::fs::File::open("/proc/self/exe")?),
            LittleEndian,
        );
        let sections = FileHeader64::parse(file)?.sections(endian, file)?;
        let table = sections.symbols(endian, file, SHT_SYMTAB)?;
        if table.is_empty() {
            return Ok(Symbols::default());
        }
        let base = Module::Executable
            .locate()
            .ok_or(io::Error::other("it is not loaded"))?
            .base;
        let functions = table
            .iter()
            .filter(|it| it.st_type() == STT_FUNC)
            .map(|it| {
                let start = base + it.st_value.get(endian) as usize;
                (
                    start..start + it.st_size.get(endian) as usize,
                    it.st_name.get(endian) as usize,
                )
            });
        let names = sections
            .section(table.string_section())?
            .data(endian, file)?
            .to_vec();
        Ok(Symbols {
            functions: functions.collect(),
            names,
        })
    }

    fn name(&self, at: usize) -> &str {
        let name = std::ffi::CStr::from_bytes_until_nul(&self.names[at..]);
        name.map_or("", |it| it.to_str().unwrap_or_default())
    }

    /// The functions whose mangled names contain `part`.
    pub fn containing(&self, part: &std::ffi::CStr) -> Vec<Range<usize>> {
        // SAFETY: both are C strings. libc's search is optimized even in a test's build.
        let has_it = |at: usize| {
            !unsafe { libc::strstr(self.names[at..].as_ptr().cast(), part.as_ptr()) }.is_null()
        };
        Vec::from_iter(
            self.functions
                .iter()
                .filter(|it| has_it(it.1))
                .map(|it| it.0.clone()),
        )
    }

    /// The mangled name of the function with this return address, or an empty one.
    pub fn caller(&self, address: usize) -> &str {
        let found = self
            .functions
            .iter()
            .find(|(code, _)| code.start < address && address <= code.end);
        found.map_or("", |(_, at)| self.name(*at))
    }
}
