// ioredis without retries and reconnection, and ioredis and BullMQ with their defaults. applications.py describes the journal.

const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

const { PROOF_HOST: host, PROOF_PORT: port, PROOF_PASSWORD: password, PROOF_JOURNAL, PROOF_STOP } = process.env;
const record = (...fields) => fs.appendFileSync(PROOF_JOURNAL, fields.join(" ") + "\n");
const recordError = (error) => record("error", JSON.stringify(error.message));

// Returns a function that gives the current client, or a new one after a lost connection.
function connection(prepare = () => {}) {
  let client;
  return async () => {
    if (!client || client.status === "end") {
      const created = new Redis({ host, port, password, lazyConnect: true, retryStrategy: null, maxRetriesPerRequest: 0 });
      created.on("error", console.error).once("ready", () => created.once("end", () => record("closed")));
      await created.connect();
      await prepare(created);
      client = created;
    }
    return client;
  };
}

async function repeat(write, pauseMs) {
  for (let number = 0; !fs.existsSync(PROOF_STOP); number++) {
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

const roles = {
  plain() {
    const current = connection();
    repeat(async (number) => {
      const client = await current();
      const writes = [0, 1, 2].map(async (n) => {
        const [item, key] = [`${number}.${n}`, `js:${(number + n) % 31}`];
        const reply = n ? client.rpush(key, item) : client.eval("return redis.call('RPUSH', KEYS[1], ARGV[1])", 1, key, item);
        record("ack", item, key, await reply);
      });
      await Promise.all(writes);
    }, 20);
  },

  counters(...clients) {
    for (const keys of clients.map((list) => list.split(","))) {
      const client = new Redis({ host, port, password }).on("close", () => record("closed"));
      repeat(async (number) => {
        const [key, start] = [keys[number % keys.length], performance.now()];
        const value = await client.incr(key);
        record("ack", key, value, Math.round(performance.now() - start));
      }, 20);
    }
  },

  pubsub() {
    const publisher = connection();
    const subscriber = connection((client) => client.on("message", (_, message) => record("got", message)).subscribe("news"));
    repeat(async (number) => {
      await subscriber();
      await (await publisher()).publish("news", number);
      record("ack", number);
    }, 20);
  },

  bullmq() {
    const { Queue, Worker } = require("bullmq");
    const retryStrategy = (attempt) => {
      if (attempt === 1) record("closed");
      return 1000;
    };
    const options = { connection: { host, port, password, retryStrategy } };
    new Worker("work", async (job) => record("got", job.name), options).on("error", recordError);
    const queue = new Queue("work", { ...options, streams: { events: { maxLen: 100 } } }).on("error", recordError);
    repeat(async (number) => {
      await queue.add(String(number), {}, { removeOnComplete: true });
      record("ack", number);
    }, 80);
  },
};

roles[process.argv[2]](...process.argv.slice(3));
