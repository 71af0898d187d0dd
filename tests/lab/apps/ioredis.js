// ioredis. The arguments are a role and its arguments, or the ports of the sentinels.

const Redis = require("ioredis");
const { address, password, ignore, keyValue, onLoopback, record, repeat, runRole, writeAndReport, writeThroughFailover } = require("./journal");

// Returns a function that gives the current client, or a new one after a lost connection. The clients neither retry nor reconnect.
function connection(prepare = () => {}) {
  let client;
  return async () => {
    if (!client || client.status === "end") {
      const created = new Redis({ ...address, password, lazyConnect: true, retryStrategy: null, maxRetriesPerRequest: 0 });
      created.on("error", console.error).once("ready", () => created.once("end", () => record("closed")));
      await created.connect();
      await prepare(created);
      client = created;
    }
    return client;
  };
}

runRole({
  failover(...ports) {
    const options = {
      sentinels: ports.map(onLoopback),
      name: "mymaster",
      connectTimeout: 1000,
      sentinelRetryStrategy: () => 50,
      retryStrategy: () => 50,
      maxRetriesPerRequest: 1,
    };
    return writeThroughFailover((onError) => {
      const master = new Redis(options).on("error", onError);
      const replica = new Redis({ ...options, role: "slave" }).on("error", onError);
      return {
        async write(key, value) {
          const [[error, written], [, info]] = await master.multi().set(key, value).info("server").exec();
          if (error) throw error;
          return [written, info];
        },
        readReplica: (key) => replica.get(key),
      };
    });
  },

  cluster: (port) => writeAndReport(keyValue(new Redis.Cluster([onLoopback(port)]).on("error", ignore), "ioredis")),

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

  // With the default timeouts and retries.
  counters(...clients) {
    for (const keys of clients.map((list) => list.split(","))) {
      const client = new Redis({ ...address, password }).on("close", () => record("closed"));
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
});
