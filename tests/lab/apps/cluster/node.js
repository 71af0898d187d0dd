// A Node.js library in cluster mode. Arguments: ioredis, node-redis or bullmq, and a server's port.
// `tests/real_processes/cluster/clients.rs` describes the dialogue.
'use strict';
const readline = require('readline');
const { setTimeout: sleep } = require('timers/promises');

const [library, port] = process.argv.slice(2);
const seeds = [{ host: '127.0.0.1', port: Number(port) }];
// Libraries report reconnection attempts as events. Only errors that reach a caller count.
const ignore = () => {};

function keyValue(client) {
  return {
    write: (n) => client.set(`${library}:${n}`, String(n)),
    exists: async (n) => (await client.get(`${library}:${n}`)) === String(n),
  };
}

const libraries = {
  async ioredis() {
    const { Cluster } = require('ioredis');
    return keyValue(new Cluster(seeds).on('error', ignore));
  },
  async 'node-redis'() {
    const client = require('redis').createCluster({ rootNodes: seeds.map((socket) => ({ socket })) });
    await client.on('error', ignore).connect();
    return keyValue(client);
  },
  // A job counts as written when it is queued, and as present when the worker has completed it.
  async bullmq() {
    const { Cluster } = require('ioredis');
    const { Queue, Worker } = require('bullmq');
    const connection = () => new Cluster(seeds, { redisOptions: { maxRetriesPerRequest: null } }).on('error', ignore);
    // The tag hashes to slot 3300, which the first shard owns.
    const prefix = '{b}';
    const queue = new Queue('jobs', { prefix, connection: connection() }).on('error', ignore);
    const recovery = { lockDuration: 2000, stalledInterval: 500, maxStalledCount: 100, runRetryDelay: 100 };
    const options = { prefix, connection: connection(), concurrency: 8, ...recovery };
    new Worker('jobs', async (job) => job.data.n, options).on('error', ignore);
    return {
      write: (n) => queue.add('count', { n }, { jobId: `job-${n}` }),
      async exists(n) {
        for (;;) {
          const state = await queue.getJobState(`job-${n}`);
          if (state === 'completed' || state === 'unknown') return state === 'completed';
          await sleep(20);
        }
      },
    };
  },
};

async function main() {
  const client = await libraries[library]();
  let [number, written, errors, goal] = [0, [], [], Infinity];
  const input = readline.createInterface({ input: process.stdin });
  input.on('line', () => { goal = written.length + 50; }).on('close', () => process.exit(0));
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

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
