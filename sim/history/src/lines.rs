//! Writes a history of client operations as JSON lines, which [`History::parse`] reads. An
//! operation has a line for its invocation and, if it ended, another for its outcome.

use std::fmt;

use serde_json::Value;

use super::history::{Call, Done, History, Model, Operation};

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut events = Vec::new();
        for operation in &self.operations {
            events.push((operation.invoked, None, operation));
            if let Some((line, done)) = operation.ended {
                events.push((line, Some(done), operation));
            }
        }
        events.sort_by_key(|(line, ..)| *line);
        for (_, end, operation) in events {
            self.write_line(f, end, operation)?;
        }
        Ok(())
    }
}

impl History {
    /// Writes the line of the operation's outcome `end`, or of its invocation if `end` is `None`.
    fn write_line(
        &self,
        f: &mut fmt::Formatter<'_>,
        end: Option<Done>,
        operation: &Operation,
    ) -> fmt::Result {
        let (process, name) = (&operation.process, operation.call.name(self.model));
        let kind = end.map_or("invoke".to_owned(), |done| done.to_string());
        write!(f, r#"{{"process":{process},"type":"{kind}","f":"{name}""#)?;
        if let Some(key) = &operation.key {
            write!(f, r#","key":{}"#, Value::from(key.as_str()))?;
        }
        writeln!(f, r#","value":{}}}"#, self.value(end, &operation.call))
    }

    fn value(&self, end: Option<Done>, call: &Call) -> String {
        let json = |value: &String| match self.model {
            Model::Register => value.clone(),
            Model::Kv => Value::from(value.as_str()).to_string(),
        };
        match call {
            Call::Read { seen: Some(seen) } if end == Some(Done::Ok) => json(seen),
            Call::Read { .. } => "null".to_owned(),
            Call::Write { value } | Call::Append { value } => json(value),
            Call::Cas { from, to } => format!("[{},{}]", json(from), json(to)),
        }
    }
}
