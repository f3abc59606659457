//! Explains a failure of real programs, in a terminal and in the HTML report.

mod account;
mod document;
mod lost_writes;
mod replies;
mod settings;
mod story;
mod telling_time;
mod whole_trace;

pub use self::account::account;
pub use self::document::complete_document;
pub use self::lost_writes::Reruns;
pub use self::telling_time::telling_time;
