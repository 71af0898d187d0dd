// What the Node.js applications share. ../proof/applications.py describes the journal.

const fs = require("node:fs");
const readline = require("node:readline");

const { PROOF_HOST: host, PROOF_PORT: port, PROOF_PASSWORD: password, PROOF_GROUP: name, PROOF_JOURNAL } = process.env;
const address = name ? { name, sentinels: host.split(",").map((host) => ({ host, port: Number(port) })) } : { host, port };

// The options of ioredis.
const connection = { ...address, password, db: Number(process.env.PROOF_DATABASE ?? 0) };
const jobMs = Number(process.env.PROOF_JOB_MS ?? 0);
const record = (...fields) => fs.appendFileSync(PROOF_JOURNAL, fields.join(" ") + "\n");

async function produce(enqueue) {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [queue, number] = line.split(" ");
    try {
      await enqueue(queue, Number(number));
      record("ack", number);
    } catch (error) {
      record("error", number, JSON.stringify(error.message));
    }
  }
}

module.exports = { connection, jobMs, produce, record };
