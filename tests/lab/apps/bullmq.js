// BullMQ. The arguments are a role and its arguments, or a port for `features`.

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { Cluster } = require("ioredis");
const journal = require("./journal");

const { fail, ignore, record, recordError } = journal;
const defaults = { connection: journal.connection, ...(process.env.PREFIX && { prefix: process.env.PREFIX }) };
// With `removeOnComplete`, this keeps the data set small, and so the restarts and full syncs short.
const shortEventStream = { streams: { events: { maxLen: 100 } } };
// `failoverDetector` stays off: ioredis 5.11 ends a connection for good if +switch-master arrives while it asks a sentinel.
const durable = {
  connection: {
    ...journal.connection,
    // These make a client skip an unreachable sentinel quickly.
    connectTimeout: 1000,
    sentinelCommandTimeout: 1000,
    // A server that closes a connection during a long partition cannot tell the client, which would wait for its reply for hours.
    // The value must exceed the 5 s for which an idle worker blocks.
    socketTimeout: 10000,
  },
};

async function until(what, condition) {
  const deadline = Date.now() + 30000;
  while (!(await condition())) {
    if (Date.now() > deadline) throw new Error("not within 30 s: " + what);
    await sleep(20);
  }
}

// Delays, priorities, retries, flows and a rate limit. The output is compared between servers, so it must not depend on time.
async function features(port) {
  const connection = journal.onLoopback(port);
  const kept = { removeOnComplete: false, removeOnFail: false };
  const queue = new Queue("work", { connection, defaultJobOptions: kept });
  const events = new QueueEvents("work", { connection });
  const flows = new FlowProducer({ connection });
  await Promise.all([queue.waitUntilReady(), events.waitUntilReady(), flows.waitUntilReady()]);
  const received = { completed: 0, failed: 0, progress: 0 };
  events.on("completed", () => received.completed++);
  events.on("failed", () => received.failed++);
  events.on("progress", () => received.progress++);

  const order = [];
  await queue.pause();
  await queue.addBulk([5, 1, 3].map((priority) => ({ name: "ranked", data: { priority }, opts: { priority } })));
  await queue.add("plain", { word: "grüße" });
  await queue.add("once", {}, { jobId: "same" });
  await queue.add("once", {}, { jobId: "same" });
  await queue.add("later", {}, { delay: 150 });
  await queue.add("stubborn", {}, { attempts: 3, backoff: { type: "fixed", delay: 20 } });
  await queue.add("hopeless", {}, { attempts: 2 });
  await queue.add("removed", {}, { jobId: "gone" });
  console.log("paused", JSON.stringify(await queue.getJobCounts()));
  console.log("removed", await queue.remove("gone"));
  const tree = await flows.add({
    name: "parent",
    queueName: "work",
    opts: kept,
    children: [1, 2, 3].map((n) => ({ name: "child", data: { n }, queueName: "work", opts: kept })),
  });

  const worker = new Worker(
    "work",
    async (job) => {
      order.push(job.name + (job.data.priority ?? ""));
      if (job.name === "plain") await job.updateProgress(50), await job.log("half way");
      if (job.name === "stubborn" && job.attemptsMade < 2) throw new Error("not yet");
      if (job.name === "hopeless") throw new Error("never");
      if (job.name === "child") return job.data.n;
      if (job.name === "parent")
        return Object.values(await job.getChildrenValues()).reduce((sum, n) => sum + n, 0);
      return job.data.word ?? null;
    },
    { connection, concurrency: 1 },
  );
  worker.on("error", (error) => console.log("worker error", error.message));
  await worker.waitUntilReady();
  await queue.resume();
  await until("every job is done", async () => {
    const counts = await queue.getJobCounts();
    return counts.completed === 11 && counts.failed === 1;
  });
  await until("events were received", () => received.completed === 11 && received.failed === 1 && received.progress === 1);
  const ranked = order.filter((name) => name.startsWith("ranked"));
  console.log("order", ranked.join(" "), "tries", order.filter((name) => name === "stubborn").length);
  const parent = await queue.getJob(tree.job.id);
  console.log("parent", parent.returnvalue, await parent.getState());
  const [failed] = await queue.getFailed();
  console.log("failed", failed.name, failed.attemptsMade, failed.failedReason);
  const plain = (await queue.getCompleted()).find((job) => job.name === "plain");
  console.log("plain", plain.returnvalue, plain.progress, JSON.stringify(await queue.getJobLogs(plain.id)));
  await failed.retry();
  await until("the retried one fails again", async () => (await queue.getFailed())[0]?.attemptsMade > 2);

  await queue.upsertJobScheduler("ticker", { every: 50, limit: 3 }, { name: "tick" });
  await until("it ticked", async () => (await queue.getCompleted()).filter((job) => job.name === "tick").length >= 2);
  await queue.removeJobScheduler("ticker");
  console.log("schedulers", (await queue.getJobSchedulers()).length);
  await worker.close();

  const narrow = new Queue("narrow", { connection });
  const limited = new Worker("narrow", async (job) => job.data, { connection, limiter: { max: 2, duration: 100 } });
  await narrow.addBulk([1, 2, 3, 4, 5].map((n) => ({ name: "n", data: { n } })));
  await until("the limited are done", async () => (await narrow.getJobCounts("completed")).completed === 5);
  await limited.close();

  console.log("cleaned", (await queue.clean(0, 100, "failed")).length);
  await queue.obliterate({ force: true });
  console.log("left", JSON.stringify(await queue.getJobCounts()));
  await Promise.all([queue.close(), narrow.close(), events.close(), flows.close()]);
  console.log("ok");
  process.exit(0);
}

