//! Splits a `command` or an `entrypoint` that is one string. Compose does that with go-shellwords, which
//! differs from a shell.

pub struct Words {
    pub words: Vec<String>,
    /// The operator, such as `&`, from which on Compose ignores the line.
    pub ends_at: Option<char>,
}

/// `None` if a quote or a parenthesis has no partner.
pub fn split(line: &str) -> Option<Words> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    // The sign that will close the present quote or substitution. A substitution stays as it is written.
    let mut closer = None;
    let mut ends_at = None;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        let mut kept = Some(c);
        match (closer, c) {
            (Some('\'' | '"'), _) if closer == Some(c) => (closer, kept) = (None, None),
            (Some('\''), _) => {}
            (_, '\\') => {
                kept = Some(match chars.next()? {
                    't' => '\t',
                    'n' => '\n',
                    other => other,
                });
            }
            (Some(_), _) if closer == Some(c) => closer = None,
            (Some(_), _) => {}
            (None, ' ' | '\t' | '\r' | '\n') => {
                words.extend(word.take());
                continue;
            }
            (None, '\'' | '"') => (closer, kept) = (Some(c), None),
            (None, '`') => closer = Some(c),
            (None, '(') if word.as_ref().is_some_and(|it| it.ends_with('$')) => closer = Some(')'),
            (None, '(' | ')') => return None,
            (None, ';' | '&' | '|' | '<' | '>') => {
                // The number of a descriptor belongs to its redirection.
                word.take_if(|word| {
                    c == '>' && word.starts_with(|first: char| first.is_ascii_digit())
                });
                ends_at = Some(c);
                break;
            }
            (None, _) => {}
        }
        word.get_or_insert_default().extend(kept);
    }
    words.extend(word);
    closer.is_none().then_some(Words { words, ends_at })
}
