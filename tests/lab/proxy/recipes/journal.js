// What the Node.js applications share. ../proof/applications.py describes the journal.

const fs = require("node:fs");
const readline = require("node:readline");

const { PROOF_HOST: host, PROOF_PORT: port, PROOF_PASSWORD: password, PROOF_GROUP: name, PROOF_JOURNAL } = process.env;
const address = name ? { name, sentinels: host.split(",").map((host) => ({ host, port: Number(port) })) } : { host, port };

// For a fleet from `vedette init --tls`, the options of docs/clients.md.
const tls = process.env.PROOF_CA && { ca: fs.readFileSync(process.env.PROOF_CA) };
const timeouts = { connectTimeout: 2000, sentinelCommandTimeout: 2000, socketTimeout: 10000 };
const secured = tls && { tls, sentinelTLS: tls, enableTLSForSentinelMode: true, sentinelPassword: process.env.PROOF_SENTINEL_PASSWORD, ...timeouts };

// The options of ioredis.
const connection = { ...address, ...secured, password, db: Number(process.env.PROOF_DATABASE ?? 0) };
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
