// keys.cjs add|show: adds a key to a jsonl-db, or lists its keys.
const { JsonlDB } = require('@alcalzone/jsonl-db');

// A record of this size crosses a sector, so a power cut can tear it.
const VALUE = 'x'.repeat(900);

async function main(action) {
  // Without this option, the database does not open after a torn write.
  const db = new JsonlDB('db.jsonl', { ignoreReadErrors: true });
  await db.open();
  const keys = [...db.keys()].sort();
  const newKey = `key${keys.length}`;
  if (action === 'add') db.set(newKey, VALUE);
  await db.close();
  console.log(action === 'add' ? `saved ${newKey}` : keys.join('\n'));
}

main(process.argv[2]);
