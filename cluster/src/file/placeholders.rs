//! Fills in the placeholders of a cluster file, and finds misspelt ones. Those can't be refused,
//! because a command may have braces of its own.

use std::ops::Range;

use afterimage_sim::plan::seed_file::line_of;

use crate::model::GuestRole;

const KNOWN: [&str; 5] = ["name", "id", "address", "data", "nodes"];
const WORD_BYTES_MAX: usize = 30;

pub const DATA: &str = "{data}";

/// What the placeholders of one machine stand for.
#[derive(Clone, Copy)]
pub struct Placeholders<'a> {
    pub role: GuestRole,
    pub name: &'a str,
    pub id: u8,
    pub data: &'a str,
    pub nodes: &'a str,
    /// The commands of images come from elsewhere, so their `${name}` is a variable of the shell.
    pub spares_variables: bool,
}

fn places<'a>(
    text: &'a str,
    placeholder: &'a str,
    spares_variables: bool,
) -> impl Iterator<Item = usize> {
    let all = text.match_indices(placeholder).map(|(at, _)| at);
    all.filter(move |at| !(spares_variables && text[..*at].ends_with('$')))
}

fn replace(text: &str, placeholder: &str, value: &str, spares_variables: bool) -> String {
    let (mut done, mut from) = (String::new(), 0);
    for at in places(text, placeholder, spares_variables) {
        done.extend([&text[from..at], value]);
        from = at + placeholder.len();
    }
    done + &text[from..]
}

/// Fills in `{data}` once the volumes of the program's image are known.
pub fn fill_data_of_image(word: &str, dir: &str) -> String {
    replace(word, DATA, dir, true)
}

impl Placeholders<'_> {
    pub fn fill(&self, word: &str) -> String {
        let (id, address) = (self.id.to_string(), self.role.address().to_string());
        let values: [&str; KNOWN.len()] = [self.name, &id, &address, self.data, self.nodes];
        (KNOWN.iter().zip(values)).fold(word.to_owned(), |word, (name, value)| {
            replace(&word, &format!("{{{name}}}"), value, self.spares_variables)
        })
    }
}

/// The first placeholder in a text for an image that is meant to have none.
pub fn find(text: &str) -> Option<String> {
    let mut all = KNOWN.iter().map(|name| format!("{{{name}}}"));
    all.find(|placeholder| places(text, placeholder, true).next().is_some())
}

/// A note for each single word in braces within this part of the file, unless it is a placeholder,
/// a variable of the shell or a part of a template.
pub fn notes(text: &str, span: Range<usize>) -> Vec<String> {
    let part = &text[span.clone()];
    let unknown = part.match_indices('{').filter_map(|(at, _)| {
        let (word, _) = part[at + 1..].split_once('}')?;
        let is_word = word.len() <= WORD_BYTES_MAX
            && word.starts_with(|c: char| c.is_ascii_alphabetic())
            && word
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
        let is_foreign = part[..at].ends_with(['$', '{', '%']);
        (is_word && !is_foreign && !KNOWN.contains(&word)).then_some((at, word))
    });
    let note = |(at, word)| {
        format!(
            "line {}: `{{{word}}}` stays as it is; the placeholders are {{{}}}",
            line_of(text, span.start + at),
            KNOWN.join("}, {"),
        )
    };
    unknown.map(note).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_single_unknown_word_is_a_misspelt_placeholder() {
        let text = "{name} ${HOME} {{x}} %{pid} {} {1} {a,b} {print $1}\n{adress}:1 {Data} {é";
        let found = super::notes(text, 0..text.len());
        let starts = Vec::from_iter(found.iter().map(|it| it.split(" stays").next().unwrap()));
        assert_eq!(starts, ["line 2: `{adress}`", "line 2: `{Data}`"]);
    }
}
