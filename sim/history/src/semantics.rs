//! The choices in what a history means, on which checkers and test suites differ.

use serde_json::Value;

use super::history::Model;
use super::numbers::Numbers;
use super::parse::register_value;
use super::syntax::Syntax;

/// How [`check_with`](super::check_with) interprets a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Semantics {
    pub(super) failed_cas_compared: bool,
    initial_register: Option<String>,
}

impl Semantics {
    /// A failed `cas` did not take place, for whatever reason. It says nothing about the value.
    pub fn jepsen() -> Self {
        Semantics {
            failed_cas_compared: false,
            initial_register: None,
        }
    }

    /// A failed `cas` saw another value than the one it expected. This finds more violations, but
    /// is right only for clients that report `fail` for no other reason.
    pub fn strict() -> Self {
        Semantics {
            failed_cas_compared: true,
            ..Semantics::jepsen()
        }
    }

    /// Lets each register start with this value instead of null. `None` if `json` is not null, a
    /// number, a string or a boolean. The model `kv` is not affected.
    pub fn with_initial_register(self, json: &str) -> Option<Self> {
        let mut numbers = Numbers::default();
        let value: Value = serde_json::from_str(&numbers.extract(json, Syntax::Json)).ok()?;
        Some(Semantics {
            initial_register: Some(register_value(&value, &numbers).ok()?),
            ..self
        })
    }

    /// The value that is read before anything was written.
    pub(super) fn initial(&self, model: Model) -> &str {
        match &self.initial_register {
            Some(value) if model == Model::Register => value,
            _ => model.initial(),
        }
    }
}
