// A BullMQ application for tests/queues/run: `worker`, or `producer NAME JOBS_PER_SECOND`.
// The environment variable QUEUES_CONFIG holds the sentinels, the password and the directory for the records.

const fs = require("node:fs");
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const config = JSON.parse(process.env.QUEUES_CONFIG);
const connection = {
  sentinels: config.sentinels.map(([host, port]) => ({ host, port })),
  name: config.group,
  password: config.password,
  // `failoverDetector` stays off: ioredis 5.11 ends a connection for good if +switch-master arrives while it asks a sentinel.
  // The timeouts make a client skip an unreachable sentinel quickly.
  connectTimeout: 1000,
  sentinelCommandTimeout: 1000,
  // A server that closes a connection during a long partition cannot tell the client, which would wait for its reply for hours.
  // The value must exceed the 5 s for which an idle worker blocks.
  socketTimeout: 10000,
};

function record(file, ...fields) {
  fs.appendFileSync(path.join(config.records, file), fields.join(" ") + "\n");
}

function logError(error) {
  console.error(new Date().toISOString(), error.message);
}

async function produce(producer, rate) {
  // A short event stream and `removeOnComplete` keep the data set small, and so the restarts and full syncs short.
  const queue = new Queue("work", { connection, streams: { events: { maxLen: 100 } } });
  queue.on("error", logError);
  for (let number = 0; ; number++) {
    const pause = sleep(1000 / rate);
    const name = `${producer}-${number}`;
    try {
      const job = await queue.add(name, {}, { removeOnComplete: true });
      record(`bullmq.acknowledged.${producer}`, name, job.id, Date.now() / 1000);
    } catch (error) {
      logError(error);
    }
    await pause;
  }
}

const [role, producer, rate] = process.argv.slice(2);
if (role === "producer") {
  produce(producer, Number(rate));
} else {
  new Worker("work", async (job) => record("bullmq.ran", job.name), { connection }).on("error", logError);
}
