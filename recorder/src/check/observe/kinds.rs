//! Tells which printed lines read alike.

/// The *kind* of a line is its first word after those with which all lines of a run begin, such as a
/// time and `INFO`. All words with a digit count as one.
pub(super) struct Kinds<'a> {
    prefix: Vec<&'a str>,
}

impl<'a> Kinds<'a> {
    pub fn of(lines: &[&'a str]) -> Self {
        let mut prefix = Vec::from_iter(lines.first().into_iter().flat_map(|line| words(line)));
        for line in lines {
            let shared = prefix
                .iter()
                .zip(words(line))
                .take_while(|(one, other)| **one == *other);
            prefix.truncate(shared.count());
        }
        Kinds { prefix }
    }

    pub fn has_prefix(&self) -> bool {
        !self.prefix.is_empty()
    }

    /// Also says how much of the prefix the line has, because it may be of another run.
    pub fn kind<'l>(&self, line: &'l str) -> (usize, &'l str) {
        let shared = self.prefix.iter().zip(words(line));
        let shared = shared.take_while(|(one, other)| **one == *other).count();
        (shared, words(line).nth(shared).unwrap_or_default())
    }
}

/// All words with a digit count as one.
pub(crate) fn first_word(line: &str) -> &str {
    words(line).next().unwrap_or_default()
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    let plain = |word| {
        if str::contains(word, char::is_numeric) {
            "0"
        } else {
            word
        }
    };
    line.split_whitespace().map(plain)
}
