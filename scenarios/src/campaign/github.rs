//! Reports a campaign's failures to GitHub Actions, as annotations and in the job summary.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;

use anstream::adapter::strip_str;

use crate::error::Error;
use crate::out::Out;

/// GitHub shows at most this many annotations of a step.
const ANNOTATIONS_MAX: usize = 10;

/// One failure, as plain text without colours.
struct Notice {
    title: String,
    text: String,
}

/// `shown` is the terminal output of each failure. Does nothing outside of GitHub Actions.
pub fn notify(out: &mut Out, shown: impl Iterator<Item = String>) -> Result<(), Error> {
    if std::env::var_os("GITHUB_ACTIONS").is_none() {
        return Ok(());
    }
    let notices: Vec<Notice> = shown
        .take(ANNOTATIONS_MAX)
        .map(|it| Notice::of(&it))
        .collect();
    for notice in &notices {
        writeln!(out, "{}", annotation(notice))?;
    }
    let Some(summary) = std::env::var_os("GITHUB_STEP_SUMMARY") else {
        return Ok(());
    };
    let path = Path::new(&summary);
    let file = OpenOptions::new().create(true).append(true).open(path);
    let mut file = file.map_err(Error::io("write", path))?;
    for notice in &notices {
        file.write_all(section(notice).as_bytes())
            .map_err(Error::io("write", path))?;
    }
    Ok(())
}

impl Notice {
    fn of(shown: &str) -> Self {
        let text = strip_str(shown).to_string();
        // The title is the first line up to the colon, where the checker's message begins.
        let end = text.find([':', '\n']).unwrap_or(text.len());
        let title = text[..end].to_owned();
        Notice { title, text }
    }
}

/// Formats an `::error` workflow command, which must be one line. In the title, `:` and `,` are
/// escaped too, because they separate the command's parameters.
fn annotation(Notice { title, text }: &Notice) -> String {
    let escaped = |text: &str| (text.replace('%', "%25").replace('\r', "%0D")).replace('\n', "%0A");
    let title = escaped(title).replace(':', "%3A").replace(',', "%2C");
    format!("::error title={title}::{}", escaped(text))
}

fn section(Notice { title, text }: &Notice) -> String {
    format!("### {title}\n\n```text\n{text}\n```\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_annotation_is_one_line() {
        let notice = Notice {
            title: "raft-3 0x1: acked-durable, 5%".to_owned(),
            text: "lost: 1/2\n  replay".to_owned(),
        };
        assert_eq!(
            annotation(&notice),
            "::error title=raft-3 0x1%3A acked-durable%2C 5%25::lost: 1/2%0A  replay"
        );
    }
}
