//! What the state machines of a run have answered and shown after each command. The first to get
//! there sets the record, and all others must match it.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;

use crate::Index;

const SHOWN_BYTES_MAX: usize = 160;

/// Each answer or view, after its description.
pub type Readings = Vec<(String, Reading)>;

/// A value of `Simulation::compare`. Equal ones may be printed differently, as hash maps are.
pub trait View: Any + fmt::Debug + Send {
    fn equals(&self, other: &dyn Any) -> bool;
}

impl<V: Any + fmt::Debug + Send + PartialEq> View for V {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

pub enum Reading {
    Answer(Vec<u8>),
    View(Box<dyn View>),
}

impl Reading {
    fn bytes(&self) -> Vec<u8> {
        match self {
            Reading::Answer(bytes) => bytes.clone(),
            Reading::View(view) => format!("{view:?}").into(),
        }
    }
}

impl PartialEq for Reading {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Reading::Answer(own), Reading::Answer(other)) => own == other,
            (Reading::View(own), Reading::View(other)) => own.equals(&**other),
            _ => false,
        }
    }
}

#[derive(Default)]
pub struct Replicas {
    pub commands: BTreeMap<Index, Vec<u8>>,
    /// With the replica that has given them. After a command, its own answer comes last.
    readings: BTreeMap<Index, (String, Readings)>,
    /// The user's bytes that are too large for the small disks and thin links of a run.
    parcels: Vec<Vec<u8>>,
}

impl Replicas {
    pub fn compare(&mut self, at: Index, replica: &str, readings: Readings) -> Result<(), String> {
        let Some((first, expected)) = self.readings.get(&at) else {
            self.readings.insert(at, (replica.to_owned(), readings));
            return Ok(());
        };
        match expected
            .iter()
            .zip(&readings)
            .rfind(|(old, new)| old != new)
        {
            None => Ok(()),
            Some(((what, old), (_, new))) => {
                let [old, new] = contrast(&old.bytes(), &new.bytes());
                Err(format!(
                    "{}: {what} is {old} on {first}, but {new} on {replica}",
                    self.place(at)
                ))
            }
        }
    }

    pub fn place(&self, at: Index) -> String {
        match self.commands.get(&at) {
            Some(command) => format!("after entry {at}, the command {}", show(command)),
            None => "before the first command".to_owned(),
        }
    }

    pub fn answer(&self, at: Index) -> Option<&[u8]> {
        match &self.readings.get(&at)?.1.last()?.1 {
            Reading::Answer(bytes) => Some(bytes),
            Reading::View(_) => None,
        }
    }

    /// Otherwise the comparisons have shown nothing about the state.
    pub fn has_changed(&self) -> bool {
        let mut all = self.readings.values().map(|(_, readings)| readings);
        let initial = all.next();
        all.any(|later| initial.is_some_and(|initial| !later.starts_with(initial)))
    }

    /// What goes through the server in place of these bytes.
    pub fn pack(&mut self, bytes: &[u8], bytes_max: usize) -> Vec<u8> {
        if bytes.len() <= bytes_max {
            return [b"=", bytes].concat();
        }
        // All replicas must give the same answer.
        let known = self.parcels.iter().rposition(|parcel| parcel == bytes);
        let number = known.unwrap_or(self.parcels.len());
        self.parcels.extend(known.is_none().then(|| bytes.to_vec()));
        [&b"@"[..], &number.to_le_bytes()].concat()
    }

    pub fn unpack(&self, packed: &[u8]) -> Vec<u8> {
        match packed {
            [b'=', bytes @ ..] => bytes.to_vec(),
            [b'@', number @ ..] => {
                self.parcels[usize::from_le_bytes(number.try_into().unwrap())].clone()
            }
            _ => panic!("the server has made up {}", show(packed)),
        }
    }
}

pub fn show(bytes: &[u8]) -> String {
    let (front, rest) = bytes.split_at(bytes.len().min(SHOWN_BYTES_MAX));
    let text = str::from_utf8(front)
        .ok()
        .filter(|text| !text.contains(char::is_control));
    let text = text.map_or_else(|| front.escape_ascii().to_string(), str::to_owned);
    format!("`{text}`{}", if rest.is_empty() { "" } else { "..." })
}

/// Both, from shortly before their first difference.
pub fn contrast(one: &[u8], other: &[u8]) -> [String; 2] {
    let same = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    let skipped = same.saturating_sub(SHOWN_BYTES_MAX / 2);
    [one, other].map(|bytes| {
        format!(
            "{}{}",
            if skipped > 0 { "..." } else { "" },
            show(&bytes[skipped..])
        )
    })
}
