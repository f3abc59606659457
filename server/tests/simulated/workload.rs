//! The ordinary clients of a run, and the history of the calls.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use afterimage_server::{Client, Error, NodeId, Server};
use afterimage_sim::linear::{Call, Done, History, Model, Operation};

use crate::monitor::Seen;
use crate::world::{World, draw, pick, sleep_ms};

pub const KEYS: [&str; 3] = ["a", "b", "c"];

pub struct Recorder(Mutex<History>);

impl Default for Recorder {
    fn default() -> Self {
        Recorder(Mutex::new(History {
            model: Model::Kv,
            operations: Vec::new(),
            lines: 0,
        }))
    }
}

/// A call that is in the history.
pub struct Begun {
    position: usize,
    pub is_read: bool,
    pub body: String,
}

impl Recorder {
    pub fn get(&self) -> MutexGuard<'_, History> {
        self.0.lock().unwrap()
    }

    fn begin_any(&self, process: &str) -> Begun {
        self.begin(
            process,
            pick(&["get", "get", "put", "append", "append"]),
            pick(&KEYS),
        )
    }

    pub fn begin(&self, process: &str, verb: &str, key: &str) -> Begun {
        let history = &mut *self.get();
        let position = history.operations.len();
        let value = format!("{position},");
        let body = match verb {
            "get" => key.to_owned(),
            _ => format!(
                "{verb} {key} {value} {}",
                "#".repeat(pick(&[0, 0, 100, 1200]))
            ),
        };
        history.lines += 1;
        history.operations.push(Operation {
            process: process.to_owned(),
            key: Some(key.to_owned()),
            call: match verb {
                "get" => Call::Read { seen: None },
                "put" => Call::Write { value },
                _ => Call::Append { value },
            },
            invoked: history.lines,
            ended: None,
        });
        Begun {
            position,
            is_read: verb == "get",
            body,
        }
    }
}

/// Records the outcome exactly as the API has stated it.
pub fn end(world: &World, begun: &Begun, result: Result<Vec<u8>, Error>) {
    let history = &mut *world.history.get();
    let operation = &mut history.operations[begun.position];
    let (done, seen) = match (result, &mut operation.call) {
        (Ok(value), Call::Read { seen }) => {
            *seen = Some(String::from_utf8(value).unwrap());
            (Done::Ok, Some(Seen::ReadDone))
        }
        (Ok(answer), _) => {
            assert_eq!(
                answer,
                format!("{},", begun.position).as_bytes(),
                "another call's answer"
            );
            (Done::Ok, Some(Seen::WriteDone))
        }
        (Err(Error::Unknown(_)), _) if !begun.is_read => (Done::Info, Some(Seen::WriteUnknown)),
        (Err(Error::Unavailable(_) | Error::NotLeader { .. } | Error::Stopped), _) => (
            Done::Fail,
            (!begun.is_read).then_some(Seen::WriteWithoutEffect),
        ),
        (Err(error), _) => panic!("an unexpected error: {error}"),
    };
    history.lines += 1;
    operation.ended = Some((history.lines, done));
    if let Some(seen) = seen {
        world.monitor.count(seen);
    }
}

pub async fn send(client: &mut Client, begun: &Begun) -> Result<Vec<u8>, Error> {
    if begun.is_read {
        client.read(&*begun.body).await
    } else {
        client.propose(&*begun.body).await
    }
}

pub async fn call_remotely(world: Arc<World>, number: u64) {
    let timeout = Duration::from_millis(pick(&[100, 300, 1000]));
    let mut client = world.client(world.founders, timeout);
    let pause_ms_max = pick(&[20, 80, 160]);
    while !world.is_calm() {
        let begun = world.history.begin_any(&format!("client {number}"));
        let mut result = send(&mut client, &begun).await;
        while matches!(result, Err(Error::Unknown(_))) && !world.is_calm() && draw(0..3) > 0 {
            result = client.retry().await;
            if result.is_ok() {
                world.monitor.count(Seen::RetryDone);
            }
        }
        end(&world, &begun, result);
        sleep_ms(0..pause_ms_max).await;
    }
}

/// Uses a server's own handle, which no partition separates from it.
pub async fn call_locally(world: &World, id: NodeId, server: &Server) -> Infallible {
    while !world.is_calm() {
        let begun = world.history.begin_any(&format!("server {id}"));
        let result = if begun.is_read {
            server.read(&*begun.body).await
        } else {
            server.propose(&*begun.body).await
        };
        let pause_ms_max = if result.is_ok() {
            world.monitor.count(Seen::LocalCallDone);
            80
        } else {
            400
        };
        end(world, &begun, result);
        sleep_ms(0..pause_ms_max).await;
    }
    std::future::pending().await
}
