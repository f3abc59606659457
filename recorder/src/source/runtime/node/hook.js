// Loaded into each Node process by `afterimage test`, to find the line of each file operation.
//
// Node does asynchronous file operations on a thread pool, whose stacks say nothing about the
// caller. So this wraps the functions of `fs`, and logs the start and end of each call in a buffer.
// The recorder reads that from outside: the hook keeps no file open and makes no system calls.
// Old versions of Node must be able to parse this file.
"use strict";

const fs = require("fs");
const { join, resolve } = require("path");

// The buffer: the four words MAGIC, generation, end of the log, unused. Then lines of JSON.
const MAGIC = 0x61667465;
const HEADER = 16;
const SIZE = 4 << 20;
// Each frame takes microseconds. More are taken only if the first few have none of the user's.
const FRAMES_FIRST = 2;
const FRAMES_MAX = 24;
const OWN_FRAME = /^(?!.*\/node_modules\/) +at .*[( ](file:)?\//m;
// `rm` calls other functions of `fs` after an `await`, where `nested` is lost.
const STEP_OF_RM = /^.*\n.*node:internal\/fs\/rimraf/;

// For each function: the kinds of system call that it makes, and which argument is their target.
const WHOLE_FILE = ["open", "write", "sync", "truncate"];
const FUNCTIONS = {
  open: [["open"], 0],
  write: [["write"], 0],
  writev: [["write"], 0],
  writeFile: [WHOLE_FILE, 0],
  appendFile: [WHOLE_FILE, 0],
  copyFile: [WHOLE_FILE, 1],
  truncate: [["truncate"], 0],
  ftruncate: [["truncate"], 0],
  fsync: [["sync"], 0],
  fdatasync: [["sync"], 0],
  sync: [["sync"], 0],
  datasync: [["sync"], 0],
  rename: [["rename"], 0],
  link: [["link"], 1],
  symlink: [["link"], 1],
  unlink: [["remove"], 0],
  rmdir: [["remove", "below"], 0],
  rm: [["remove", "below"], 0],
  mkdir: [["mkdir", "above"], 0],
  cp: [WHOLE_FILE.concat("mkdir", "link", "remove", "below"), 1],
};

// The program may replace these later, as test frameworks do.
const { apply } = Reflect;
const { stringify } = JSON;
const { captureStackTrace } = Error;

let buffer, header;
let lastId = 0;
// The log lines of the calls that have not ended.
const pending = new Map();
// True while Node works on a logged call: `writeFile` calls `open`, and from its callback `write`.
let nested = false;

function log(line) {
  if (header[0] !== MAGIC) return;
  if (header[2] + 3 * line.length > SIZE) {
    // Start again with the pending calls. The generation is odd meanwhile.
    header[1]++;
    header[2] = HEADER;
    const kept = Array.from(pending.values()).join("");
    if (Buffer.byteLength(kept + line) > SIZE / 2) {
      header[0] = 0; // With calls missing, the recorder could take one for another.
      return;
    }
    header[2] += buffer.write(kept, HEADER);
    header[1]++;
  }
  header[2] += buffer.write(line, header[2]);
}

// The text of a stack trace, because only that has source maps applied.
function stackAbove(wrapper, frames) {
  const limit = Error.stackTraceLimit;
  const error = {};
  Error.stackTraceLimit = frames;
  try {
    captureStackTrace(error, wrapper);
    return typeof error.stack === "string" ? error.stack : "";
  } finally {
    Error.stackTraceLimit = limit;
  }
}

// Logs the start of a call, and returns its ID, or 0 if it is part of another.
function begin(kinds, target, sync, wrapper) {
  const call = { id: ++lastId, sync, kinds };
  try {
    if (target instanceof URL) target = require("url").fileURLToPath(target);
    if (typeof target === "string" || Buffer.isBuffer(target)) call.path = resolve(`${target}`);
    const fd = typeof target === "number" ? target : target.fd;
    if (fd >>> 0 === fd) call.fd = fd;
    call.stack = stackAbove(wrapper, FRAMES_FIRST);
    if (STEP_OF_RM.test(call.stack)) return 0;
    if (!OWN_FRAME.test(call.stack)) call.stack = stackAbove(wrapper, FRAMES_MAX);
  } catch (_) {
    // The call gets no line. If its argument is invalid, the real function says so.
  }
  const line = stringify(call) + "\n";
  log(line);
  pending.set(call.id, line);
  return call.id;
}

function end(id) {
  if (pending.delete(id)) log(`{"id":${id}}\n`);
}

function run(isNested, real, self, args) {
  const before = nested;
  nested = isNested;
  try {
    return apply(real, self, args);
  } finally {
    nested = before;
  }
}

// Each style runs the real function, and ends the call when that is done. `id` is 0 if it is nested.
const STYLES = {
  sync(id, real, self, args) {
    try {
      return run(true, real, self, args);
    } finally {
      end(id);
    }
  },
  callback(id, real, self, args) {
    const last = args.map((arg) => typeof arg).lastIndexOf("function");
    const callback = args[last];
    if (last >= 0) {
      args[last] = function (...results) {
        end(id);
        return run(id === 0, callback, this, results);
      };
    }
    let started = false;
    try {
      const result = run(true, real, self, args);
      started = true;
      return result;
    } finally {
      if (!started) end(id);
    }
  },
  // A new promise, because a handler on the real one would hide an unhandled rejection.
  async promise(id, real, self, args) {
    try {
      const result = await run(true, real, self, args);
      if (real === realOpen) wrapHandle(result);
      return result;
    } finally {
      end(id);
    }
  },
};

function wrap(object, suffix, style, targetIsThis) {
  for (const [name, [kinds, index]] of Object.entries(FUNCTIONS)) {
    if (typeof object[name + suffix] !== "function") continue;
    // A proxy keeps the function's name, length and symbols, which `util.promisify` needs.
    object[name + suffix] = new Proxy(object[name + suffix], {
      apply: function wrapper(real, self, args) {
        const onlyReads = name === "open" && args[1] === "r";
        const target = targetIsThis ? self : args[index];
        // The stack of `console.log` is deep, and its line of little use.
        if (target === 1 || target === 2) return apply(real, self, args);
        // `promises.open` goes on, to have its `FileHandle` wrapped.
        if (onlyReads && style !== "promise") return apply(real, self, args);
        const id = nested ? 0 : begin(kinds, target, style === "sync", wrapper);
        return STYLES[style](id, real, self, args);
      },
    });
  }
}

// The class `FileHandle` is not exported.
let realOpen;
function wrapHandle(handle) {
  realOpen = undefined;
  const prototype = Object.getPrototypeOf(handle);
  if (!Object.isFrozen(prototype)) wrap(prototype, "", "promise", true);
}

function install() {
  buffer = Buffer.alloc(SIZE);
  header = new Uint32Array(buffer.buffer, buffer.byteOffset, HEADER / 4);
  // This file shows the arguments of the `read` that reads it, and so the address of the buffer.
  const fd = fs.openSync("/proc/thread-self/syscall", "r");
  const length = fs.readSync(fd, buffer, 0, 256, null);
  fs.closeSync(fd);
  const address = buffer.toString("latin1", 0, length).split(" ")[2];
  header.set([MAGIC, 0, HEADER, 0]);
  // Each worker thread has its own buffer.
  const [pid, , tid] = fs.readlinkSync("/proc/thread-self").split("/");
  fs.mkdirSync(join(__dirname, "buffers", pid, `${tid}-${address}`), { recursive: true });

  realOpen = fs.promises.open;
  wrap(fs, "Sync", "sync");
  wrap(fs, "", "callback");
  wrap(fs.promises, "", "promise");
  require("module").syncBuiltinESMExports();
}

try {
  const { node, bun, deno } = process.versions;
  if (parseInt(node, 10) >= 16 && !bun && !deno) install();
} catch (_) {
  // The program must run all the same. The recorder finds no buffer, and says so in its report.
}
