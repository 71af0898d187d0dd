// BullMQ: a delayed job with a parent in another queue. ../proof/applications.py describes the journal.

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { FlowProducer, QueueEvents, Worker } = require("bullmq");

const { PROOF_HOST: host, PROOF_PORT: port, PROOF_PASSWORD: password, PROOF_JOURNAL, PROOF_STOP, PREFIX } = process.env;
const record = (...fields) => fs.appendFileSync(PROOF_JOURNAL, fields.join(" ") + "\n");
const options = { connection: { host, port, password }, ...(PREFIX && { prefix: PREFIX }) };

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function square({ data: { number } }) {
  record("got", number);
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

main().catch(fail);
