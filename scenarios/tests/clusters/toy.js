// The server of toy.c for a set. Its files go through Node's pool of threads. With an argument, it
// never syncs.
"use strict";
const fs = require("node:fs/promises");
const net = require("node:net");

const LIST = 0;

async function main() {
  const log = await fs.open("/data/log", "a+");
  const dir = await fs.open("/data");
  await dir.sync();
  await dir.close();
  const stored = await log.readFile();
  const numbers = Array.from({ length: stored.length / 4 }, (_, at) => stored.readInt32LE(4 * at));
  const answer = async (request) => {
    const number = request.readInt32LE();
    if (number === LIST) return JSON.stringify(numbers);
    await log.write(request);
    if (process.argv.length === 2) await log.datasync();
    numbers.push(number);
    return "done";
  };
  const serve = (link) => {
    link.on("error", console.error);
    link.on("readable", async () => {
      const request = link.read(4);
      if (request?.length === 4) link.end(`${await answer(request)}\n`);
    });
  };
  net.createServer(serve).listen(7000, "0.0.0.0");
}

main();
