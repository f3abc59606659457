// File operations of many kinds. See source_languages.rs for the marks.
import assert from "node:assert";
import { once } from "node:events";
import fs, { mkdirSync } from "node:fs";
import { mkdir, open, rename, rm, writeFile } from "node:fs/promises";
import { PassThrough } from "node:stream";
import { promisify } from "node:util";
import { Worker, isMainThread } from "node:worker_threads";

function synchronous() {
  fs.writeFileSync("sync", "x"); // => sync
  mkdirSync("imported"); // => imported
}

function callbacks(done) {
  fs.writeFile("callback", "x", () => { // => callback
    fs.mkdir("next", done); // => next
  });
}

async function promises() {
  const handle = await open("handle", "w"); // => create:handle
  await handle.write("x"); // => write:handle
  await handle.sync(); // => fsync:handle
  await handle.close();
  await rename("handle", "renamed"); // => renamed
  await mkdir("a/b", { recursive: true }); // => mkdir:a mkdir:a/b
  await rm("a", { recursive: true }); // => rmdir:a rmdir:a/b
}

function concurrent() {
  return Promise.all([
    writeFile("one", "x"), // => one
    writeFile(new URL(`file://${process.cwd()}/two`), "x"), // => two
    fs.promises.appendFile("./imported/../three", "x"), // => three
  ]);
}

// Two calls are pending, and either may have made the write.
async function ambiguous() {
  const handle = await open("both", "w"); // => create:both
  const data = new PassThrough();
  const pending = handle.writeFile(data);
  await handle.write("x");
  data.end();
  await pending;
  await handle.truncate(5); // => truncate:both
  await handle.close();
}

// The stream writes later, from a callback of its own.
async function stream() {
  const out = fs.createWriteStream("stream");
  out.write("x");
  out.end("y");
  await once(out, "close");
}

// More calls than fit in the hook's log.
async function manyCalls() {
  fs.mkdirSync("many"); // => many
  const name = "/nowhere/" + "x".repeat(200_000);
  for (let n = 0; n < 30; n++) assert.throws(() => fs.unlinkSync(name));
  await writeFile("after", "x"); // => after
}

async function unchanged() {
  assert.equal(fs.writeFileSync.name, "writeFileSync");
  assert.equal(Error.stackTraceLimit, 10);
  const fd = fs.openSync("/dev/null", "w");
  assert.equal((await promisify(fs.write)(fd, "x")).bytesWritten, 1);
  assert.throws(() => fs.writeFile(null, "x", () => {}), { code: "ERR_INVALID_ARG_TYPE" });
  rename("missing", "other");
  const [error] = await once(process, "unhandledRejection");
  assert.equal(error.code, "ENOENT");
}

if (isMainThread) {
  synchronous();
  await promisify(callbacks)();
  for (const step of [promises, concurrent, ambiguous, stream, unchanged, manyCalls]) await step();
  await once(new Worker(new URL(import.meta.url)), "exit");
} else {
  fs.writeFileSync("worker", "x"); // => worker
  await writeFile("worker-pool", "x"); // => worker-pool
}
