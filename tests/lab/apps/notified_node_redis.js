// node-redis with maintenance notifications. The arguments are `counters` and the keys of each writer, separated by commas.
// The writers share one connection.

const { createClient } = require("redis");
const { address, ignore, password, record, repeat, runRole } = require("./journal");

const socket = { host: address.host, port: Number(address.port) };
// PROOF_VARIANT chooses one.
const variants = {
  default: { socket },
  // By default, the library waits for a reply without a limit.
  timeout: { socket: { ...socket, socketTimeout: 5000 } },
  moving: { socket, maintEndpointType: "none" },
};
// The time between two writes.
const pauseMs = Number(process.env.PROOF_PAUSE_MS ?? 50);

function count(client, keys) {
  return repeat(async (number) => {
    const [key, start] = [keys[number % keys.length], performance.now()];
    record("ack", key, await client.incr(key), Math.round(performance.now() - start));
  }, pauseMs);
}

runRole({
  async counters(...writers) {
    const client = createClient({ ...variants[process.env.PROOF_VARIANT], password });
    await client.on("error", ignore).connect();
    await Promise.all(writers.map((keys) => count(client, keys.split(","))));
  },
});
