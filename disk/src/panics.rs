//! Turns panics into errors. If a store panics in a simulation, that is a result of the test, and
//! must not end the process.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

thread_local! {
    /// `Some` while [`caught`] runs on this thread: the last panic's message, empty if none yet.
    static MESSAGE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `work`. If it panics, returns the panic's source location and message, in one line.
pub fn caught<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    install_hook();
    let outer = MESSAGE.replace(Some(String::new()));
    let result = catch_unwind(AssertUnwindSafe(work));
    let message = MESSAGE.replace(outer).unwrap_or_default();
    result.map_err(|panic| {
        if message.is_empty() {
            text(&*panic)
        } else {
            message
        }
    })
}

/// The message of a panic.
pub fn text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".to_owned())
}

/// Makes panics in [`caught`] silent: their message is returned, not printed.
fn install_hook() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let is_caught = MESSAGE.with_borrow_mut(|message| match message {
                Some(message) => {
                    *message = info
                        .to_string()
                        .replacen(":\n", ": ", 1)
                        .replace('\n', ": ");
                    true
                }
                None => false,
            });
            if !is_caught {
                default_hook(info);
            }
        }));
    });
}

#[cfg(test)]
mod tests {
    use super::caught;

    #[test]
    fn a_panic_after_an_inner_call_keeps_its_location() {
        let outer = caught(|| {
            assert!(caught(|| panic!("inner")).is_err());
            panic!("outer")
        });
        let message = outer.unwrap_err();
        assert!(
            message.contains("panics.rs")
                && message.ends_with(": outer")
                && !message.contains("::"),
            "{message}"
        );
    }
}
