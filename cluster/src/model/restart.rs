//! The `restart` of a node or a helper: the exits after which its supervisor starts it again.

use serde::Deserialize;

/// It has Docker's spelling and meaning.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum RestartPolicy {
    #[default]
    No,
    OnFailure {
        restarts_max: Option<u32>,
    },
    Always,
}

impl TryFrom<String> for RestartPolicy {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let count = text.strip_prefix("on-failure:").map(str::parse);
        match (&*text, count) {
            ("no", _) => Ok(Self::No),
            ("always" | "unless-stopped", _) => Ok(Self::Always),
            ("on-failure", _) | (_, Some(Ok(0))) => Ok(Self::OnFailure { restarts_max: None }),
            (_, Some(Ok(count))) => Ok(Self::OnFailure {
                restarts_max: Some(count),
            }),
            _ => Err(
                r#"`restart` is "no", "on-failure", "on-failure:COUNT", "always" or "unless-stopped""#,
            ),
        }
    }
}

impl RestartPolicy {
    /// The supervisor has made so many `restarts` before this exit.
    pub fn covers(self, is_success: bool, restarts: u32) -> bool {
        match self {
            Self::No => false,
            Self::OnFailure { restarts_max } => {
                !is_success && restarts_max.is_none_or(|max| restarts < max)
            }
            Self::Always => true,
        }
    }
}
