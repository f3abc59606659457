//! Plans that are written by hand, built into the program, and run by name: the
//! [stories](crate::stories) and the workloads of [`explore`](crate::explore).

use super::Plan;

#[derive(Debug, Clone, Copy)]
pub struct NamedPlan {
    pub name: &'static str,
    pub(crate) text: &'static str,
}

/// The plans in the files `FOLDER/NAME.plan`. The folder is relative to the calling file.
macro_rules! named_plans {
    (in $folder:literal: $($name:literal,)*) => {
        &[$(NamedPlan {
            name: $name,
            text: include_str!(concat!($folder, "/", $name, ".plan")),
        }),*]
    };
}
pub(crate) use named_plans;

impl NamedPlan {
    /// Parses the text. It is built in, so a syntax error is a bug and panics.
    pub fn plan(&self) -> Plan {
        match self.text.parse() {
            Ok(plan) => plan,
            Err(e) => unreachable!("{}: {e}", self.name),
        }
    }

    /// What it is about: the comment at the beginning of its text.
    pub fn about(&self) -> String {
        let lines = self.text.lines().map_while(|line| line.strip_prefix("# "));
        lines.collect::<Vec<_>>().join(" ")
    }
}
