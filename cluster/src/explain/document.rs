//! Adds the programs' logs, packets and history to the simulator's JSON document (`docs/internals/events.md`).

use afterimage_history::Done;
use serde_json::{Value, json};

use super::whole_trace::WholeTrace;
use crate::model::{GuestRole, LineKind};

impl WholeTrace<'_> {
    /// Puts the lines among the `events` of a document, and renumbers all that refers to an event.
    pub fn merge_into(&self, run: &mut Value, events: &mut Vec<Value>) {
        let clients = &self.programs.clients;
        let history = self.history_lines();
        for (_, line) in &self.programs.lines {
            let mut event = match line.kind {
                LineKind::Log => json!({"k": "log"}),
                LineKind::Packet => json!({"k": "packet"}),
                LineKind::History {
                    invoked,
                    done: None,
                    ..
                } => json!({"k": "invoke", "s": invoked}),
                LineKind::History { invoked, done, .. } => {
                    let ask = history[&invoked].0;
                    events[ask]["ans"] = json!(events.len());
                    json!({"k": "reply", "s": invoked, "ask": ask, "ok": done == Some(Done::Ok)})
                }
            };
            event["t"] = json!(line.time_us);
            event["x"] = json!(format!("{} {}", line.verb, line.full_text()));
            if let LineKind::History { actors, .. } = &line.kind {
                event["text"] = json!(line.text);
                actors.describe(&mut event);
            }
            match line.role {
                GuestRole::Node(number) => event["n"] = json!(number),
                role => {
                    event["c"] = json!(clients.iter().position(|it| *it == role).map(|at| at + 1));
                }
            }
            events.push(event);
        }
        let mut order = Vec::from_iter(0..events.len());
        order.sort_by_key(|at| self.moment(*at));
        let mut places = vec![0; order.len()];
        for (place, at) in order.iter().enumerate() {
            places[*at] = place;
        }
        let renumber = |number: &mut Value| {
            if let Some(at) = number.as_u64() {
                *number = json!(places[at as usize]);
            }
        };
        *events = order.iter().map(|at| events[*at].take()).collect();
        for (name, value) in events.iter_mut().filter_map(Value::as_object_mut).flatten() {
            if ["end", "msg", "ask", "ans"].contains(&name.as_str()) {
                renumber(value);
            }
        }
        renumber(&mut run["end"]);
        renumber(&mut run["opens"]);
        run["quoted"] = json!(self.programs.quoted);
        for note in run["story"].as_array_mut().into_iter().flatten() {
            renumber(&mut note["i"]);
            note["also"]
                .as_array_mut()
                .into_iter()
                .flatten()
                .for_each(renumber);
        }
        if let Some((_, anomaly)) = &self.programs.conflict.anomaly {
            run["anomaly"] = json!(anomaly);
        }
        run["clients"] = (1..=clients.len()).collect();
        run["client_names"] = clients.iter().map(GuestRole::to_string).collect();
    }
}
