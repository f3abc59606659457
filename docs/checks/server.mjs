// A check for `afterimage test --server`. Replace `check` with your own rules.
import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";

async function check(directory, acks) {
  for (const name of acks) {
    const text = await readFile(`${directory}/${name}`, "utf8");
    if (text !== name) throw new Error(`${name} is damaged`);
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const [directory, acks] = line.split("\t");
  try {
    await check(directory, (await readFile(acks, "utf8")).split("\n").slice(0, -1));
    console.log("ok");
  } catch (error) {
    console.log(String(error).replaceAll("\n", " "));
  }
}
