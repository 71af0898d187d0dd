// What the Node.js applications share. journal.py describes the settings and the journal.

const fs = require("node:fs");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");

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
const recordError = (error) => record("error", JSON.stringify(error.message));
const isStopped = () => fs.existsSync(process.env.PROOF_STOP);
const onLoopback = (port) => ({ host: "127.0.0.1", port: Number(port) });
// For the error events of reconnection attempts, where only errors that reach a caller count.
const ignore = () => {};

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function repeat(write, pauseMs) {
  for (let number = 0; !isStopped(); number++) {
    try {
      await write(number);
    } catch (error) {
      recordError(error);
      await sleep(250);
    }
    await sleep(pauseMs);
  }
  record("stopped");
  await sleep(3_600_000);
}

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

// tests/real_processes/cluster/clients.rs describes the dialogue.
async function writeAndReport(client) {
  let [number, written, errors, goal] = [0, [], [], Infinity];
  const input = readline.createInterface({ input: process.stdin });
  input.on("line", () => { goal = written.length + 50; }).on("close", () => process.exit(0));
  for (;;) {
    while (written.length < goal) {
      number += 1;
      await client.write(number).then(() => written.push(number), (error) => errors.push(error.message));
      await sleep(10);
    }
    let missing = 0;
    for (const n of written) missing += (await client.exists(n)) ? 0 : 1;
    const report = JSON.stringify({ written: written.length, missing, errors });
    [written, errors, goal] = [[], [], Infinity];
    console.log(report);
  }
}

const keyValue = (client, prefix) => ({
  write: (n) => client.set(`${prefix}:${n}`, String(n)),
  exists: async (n) => (await client.get(`${prefix}:${n}`)) === String(n),
});

// For tests/real_processes/sentinel/languages.rs, which kills the master. Prints `writing PORT` when the first write is acknowledged,
// and `switched PORT N` when another master has acknowledged N and a replica has it.
// `connect` gets a listener for errors. `write` returns the replies of SET and INFO, from one transaction so that one server gives both.
async function writeThroughFailover(connect) {
  const timeoutMs = 60000;
  let [firstPort, lastError] = [null, "none"];
  setTimeout(() => fail(`no failover within ${timeoutMs} ms; last error: ${lastError}`), timeoutMs);
  const { write, readReplica } = await connect((error) => (lastError = error.message));
  for (let n = 1; ; n += 1) {
    try {
      const [written, info] = await write("client:key", String(n));
      if (written !== "OK") throw new Error(`SET answered ${written}`);
      const port = Number(/tcp_port:(\d+)/.exec(info)[1]);
      if (firstPort === null) {
        firstPort = port;
        console.log(`writing ${port}`);
      } else if (port !== firstPort) {
        while ((await readReplica("client:key")) !== String(n)) await sleep(20);
        console.log(`switched ${port} ${n}`);
        process.exit(0);
      }
    } catch (error) {
      lastError = error.message;
    }
    await sleep(20);
  }
}

// Calls the function that the first argument names, or the first function if that argument is a port.
function runRole(roles) {
  const words = process.argv.slice(2);
  const name = /^\d+$/.test(words[0]) ? Object.keys(roles)[0] : words.shift();
  Promise.resolve(roles[name](...words)).catch(fail);
}

module.exports = {
  address, connection, password, jobMs, onLoopback, ignore, fail, record, recordError, isStopped,
  repeat, produce, keyValue, writeAndReport, writeThroughFailover, runRole,
};
