//! Shows where the text traces of two runs diverge, to locate nondeterminism.

/// The number of equal lines that are shown before the first one that differs.
const LINES_BEFORE: usize = 3;

/// A message with the first differing line and the lines before it. `None` if the traces are equal.
pub fn first_difference(first: &str, second: &str) -> Option<String> {
    let (mut first, mut second) = (first.lines(), second.lines());
    let mut equal = Vec::new();
    loop {
        let (one, other) = (first.next(), second.next());
        if one != other {
            let shown_from = equal.len().saturating_sub(LINES_BEFORE);
            let mut text = format!("line {} of the trace differs:\n", equal.len() + 1);
            for line in &equal[shown_from..] {
                text += &format!("         {line}\n");
            }
            text += &format!("  first  {}\n", one.unwrap_or("(the trace ends)"));
            text += &format!("  second {}", other.unwrap_or("(the trace ends)"));
            return Some(text);
        }
        // If both traces have ended, they are equal: return `None`.
        equal.push(one?);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(first: &str, second: &str, expected: Option<&str>) {
        assert_eq!(first_difference(first, second).as_deref(), expected);
    }

    #[test]
    fn the_first_difference_is_named_with_its_neighbours() {
        check("", "", None);
        check("a\nb\n", "a\nb\n", None);
        check(
            "a\nb\nc\nd\ne\nf",
            "a\nb\nc\nd\nX\nf",
            Some(
                "line 5 of the trace differs:\n         b\n         c\n         d\n  \
                 first  e\n  second X",
            ),
        );
        check(
            "a",
            "a\nb",
            Some(
                "line 2 of the trace differs:\n         a\n  \
                 first  (the trace ends)\n  second b",
            ),
        );
    }
}
