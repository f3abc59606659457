//! The empty files `confirmed` and `disputed`, by which a member's vote in comparisons and its dispute
//! outlast a restart. A copy *lacks* a file, so that an install needs no space for the change.

use std::ffi::OsString;
use std::io::{self, ErrorKind};

use tracing::warn;

use crate::compare::Marks;
use crate::net::Shared;
use crate::{Error, lock, rt};

pub const DISPUTED: &str = "disputed";
const NAMES: [&str; 2] = ["confirmed", DISPUTED];
/// ENFILE and EMFILE: the directory was not even opened.
const NO_DESCRIPTOR: [i32; 2] = [23, 24];

pub fn among(names: &[OsString]) -> Marks {
    let [is_confirmed, is_disputed] = NAMES.map(|name| names.iter().any(|it| it == name));
    Marks {
        is_confirmed,
        is_disputed,
    }
}

/// Whether each file durably exists. `None` after a change that has failed.
pub struct MarkFiles([Option<bool>; 2]);

impl MarkFiles {
    pub fn new(found: Marks) -> Self {
        MarkFiles([found.is_confirmed, found.is_disputed].map(Some))
    }

    /// Brings the files up to date, as far as that is possible now. Returns whether an install may go
    /// on: its copy must never be found beside the file `confirmed`.
    pub async fn update(&mut self, shared: &Shared) -> Result<bool, Error> {
        let marks = shared.comparisons.marks();
        let wanted = [marks.is_confirmed, marks.is_disputed];
        for ((name, is_wanted), exists) in NAMES.into_iter().zip(wanted).zip(&mut self.0) {
            if *exists == Some(is_wanted) {
                continue;
            }
            *exists = None;
            match set(shared, name, is_wanted).await? {
                Ok(()) => *exists = Some(is_wanted),
                Err(error) if lock(&shared.warnings).allows(name) => {
                    warn!(
                        node = shared.config.id.0,
                        "can't change the file `{name}` yet: {error}"
                    );
                }
                Err(_) => {}
            }
        }
        Ok(self.0[0] == Some(false))
    }
}

/// The outer error is a failed sync, which may have lost directory entries of the log too.
async fn set(shared: &Shared, name: &'static str, exists: bool) -> Result<io::Result<()>, Error> {
    let (fs, dir) = (rt::disk().await, shared.config.dir.clone());
    rt::blocking(move || {
        let (changed, if_done_before) = if exists {
            (
                fs.create_new(&dir.join(name)).map(drop),
                ErrorKind::AlreadyExists,
            )
        } else {
            (fs.unlink(&dir.join(name)), ErrorKind::NotFound)
        };
        if changed
            .as_ref()
            .is_err_and(|it| it.kind() != if_done_before)
        {
            return Ok(changed);
        }
        match fs.sync_dir(&dir) {
            Err(error)
                if !error
                    .raw_os_error()
                    .is_some_and(|it| NO_DESCRIPTOR.contains(&it)) =>
            {
                Err(Error::io(format!(
                    "store a comparison's result in {}",
                    dir.display()
                ))(error))
            }
            synced => Ok(synced),
        }
    })
    .await
}
