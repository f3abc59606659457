//! The service of the campaign: strings by key. A command is `put KEY VALUE` or `append KEY VALUE`,
//! and a query is a key.

use std::collections::BTreeMap;

use afterimage_history::{self as linear, Call, Done, History, Judgement, Model, Operation};
use afterimage_server::simulation::{self, Simulation};
use afterimage_server::{Error, InMemory, Index, State};
use serde::{Deserialize, Serialize};

pub const KEYS: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Kv(BTreeMap<String, String>);

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap()
}

fn words(command: &[u8]) -> [&str; 3] {
    Vec::from_iter(text(command).split(' ')).try_into().unwrap()
}

impl State for Kv {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        let [verb, key, value] = words(command);
        let stored = self.0.entry(key.to_owned()).or_default();
        if verb == "put" {
            stored.clear();
        }
        stored.push_str(value);
        value.into()
    }

    fn query(&self, key: &[u8]) -> Vec<u8> {
        self.0.get(text(key)).cloned().unwrap_or_default().into()
    }
}

pub fn simulation() -> Simulation<InMemory<Kv>> {
    Simulation::new(InMemory::default)
        .commands(|dice| {
            let verb = dice.pick(&["put", "append", "append"]);
            format!("{verb} {} {},", dice.pick(&KEYS), dice.number())
        })
        .queries(|dice| dice.pick(&KEYS))
        .check_history(check_against_a_model)
}

/// A second opinion, which knows nothing of the log.
fn check_against_a_model(calls: &[simulation::Call]) {
    let history = History {
        model: Model::Kv,
        operations: calls.iter().map(operation).collect(),
        lines: calls.len() + calls.iter().flat_map(|call| &call.ended).count(),
    };
    match linear::check(&history) {
        Judgement::Linearizable => {}
        Judgement::Fails(explanation) => panic!("not linearizable: {explanation}"),
        undecided => panic!("the history was not checked: {undecided:?}"),
    }
}

fn operation(call: &simulation::Call) -> Operation {
    let answer = call
        .ended
        .as_ref()
        .and_then(|(_, result)| result.as_ref().ok());
    let (key, kind) = match call.is_command.then(|| words(&call.request)) {
        Some(["put", key, value]) => (
            key,
            Call::Write {
                value: value.into(),
            },
        ),
        Some([_, key, value]) => (
            key,
            Call::Append {
                value: value.into(),
            },
        ),
        None => (
            text(&call.request),
            Call::Read {
                seen: answer.map(|answer| text(answer).into()),
            },
        ),
    };
    Operation {
        process: call.client.clone(),
        key: Some(key.to_owned()),
        call: kind,
        invoked: call.began,
        ended: call.ended.as_ref().map(|(at, result)| match result {
            Ok(_) => (*at, Done::Ok),
            Err(Error::Unknown(_)) => (*at, Done::Info),
            Err(_) => (*at, Done::Fail),
        }),
    }
}
