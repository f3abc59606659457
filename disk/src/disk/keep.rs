//! Lists which pending effects survive a power cut, in the text form that plans use.
//!
//! A pending effect is a change that no sync has made durable: a name operation, a length of a
//! file, or the data of one 512-byte sector. An *incarnation* is one run of the process.
//!
//! ```text
//! none      nothing survives
//! 5         the name operation (a rename, say) of the process's 5th mutating operation
//! 7[0-3,6]  these sectors of write 7, counted from the first one that it touched
//! 7#        the file's length after operation 7
//! 7#0       a length in the middle of write 7: see `Part::PartialSize`
//! 7g[1]     sector 1 of write 7 is in the file, but has the stale bytes of its new block
//! 2.9[0]    operation 9 of the 2nd incarnation since the last power cut, which was killed
//! ```
//! Commas join operations, and the parts of one follow each other: `5,7[0-3]#,2.9g[1]`.
//!
//! If a sector was written several times, only the newest surviving write is listed: it includes
//! the older ones. The same goes for lengths. Each surviving name operation is listed. Unlisted
//! effects are lost, and listed ones that are not pending are ignored.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// The operation that caused an effect. Ordered by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct OpId {
    /// The incarnation, counted from 1 since the last power cut. In a [`Keep`], the one that the
    /// power cut ended is 0 instead, so that most plans need not name it.
    pub boot: u32,
    /// The operation's number among the incarnation's mutating operations, from 1.
    pub n: u32,
}

impl Ord for OpId {
    fn cmp(&self, other: &Self) -> Ordering {
        // Number 0 is the latest incarnation: the subtraction turns it into `u32::MAX`.
        let time = |op: &OpId| (op.boot.wrapping_sub(1), op.n);
        time(self).cmp(&time(other))
    }
}

impl PartialOrd for OpId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for OpId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.boot > 0 {
            write!(f, "{}.", self.boot)?;
        }
        write!(f, "{}", self.n)
    }
}

/// The kind of an effect. One operation may have effects of several kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// The change of names: a create, unlink, rename or another one.
    Name,
    /// The data of one sector; the index counts from the operation's first.
    Sector(u32),
    /// The length that the file had in the middle of a write, always a multiple of 4096. If a write
    /// extends a file from 5000 to 13000 bytes, index 0 is the length 8192, and 1 is 12288.
    PartialSize(u32),
    /// The new length of the file, after the whole operation.
    Size,
    /// A newly allocated sector became part of the file, but its data was not written: it shows
    /// what the block held before.
    Garbage(u32),
}

/// What an effect changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Name,
    Data,
    Size,
}

impl Part {
    pub(crate) fn class(self) -> Class {
        match self {
            Part::Name => Class::Name,
            Part::Sector(_) | Part::Garbage(_) => Class::Data,
            Part::Size | Part::PartialSize(_) => Class::Size,
        }
    }

    pub(crate) fn is_garbage(self) -> bool {
        matches!(self, Part::Garbage(_))
    }

    fn index(self) -> Option<u32> {
        match self {
            Part::Sector(index) | Part::PartialSize(index) | Part::Garbage(index) => Some(index),
            Part::Name | Part::Size => None,
        }
    }
}

/// One pending effect: the smallest change that a power cut can keep or lose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Unit {
    pub op: OpId,
    pub part: Part,
}

impl Unit {
    /// The id that plans and reports use, in which the `running` incarnation has number 0.
    pub(super) fn for_plans(mut self, running: u32) -> Unit {
        if self.op.boot == running {
            self.op.boot = 0;
        }
        self
    }
}

/// Which pending effects survive a power cut. Everything else is lost. The text form is at the top
/// of this file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Keep {
    units: BTreeSet<Unit>,
}

impl Keep {
    pub fn contains(&self, unit: Unit) -> bool {
        self.units.contains(&unit)
    }

    pub fn insert(&mut self, unit: Unit) {
        self.units.insert(unit);
    }

    pub fn remove(&mut self, unit: Unit) {
        self.units.remove(&unit);
    }

    /// The units, in the order of the operations.
    pub fn units(&self) -> impl Iterator<Item = Unit> + '_ {
        self.units.iter().copied()
    }
}

impl FromIterator<Unit> for Keep {
    fn from_iter<I: IntoIterator<Item = Unit>>(units: I) -> Self {
        Keep {
            units: units.into_iter().collect(),
        }
    }
}

impl fmt::Display for Keep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.units.is_empty() {
            return f.write_str("none");
        }
        let units: Vec<Unit> = self.units().collect();
        let mut separator = "";
        for of_op in units.chunk_by(|a, b| a.op == b.op) {
            // A name change is written as a bare number, so it needs an item of its own: `7,7#`.
            // It sorts first, because it is the first variant of `Part`.
            if of_op[0].part == Part::Name {
                write!(f, "{separator}{}", of_op[0].op)?;
                separator = ",";
            }
            if of_op.iter().any(|unit| unit.part != Part::Name) {
                write!(f, "{separator}{}", of_op[0].op)?;
                separator = ",";
                let parts: Vec<Part> = of_op.iter().map(|unit| unit.part).collect();
                write_ranges(f, &parts, Part::Sector, ["[", "-", ",", "]"])?;
                for unit in of_op {
                    match unit.part {
                        Part::PartialSize(index) => write!(f, "#{index}")?,
                        Part::Size => f.write_str("#")?,
                        Part::Name | Part::Sector(_) | Part::Garbage(_) => (),
                    }
                }
                write_ranges(f, &parts, Part::Garbage, ["g[", "-", ",", "]"])?;
            }
        }
        Ok(())
    }
}

