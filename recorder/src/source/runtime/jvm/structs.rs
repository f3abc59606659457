//! Reads the tables in which HotSpot describes its own structures for debuggers.

use std::collections::BTreeMap;

use super::Reader;
use crate::source::memory::Maps;

// The sizes of `VMStructEntry` and `VMTypeEntry`.
const FIELD_ENTRY: u64 = 48;
const TYPE_ENTRY: u64 = 40;
const ENTRIES_MAX: u64 = 1 << 14;

/// Classes between which fields have moved, and the name that stands for both here.
const ALIASES: [(&str, &str); 4] = [
    ("Thread", "JavaThread"),
    ("CompiledMethod", "nmethod"),
    ("CodeBlob", "nmethod"),
    ("GenericGrowableArray", "GrowableArrayBase"),
];

/// `Class::field` gives the offset of a field, or the address of a static one. `Class` gives a size.
#[derive(Debug)]
pub(super) struct Structs(BTreeMap<String, u64>);

impl Structs {
    pub fn read(memory: &mut Reader<'_>, maps: &Maps) -> Option<Structs> {
        let mut all = BTreeMap::new();
        let fields = memory.pointer(maps.export("gHotSpotVMStructs")?)?;
        for entry in (0..ENTRIES_MAX).map(|n| fields + n * FIELD_ENTRY) {
            let Some(class) = name(memory, entry) else {
                break;
            };
            let alias = ALIASES.iter().find(|(name, _)| *name == class);
            let class = alias.map_or(&*class, |(_, alias)| alias);
            let field = name(memory, entry + 8)?;
            let is_static = memory.number::<4>(entry + 24)? != 0;
            let value = memory.word(entry + if is_static { 40 } else { 32 })?;
            all.insert(format!("{class}::{field}"), value);
        }
        let types = memory.pointer(maps.export("gHotSpotVMTypes")?)?;
        for entry in (0..ENTRIES_MAX).map(|n| types + n * TYPE_ENTRY) {
            let Some(class) = name(memory, entry) else {
                break;
            };
            all.insert(class, memory.word(entry + 32)?);
        }
        Some(Structs(all))
    }

    pub fn get(&self, name: &str) -> Option<u64> {
        self.0.get(name).copied()
    }
}

fn name(memory: &mut Reader<'_>, field: u64) -> Option<String> {
    let at = memory.pointer(field)?;
    memory.c_string(at)
}
