//! Gives the values that adapters write very different sizes. The history has only their numbers.
//!
//! A padded value is its number, a colon, and letters that depend on the number. A value that comes back with
//! other letters is not restored to its number, so the checker sees a value that nobody wrote.

use afterimage_disk::rng::{SimRng, hash};
use afterimage_history::DataModel;
use serde_json::Value;

use crate::generate::requests::Request;

/// Most values stay small, because a long history of large ones is slow.
const LARGE_EVERY: u64 = 8;
const SMALL_BYTES: u64 = 16;
/// What is kept of a value whose padding is wrong.
const SHOWN_CHARS: usize = 24;

#[derive(Clone, Copy)]
pub(super) struct Padding {
    seed: u64,
    /// With 0, nothing is padded.
    bytes_max: u64,
}

impl Padding {
    pub fn new(seed: u64, bytes_max: u64) -> Self {
        Padding { seed, bytes_max }
    }

    /// The sizes of the large values are about log-uniform.
    fn padded(self, number: u64) -> String {
        let mut rng = SimRng::new(hash(&[self.seed, number]), "padding");
        let most = match rng.below(LARGE_EVERY) {
            0 => self.bytes_max >> rng.below((self.bytes_max / SMALL_BYTES).ilog2().into()),
            _ => SMALL_BYTES,
        };
        let mut text = format!("{number}:");
        let letters = text.len() as u64..rng.between(most / 2, most);
        text.extend(letters.map(|_| char::from(b'a' + rng.below(26) as u8)));
        text
    }

    /// The request's value as the adapter gets it.
    pub fn added_to(self, request: &Request) -> Value {
        let mut value = request.value.clone();
        match &mut value {
            _ if self.bytes_max == 0 => {}
            Value::Array(parts) if request.f == "txn" => {
                for part in parts {
                    self.add(&mut part[2]);
                }
            }
            value => self.add(value),
        }
        value
    }

    fn add(self, value: &mut Value) {
        // A value of `kv` is a text such as `7;`.
        let of_kv = (value.as_str()).and_then(|text| text.strip_suffix(';')?.parse().ok());
        if let Some(number) = of_kv {
            *value = (self.padded(number) + ";").into();
        } else if let Some(number) = value.as_u64() {
            *value = self.padded(number).into();
        } else if let Value::Array(parts) = value {
            for part in parts {
                self.add(part);
            }
        }
    }

    /// Turns each padded value of a result into the text of its number.
    pub fn remove_from(self, result: &mut Value, model: DataModel) {
        let index_in_part = match model {
            _ if self.bytes_max == 0 => return,
            DataModel::Log => 1,
            DataModel::ListAppend(_) => 2,
            DataModel::Linear(_) | DataModel::Collection(_) => return self.remove(result),
        };
        let parts = result.as_array_mut().into_iter().flatten();
        let values = parts.filter_map(|part| part.get_mut(index_in_part));
        values.for_each(|value| self.remove(value));
    }

    fn remove(self, value: &mut Value) {
        match value {
            Value::Array(parts) => parts.iter_mut().for_each(|part| self.remove(part)),
            Value::String(text) => {
                *text = Vec::from_iter(text.split(';').map(|it| self.plain(it))).join(";");
            }
            Value::Number(bare) => *value = self.plain(&bare.to_string()).into(),
            _ => {}
        }
    }

    fn plain(self, text: &str) -> String {
        let number = text.split_once(':').and_then(|(it, _)| it.parse().ok());
        match number {
            Some(number) if self.padded(number) == text => number.to_string(),
            _ if text.is_empty() => String::new(),
            _ => {
                let start = String::from_iter(text.chars().take(SHOWN_CHARS));
                format!("{start} ({} bytes, not as written)", text.len())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const PADDING: Padding = Padding {
        seed: 1,
        bytes_max: 4096,
    };

    #[test]
    fn sizes_range_from_a_few_bytes_to_the_limit() {
        let sizes = Vec::from_iter((1..1000).map(|number| PADDING.padded(number).len()));
        assert!(sizes.iter().all(|size| *size <= 4096));
        for range in [0..17, 17..256, 256..2048, 2048..4097] {
            assert!(sizes.iter().any(|size| range.contains(size)), "{range:?}");
        }
    }

    #[test]
    fn only_a_value_with_all_of_its_own_padding_is_restored() {
        for number in 1..100 {
            let text = PADDING.padded(number);
            let mut result = json!([["3", text], [4, format!("{text};{text};")]]);
            PADDING.remove_from(&mut result, DataModel::Log);
            let plain = number.to_string();
            let expected = json!([["3", plain], [4, format!("{plain};{plain};")]]);
            assert_eq!(result, expected);
            let cut = &text[..text.len() - 1];
            let changed = [format!("{cut}A"), format!("0{text}")];
            let mut wrong = json!([cut, changed[0], changed[1], plain, number]);
            PADDING.remove(&mut wrong);
            assert_eq!(wrong.to_string().matches("not as written").count(), 5);
        }
    }
}
