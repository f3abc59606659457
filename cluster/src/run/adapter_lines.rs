//! The lines between the simulator and an adapter, and the entries of the history that they become.

use afterimage_history::{DataModel, Done, Model};
use serde_json::{Map, Value, json};

use super::padding::Padding;
use crate::generate::requests::Request;

/// A request that an adapter has got.
pub(super) struct Sent {
    pub request: Request,
    pub node: u8,
    /// The node's host name.
    pub host: String,
    /// The operations of a flood count from 1, and each other has 0. It is the history's `process`.
    pub id: u64,
    pub padding: Padding,
}

pub(super) struct Answer {
    pub done: Done,
    /// The result, or else the request's own value.
    pub value: Value,
    /// Where a log has put the entry.
    position: Option<Value>,
}

impl Sent {
    fn fields(&self, value: &Value) -> Map<String, Value> {
        let all = [
            ("f", json!(self.request.f)),
            ("key", json!(self.request.key_name())),
            ("value", value.clone()),
            ("from", json!(self.request.from)),
            ("node", json!(self.host)),
        ];
        let present = all.into_iter().filter(|(_, value)| !value.is_null());
        present
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }

    /// What the adapter reads.
    pub fn line(&self) -> String {
        let mut fields = self.fields(&self.padding.added_to(&self.request));
        if self.id > 0 {
            fields.insert("id".to_owned(), self.id.into());
        }
        format!("{}\n", Value::Object(fields))
    }

    /// The line of the history for the invocation, or for its end.
    pub fn entry(&self, end: Option<&Answer>) -> String {
        let value = end.map_or(&self.request.value, |answer| &answer.value);
        let kind = end.map_or("invoke".to_owned(), |answer| answer.done.to_string());
        let mut fields = Value::Object(self.fields(value));
        (fields["process"], fields["type"]) = (self.id.into(), kind.into());
        fields["value"] = value.clone();
        if let Some(position) = end.and_then(|answer| answer.position.clone()) {
            fields["position"] = position;
        }
        fields.to_string()
    }

    pub fn without_result(&self, done: Done) -> Answer {
        Answer {
            done,
            value: self.request.value.clone(),
            position: None,
        }
    }

    pub fn answer(&self, mut answer: Value, model: DataModel) -> Result<Answer, String> {
        let done = match answer["type"].as_str() {
            Some("ok") => Done::Ok,
            Some("fail") => Done::Fail,
            Some("info") => Done::Info,
            None if let Some(error) = answer["error"].as_str() => return Err(error.to_owned()),
            _ => return Err("`type` must be `ok`, `fail` or `info`".to_owned()),
        };
        let has_result = self.request.is_read() || self.request.f == "txn";
        if done != Done::Ok || !has_result {
            let is_placed = done == Done::Ok && model == DataModel::Log;
            let mut position = answer
                .get_mut("position")
                .filter(|_| is_placed)
                .map(Value::take);
            position.iter_mut().for_each(restore_numbers);
            return Ok(Answer {
                position,
                ..self.without_result(done)
            });
        }
        let result = answer.get_mut("value").ok_or("it lacks the `value`")?;
        self.padding.remove_from(result, model);
        if model != DataModel::Linear(Model::Kv) {
            restore_numbers(result);
        }
        Ok(Answer {
            done,
            value: result.take(),
            position: None,
        })
    }
}

/// Only numbers were written, but many stores return them as text.
fn restore_numbers(value: &mut Value) {
    match value {
        Value::Array(parts) => parts.iter_mut().for_each(restore_numbers),
        Value::String(text) => {
            // `007` or `+7` is not what was written, and the checker must see that.
            if let Some(number) = text
                .parse::<u64>()
                .ok()
                .filter(|it| it.to_string() == *text)
            {
                *value = number.into();
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_text_of_a_number_is_that_number() {
        let mut value = json!(["7", ["r", "12"], "007", "+7", "7 ", "", null]);
        restore_numbers(&mut value);
        assert_eq!(value, json!([7, ["r", 12], "007", "+7", "7 ", "", null]));
    }
}
