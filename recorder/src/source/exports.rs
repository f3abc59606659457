//! Looks up the dynamic symbols by which `runtime.rs` recognizes and reads a language's runtime, and
//! the table of `tasks.rs`.

use std::collections::BTreeMap;

use object::{Object, ObjectSection};

/// The size of `Elf64_Sym`.
const ENTRY: usize = 24;

/// The addresses of those of the symbols that the binary defines.
pub(super) fn of<'a>(file: &impl Object<'a>) -> BTreeMap<&'static str, u64> {
    let section = |name| file.section_by_name(name)?.data().ok();
    let (Some(symbols), Some(names)) = (section(".dynsym"), section(".dynstr")) else {
        return BTreeMap::new();
    };
    let wanted: Vec<_> = super::runtime::symbols()
        .chain([super::tasks::SYMBOL])
        .collect();
    let exports = symbols.as_chunks::<ENTRY>().0.iter().filter_map(|entry| {
        let name = names.get(u32::from_le_bytes(*entry.first_chunk()?) as usize..)?;
        let is_it = |it: &str| name.get(it.len()) == Some(&0) && name.starts_with(it.as_bytes());
        let name = wanted.iter().find(|it| is_it(it))?;
        let is_defined = entry[6..8] != [0, 0];
        is_defined.then_some((*name, u64::from_le_bytes(*entry[8..].first_chunk()?)))
    });
    exports.collect()
}
