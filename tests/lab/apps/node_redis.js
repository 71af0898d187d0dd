// node-redis. The arguments are a role and its arguments, or the ports of the sentinels.

const { createCluster, createSentinel } = require("redis");
const { ignore, keyValue, onLoopback, runRole, writeAndReport, writeThroughFailover } = require("./journal");

runRole({
  failover(...ports) {
    const socket = { connectTimeout: 10000, reconnectStrategy: 50 };
    return writeThroughFailover(async (onError) => {
      const sentinel = createSentinel({
        name: "mymaster",
        sentinelRootNodes: ports.map(onLoopback),
        nodeClientOptions: { socket },
        sentinelClientOptions: { socket },
        masterPoolSize: 1,
        replicaPoolSize: 1,
        scanInterval: 1000,
        passthroughClientErrorEvents: true,
      });
      sentinel.on("error", onError);
      sentinel.on("client-error", (event) => onError(new Error(`${event.type}: ${event.error.message}`)));
      await sentinel.connect();
      return {
        write: (key, value) => sentinel.multi().set(key, value).info("server").exec(),
        // The library sends reads to a replica.
        readReplica: (key) => sentinel.get(key),
      };
    });
  },

  async cluster(port) {
    const client = createCluster({ rootNodes: [{ socket: onLoopback(port) }] });
    await client.on("error", ignore).connect();
    await writeAndReport(keyValue(client, "node-redis"));
  },
});
