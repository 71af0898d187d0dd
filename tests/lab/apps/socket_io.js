// A socket.io server with the Redis adapter: `producer` broadcasts to rooms, and `worker ROOM` has a client in that room.
// A broadcast has no reply, so `ack` means only that it was sent.

const http = require("node:http");
const { createAdapter } = require("@socket.io/redis-adapter");
const Redis = require("ioredis");
const { Server } = require("socket.io");
const { io: connect } = require("socket.io-client");
const { connection, produce, record } = require("./journal");

const [publisher, subscriber] = [0, 1].map(() => new Redis(connection).on("error", console.error));
const listener = http.createServer();
const server = new Server(listener, { adapter: createAdapter(publisher, subscriber) });

const [role, room] = process.argv.slice(2);
if (role === "producer") {
  produce((name, number) => server.to(name).emit("job", number));
} else {
  server.on("connection", (socket) => socket.join(room));
  listener.listen(0, "127.0.0.1", () => {
    connect(`http://127.0.0.1:${listener.address().port}`).on("job", (number) => record("got", number));
  });
}
