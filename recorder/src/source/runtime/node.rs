//! Finds the JavaScript call behind a system call of Node. `node/hook.js` logs the pending calls of
//! `fs` in the memory of the process. A synchronous call belongs to its own thread. For a thread of
//! the pool, the system call's kind and file must match a pending call.

mod hook;
mod target;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use percent_encoding::percent_decode_str;
use serde::Deserialize;

use super::{Attached, Caller, FrameProvider, Line, Reader, Runtime, wants_more};
use crate::lock;
use crate::source::memory::Maps;
pub use hook::Hook;
use target::Target;

pub(super) const RUNTIME: Runtime = Runtime {
    name: "Node",
    program: "node",
    symbols: &["node_module_register"],
    attach,
};

// As in `hook.js`.
const MAGIC: u32 = 0x6166_7465;
const HEADER: u32 = 16;

/// How often to read a log again that the hook has meanwhile started anew.
const TRIES: u32 = 3;

#[derive(Debug, Default)]
struct Node {
    /// By the ID of the JavaScript thread.
    logs: Mutex<BTreeMap<u32, Log>>,
}

/// What has been read of one thread's log.
#[derive(Debug, Default)]
struct Log {
    address: u64,
    generation: u32,
    /// How many bytes after the header.
    len: u32,
    pending: BTreeMap<u64, Call>,
}

/// A line of the log. That for the end of a call has only `id`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Call {
    id: u64,
    sync: bool,
    kinds: Vec<String>,
    path: Option<PathBuf>,
    fd: Option<u64>,
    stack: String,
}

fn attach(_: &mut Reader<'_>, _: &Maps) -> Attached {
    Ok(Arc::new(Node::default()))
}

impl FrameProvider for Node {
    fn frames(&self, memory: &mut Reader<'_>, caller: &Caller<'_>) -> Result<Vec<Line>, String> {
        const NO_HOOK: &str = "its hook did not load; that needs Node 26 or later, NODE_OPTIONS \
                               passed on, /proc, and no permission model";
        const NO_LOG: &str = "its log of pending calls could not be read, or overflowed";
        let hook = caller.hook.ok_or(NO_HOOK)?.as_ref()?;
        let mut logs = lock(&self.logs);
        if !logs.contains_key(&caller.tid) {
            // Workers come and go.
            let buffers = hook.buffers(caller.pid);
            logs.retain(|tid, log| buffers.contains(&(*tid, log.address)));
            for (tid, address) in buffers {
                // After an `exec`, or with a reused PID, there are names of former buffers.
                if !logs.contains_key(&tid) && header(memory, address).is_some() {
                    logs.entry(tid).or_default().address = address;
                }
            }
        }
        if logs.is_empty() {
            return Err(NO_HOOK.into());
        }
        if let Some(log) = logs.get_mut(&caller.tid) {
            log.update(memory).ok_or(NO_LOG)?;
            let call = log.pending.values().rfind(|call| call.sync);
            return Ok(call.map_or_else(Vec::new, |call| lines(&call.stack, hook)));
        }
        let Some(target) = Target::of(memory, caller) else {
            return Ok(Vec::new());
        };
        let mut stacks = Vec::new();
        for log in logs.values_mut() {
            log.update(memory).ok_or(NO_LOG)?;
            let calls = log.pending.values();
            let calls = calls.filter(|call| !call.sync && target.may_be_from(call));
            stacks.extend(calls.map(|call| &*call.stack));
        }
        stacks.dedup();
        // If several calls match, only the frames that all of them have are certain.
        let all = stacks.into_iter().map(|stack| lines(stack, hook));
        let common = all.reduce(|mut common, other| {
            let same = common.iter().zip(&other).take_while(|(a, b)| a == b);
            common.truncate(same.count());
            common
        });
        Ok(common.unwrap_or_default())
    }
}

/// The generation of the log at `address`, and its length after the header.
fn header(memory: &Reader<'_>, address: u64) -> Option<(u32, u32)> {
    let bytes = memory.fresh(address, HEADER.into())?;
    let word = |n: usize| u32::from_le_bytes(bytes.as_chunks().0[n]);
    (word(0) == MAGIC).then_some((word(1), word(2).checked_sub(HEADER)?))
}

impl Log {
    /// Reads the new lines. JavaScript may append more meanwhile, or start a new generation.
    fn update(&mut self, memory: &Reader<'_>) -> Option<()> {
        for _ in 0..TRIES {
            let (generation, len) = header(memory, self.address)?;
            if generation != self.generation {
                (self.generation, self.len) = (generation, 0);
                self.pending.clear();
            }
            let at = self.address + u64::from(HEADER) + u64::from(self.len);
            let text = memory.fresh(at, len.saturating_sub(self.len).into())?;
            if generation % 2 == 1 || header(memory, self.address)?.0 != generation {
                std::thread::yield_now();
                continue;
            }
            for line in text.split_inclusive(|byte| *byte == b'\n') {
                // JavaScript strings can have lone surrogates, which Rust refuses. Such a call
                // gets no line.
                let call: Call = serde_json::from_slice(line).unwrap_or_default();
                if call.kinds.is_empty() {
                    self.pending.remove(&call.id);
                } else {
                    self.pending.insert(call.id, call);
                }
            }
            self.len = len;
            return Some(());
        }
        None
    }
}

/// The frames of a stack trace, without those of the hook.
fn lines(stack: &str, hook: &Hook) -> Vec<Line> {
    let mut lines = Vec::new();
    for (file, line, function) in stack.lines().filter_map(parse) {
        if wants_more(&lines) && !Path::new(&file).starts_with(hook.dir()) {
            let mut line = Line::of_script(&file, line, function);
            // Such as `[eval]` and `evalmachine.<anonymous>`.
            line.library |= !file.starts_with('/');
            lines.push(line);
        }
    }
    lines
}

/// The file, line and function of `at async Store.save (/home/me/kv.js:3:14)` or `at FILE:3:14`.
fn parse(frame: &str) -> Option<(String, u32, &str)> {
    let frame = frame.trim_start().strip_prefix("at ")?;
    let frame = frame.strip_prefix("async ").unwrap_or(frame);
    let named = frame.strip_suffix(')').and_then(|it| it.split_once(" ("));
    let (function, place) = named.unwrap_or(("", frame));
    let (place, _column) = place.rsplit_once(':')?;
    let (file, line) = place.rsplit_once(':')?;
    let file = match file.strip_prefix("file://") {
        Some(url) => percent_decode_str(url).decode_utf8().ok()?.into_owned(),
        None => file.to_owned(),
    };
    let function = function.split(" [as ").next()?.rsplit(['.', ' ']).next()?;
    let function = function.trim_start_matches("<anonymous>");
    Some((file, line.parse().ok()?, function))
}
