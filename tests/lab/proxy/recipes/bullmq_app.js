// BullMQ: a delayed job with a parent in another queue. ../proof/applications.py describes the journal.

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { connection, jobMs, produce, record } = require("./journal");

const { PROOF_STOP, PREFIX } = process.env;
const options = { connection, ...(PREFIX && { prefix: PREFIX }) };

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function square({ data: { number } }) {
  record("got", number);
  await sleep(jobMs);
  return number * number;
}

async function main() {
  new Worker("squares", square, options).on("error", fail);
  new Worker("reports", async (job) => Object.values(await job.getChildrenValues()), options).on("error", fail);
  const events = new QueueEvents("reports", { ...options, lastEventId: "0" }).on("error", fail);
  const producer = new FlowProducer(options).on("error", fail);
  for (let number = 0; !fs.existsSync(PROOF_STOP); number++) {
    const children = [{ name: "square", queueName: "squares", data: { number }, opts: { delay: 20 } }];
    const { job } = await producer.add({ name: "report", queueName: "reports", children });
    assert.deepEqual(await job.waitUntilFinished(events, 60_000), [number * number]);
    record("ack", number);
  }
  record("stopped");
}

const [role, queueName] = process.argv.slice(2);
if (role === "worker") {
  new Worker(queueName, square, options).on("error", console.error);
} else if (role === "producer") {
  const queues = {};
  produce((name, number) => (queues[name] ??= new Queue(name, options).on("error", console.error)).add("square", { number }));
} else {
  main().catch(fail);
}
