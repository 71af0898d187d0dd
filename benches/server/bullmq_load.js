// Load for scripts.py. It adds jobs to a BullMQ queue while a worker processes them. Arguments: the port and the
// number of jobs. Exits when every job has completed.

const { Queue, Worker } = require("bullmq");

const connection = { host: "127.0.0.1", port: Number(process.argv[2]) };
const jobs = Number(process.argv[3]);
const BATCH = 100;

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function main() {
  const queue = new Queue("bench", { connection, defaultJobOptions: { removeOnComplete: true, attempts: 3 } });
  const worker = new Worker("bench", async (job) => ({ sent: job.data.id }), { connection, concurrency: 20 });
  let completed = 0;
  worker.on("completed", () => ++completed === jobs && process.exit(0));
  worker.on("failed", (_, error) => fail(error));
  worker.on("error", fail);
  for (let added = 0; added < jobs; added += BATCH) {
    const job = (_, index) => ({ name: "mail", data: { id: added + index, to: "ada@example.com" } });
    await queue.addBulk(Array.from({ length: Math.min(BATCH, jobs - added) }, job));
  }
}

main().catch(fail);