// A job counts as written when it is queued, and as present when the worker has completed it.
function cluster(port) {
  const connection = () => new Cluster([journal.onLoopback(port)], { redisOptions: { maxRetriesPerRequest: null } }).on("error", ignore);
  // The tag hashes to slot 3300, which the first shard owns.
  const prefix = "{b}";
  const queue = new Queue("jobs", { prefix, connection: connection() }).on("error", ignore);
  const recovery = { lockDuration: 2000, stalledInterval: 500, maxStalledCount: 100, runRetryDelay: 100 };
  const options = { prefix, connection: connection(), concurrency: 8, ...recovery };
  new Worker("jobs", async (job) => job.data.n, options).on("error", ignore);
  return journal.writeAndReport({
    write: (n) => queue.add("count", { n }, { jobId: `job-${n}` }),
    async exists(n) {
      for (;;) {
        const state = await queue.getJobState(`job-${n}`);
        if (state === "completed" || state === "unknown") return state === "completed";
        await sleep(20);
      }
    },
  });
}

// A queue and a worker that record every error and every lost connection.
function observed() {
  const retryStrategy = (attempt) => {
    if (attempt === 1) record("closed");
    return 1000;
  };
  const options = { connection: { ...journal.address, password: journal.password, retryStrategy } };
  new Worker("work", async (job) => record("got", job.name), options).on("error", recordError);
  const queue = new Queue("work", { ...options, ...shortEventStream }).on("error", recordError);
  return journal.repeat(async (number) => {
    await queue.add(String(number), {}, { removeOnComplete: true });
    record("ack", number);
  }, 80);
}

async function square({ data: { number } }) {
  record("got", number);
  await sleep(journal.jobMs);
  return number * number;
}

// A delayed job with a parent in another queue.
async function flow() {
  new Worker("squares", square, defaults).on("error", fail);
  new Worker("reports", async (job) => Object.values(await job.getChildrenValues()), defaults).on("error", fail);
  const events = new QueueEvents("reports", { ...defaults, lastEventId: "0" }).on("error", fail);
  const producer = new FlowProducer(defaults).on("error", fail);
  for (let number = 0; !journal.isStopped(); number++) {
    const children = [{ name: "square", queueName: "squares", data: { number }, opts: { delay: 20 } }];
    const { job } = await producer.add({ name: "report", queueName: "reports", children });
    assert.deepEqual(await job.waitUntilFinished(events, 60_000), [number * number]);
    record("ack", number);
  }
  record("stopped");
}

function produce(options, add) {
  const queues = {};
  return journal.produce((name, number) => add((queues[name] ??= new Queue(name, options).on("error", console.error)), number));
}

journal.runRole({
  features,
  cluster,
  observed,
  flow,
  producer: () => produce(defaults, (queue, number) => queue.add("square", { number })),
  worker: (name) => new Worker(name, square, defaults).on("error", console.error),
  "durable-producer": () => produce({ ...durable, ...shortEventStream }, (queue, number) => queue.add(String(number), {}, { removeOnComplete: true })),
  "durable-worker": (name) => new Worker(name, async (job) => record("got", job.name), durable).on("error", console.error),
});