/// Writes the indexes of the parts of one `kind` with the given punctuation, for example `[0-3,5]`.
/// Writes nothing if there are none. The parts must be sorted.
pub(crate) fn write_ranges(
    f: &mut fmt::Formatter<'_>,
    parts: &[Part],
    kind: fn(u32) -> Part,
    [open, dash, comma, close]: [&str; 4],
) -> fmt::Result {
    let index_of = |part: &Part| part.index().filter(|index| kind(*index) == *part);
    let indexes: Vec<u32> = parts.iter().filter_map(index_of).collect();
    if indexes.is_empty() {
        return Ok(());
    }
    let mut separator = open;
    for run in indexes.chunk_by(|a, b| a + 1 == *b) {
        write!(f, "{separator}{}", run[0])?;
        if let [_, .., last] = run {
            write!(f, "{dash}{last}")?;
        }
        separator = comma;
    }
    f.write_str(close)
}

impl FromStr for Keep {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "none" {
            return Ok(Keep::default());
        }
        let mut parser = Parser { rest: text };
        let mut keep = Keep::default();
        parser
            .items(&mut keep)
            .map_err(|what| format!("keep={text}: {what}, at {:?}", parser.rest))?;
        Ok(keep)
    }
}

struct Parser<'a> {
    rest: &'a str,
}

/// The most sectors in one range, so that `[0-4294967295]` can't exhaust the memory.
const RANGE_SECTORS_MAX: u32 = 1 << 21;

impl Parser<'_> {
    fn items(&mut self, keep: &mut Keep) -> Result<(), &'static str> {
        loop {
            self.item(keep)?;
            if self.rest.is_empty() {
                return Ok(());
            }
            self.expect(",")?;
        }
    }

    fn item(&mut self, keep: &mut Keep) -> Result<(), &'static str> {
        let first = self.number()?;
        let op = if self.eat(".") {
            if first == 0 {
                return Err("incarnations count from 1");
            }
            let n = self.number()?;
            OpId { boot: first, n }
        } else {
            OpId { boot: 0, n: first }
        };
        let mut insert = |part| keep.insert(Unit { op, part });
        let mut bare = true;
        loop {
            if self.eat("[") {
                self.ranges(|index| insert(Part::Sector(index)))?;
            } else if self.eat("g[") {
                self.ranges(|index| insert(Part::Garbage(index)))?;
            } else if self.eat("#") {
                let part = if self.rest.starts_with(|next: char| next.is_ascii_digit()) {
                    Part::PartialSize(self.number()?)
                } else {
                    Part::Size
                };
                insert(part);
            } else {
                break;
            }
            bare = false;
        }
        if bare {
            insert(Part::Name);
        }
        Ok(())
    }

    fn ranges(&mut self, mut found: impl FnMut(u32)) -> Result<(), &'static str> {
        loop {
            let first = self.number()?;
            let last = if self.eat("-") { self.number()? } else { first };
            if first > last || last - first > RANGE_SECTORS_MAX {
                return Err("not a range of sectors");
            }
            (first..=last).for_each(&mut found);
            if self.eat("]") {
                return Ok(());
            }
            self.expect(",")?;
        }
    }

    fn number(&mut self) -> Result<u32, &'static str> {
        let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let (number, rest) = self.rest.split_at(digits);
        let number = number.parse().map_err(|_| "expected a number")?;
        self.rest = rest;
        Ok(number)
    }

    fn eat(&mut self, token: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(token) else {
            return false;
        };
        self.rest = rest;
        true
    }

    fn expect(&mut self, token: &'static str) -> Result<(), &'static str> {
        if self.eat(token) {
            Ok(())
        } else {
            Err("unexpected text")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_value_agree() {
        fn check(text: &str, canonical: &str) {
            let keep: Keep = text.parse().unwrap();
            assert_eq!(keep.to_string(), canonical, "from {text}");
            assert_eq!(canonical.parse::<Keep>().unwrap(), keep);
        }
        check("none", "none");
        check("5", "5");
        check("9,5", "5,9");
        check("7[0-3]#", "7[0-3]#");
        check("7#,7[3],7[0,1,2]", "7[0-3]#");
        check("7[0,2-4,9]", "7[0,2-4,9]");
        check("9g[0-1],5,7[0]g[1]", "5,7[0]g[1],9g[0-1]");
        check("2.5,5,1.7#", "1.7#,2.5,5");
        check("7,7#", "7,7#");
        check("7#1[2]#0#", "7[2]#0#1#");
        // The end of a file of 64 GiB, cut off.
        check("7[134217720-134217727]", "7[134217720-134217727]");
    }

    #[test]
    fn invalid_text_is_refused() {
        for text in [
            "",
            "all",
            "5,",
            ",5",
            "7[",
            "7[]",
            "7[3-1]",
            "7g",
            "0.7",
            "x",
            "5 6",
            "7[0-4294967295]",
            "99999999999",
            "1.",
            "none,5",
        ] {
            assert!(text.parse::<Keep>().is_err(), "{text:?}");
        }
    }
}
