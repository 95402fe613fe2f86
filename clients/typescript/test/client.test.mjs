// What the conformance suite cannot reach: arguments that only JavaScript has, and a browser's limits.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { inspect } from "node:util";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

import { Client, Invalid, OutcomeUnknown, Unauthenticated, Unavailable } from "nomad-store";
import { WebSocket, WebSocketServer } from "ws";

import { Client as BrowserClient } from "../dist/browser.js";

/** Starts a server that accepts and records every request, and returns a client of it. */
async function start(t, { type = Client, scheme = "http", settings, onSocket } = {}) {
  const requests = [];
  const server = createServer(async (request, response) => {
    requests.push({ headers: request.headers, body: [...await buffer(request)] });
    response.writeHead(200, { "Nomad-Request-Id": "0", "ETag": '"v1"' }).end('{"numberText":"9007199254740993"}');
  });
  new WebSocketServer({ server }).on("connection", (socket) => socket.once("message", (text) => onSocket(socket, JSON.parse(text))));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const client = new type(`${scheme}://127.0.0.1:${server.address().port}`, { discover: false, ...settings });
  t.after(() => {
    client.close();
    server.close().closeAllConnections();
  });
  return { client, requests };
}

const send = (socket, ...events) => socket.send(JSON.stringify({ events: events.map((event) => ({ watch: 1, ...event })) }));

test("arguments that JSON or a URL would distort are refused, and nothing is sent", async (t) => {
  const { client, requests } = await start(t);
  const calls = [
    () => client.put("a", undefined),
    () => client.put("a", { hp: NaN }),
    () => client.put("\ud800", ""),
    () => client.put("a", "", { ifVersion: "" }),
    () => client.put("a", "", { contentType: "text/plain\r\nX: y" }),
    () => client.put("a", "", { position: { x: 1 } }),
    () => client.put("a", "", { timeoutMs: Infinity }),
    () => client.increment("a", { by: NaN }),
    () => client.increment("a", { by: 2 ** 53 }),
    () => client.touch("a"),
    () => client.batch([{ op: "put", id: "a", value: "", mustExist: true }]),
    () => client.transaction([{ op: "move", id: "a" }]),
    () => client.count({ circle: [0, 0], radius: NaN }),
    () => client.list({ prefix: "\ud800" }).next(),
    () => client.view({ area: { bbox: [0, 0, 1, 1] } }),
    () => client.increment("gold", 50),
    () => client.put("a", "", { ifversion: "v1" }),
    () => client.put("a", "", { mustNotExist: "false" }),
    () => client.put("a", "", "text/plain"),
    () => client.put("a", new Blob(["x"])),
    () => client.put("a", { items: new Map([[1, 2]]) }),
    () => client.put("a", Promise.resolve(1)),
    () => client.move("a", [1, 1], { ifVersion: "v1" }),
    () => client.move("a", [1, 1], { detail: "north" }),
    () => client.report("a", [1, 1], { patch: { speed: NaN } }),
    () => client.batch([{ op: "move", id: "a", position: [1, 1], ifVersion: "v1" }]),
    () => client.batch([{ op: "move", id: "a" }]),
    () => client.update("a", 1),
    () => client.transaction([{ op: "put", id: "a", value: "", mustnotexist: true }]),
    () => client.batch({ op: "get", id: "a" }),
    () => client.batch([null]),
    () => client.list("player:").next(),
    () => client.nearby([0, 0], 5).next(),
    () => client.count("zone"),
    () => client.view({ ids: "a" }),
    async () => new Client("localhost:1", { timeout: 5 }),
  ];
  for (const call of calls) await assert.rejects(call, Invalid, String(call));
  assert.deepEqual(requests, []);
});

test("values, positions and large integers keep their exact form", async (t) => {
  const { client, requests } = await start(t);
  await client.put("a", new Uint8Array([1, 2, 3, 4]).subarray(1, 3), { position: { lon: -0.12, lat: 51.5, z: 0 } });
  await client.put("a", { a: 1 });
  const [bytes, json] = requests;
  assert.deepEqual([bytes.body, bytes.headers["content-type"], bytes.headers["nomad-position"]], [[2, 3], "application/octet-stream", "-0.12,51.5,0"]);
  assert.deepEqual([String.fromCharCode(...json.body), json.headers["content-type"]], ['{"a":1}', "application/json"]);
  assert.equal(await client.increment("a", { by: 1n }), 2n ** 53n + 1n);
});

test("neither a client nor its errors show a token or a password", async (t) => {
  const { client } = await start(t, { settings: { token: "secret\nline" } });
  for (const call of [() => client.get("a"), () => client.positions()]) {
    await assert.rejects(call, (error) => error instanceof Unauthenticated && !inspect([error, client], { depth: null }).includes("secret"));
  }
  assert.throws(() => new Client("http://ada:secret@localhost"), (error) => error instanceof Invalid && !inspect(error).includes("secret"));
});

test("a write that gets no TLS session is not done in Node.js, and unknown in a browser", async (t) => {
  for (const [type, expected] of [[Client, Unavailable], [BrowserClient, OutcomeUnknown]]) {
    const { client } = await start(t, { type, scheme: "https", settings: { timeoutMs: 500 } });
    await assert.rejects(client.increment("a"), expected);
  }
});

test("closing a client ends a waiting watch, and refuses further calls", async (t) => {
  const { client } = await start(t, { onSocket: (socket) => send(socket, { kind: "snapshotEnd" }) });
  const watch = client.watch();
  assert.equal((await watch.next()).value.kind, "snapshotEnd");
  const waiting = watch.next();
  client.close();
  assert.ok((await waiting).done);
  await assert.rejects(client.get("a"), Invalid);
});

test("a browser's watch that is not consumed drops its socket, and resumes later", async (t) => {
  globalThis.WebSocket ??= WebSocket;
  let dropped;
  const onSocket = (socket, { start: { token } }) => {
    if (token) return send(socket, { kind: "put", id: `after ${token}` });
    dropped = once(socket, "close");
    send(socket, { kind: "snapshotEnd" }, { kind: "bookmark", token: "first" });
    for (let count = 0; count < 20; count++) send(socket, { kind: "move", id: "a", padding: " ".repeat(2 ** 20) });
  };
  const { client } = await start(t, { type: BrowserClient, onSocket });
  const watch = client.watch(), kinds = [(await watch.next()).value.kind];
  await dropped;
  for await (const { kind, id } of watch) {
    kinds.push(kind);
    if (id === "after first") break;
  }
  assert.deepEqual(kinds, ["snapshotEnd", ...Array(17).fill("move"), "disconnected", "put"]);
});

test("a watch that is not consumed leaves the shared socket, and holds up no other", async (t) => {
  const sockets = [];
  const onSocket = (socket, { start: { token } }) => {
    sockets.push(socket);
    if (token) return send(socket, { kind: "put", id: `after ${token}` });
    send(socket, { kind: "snapshotEnd" }, { kind: "bookmark", token: "first" });
    socket.once("message", () => {
      for (let count = 0; count < 20; count++) send(socket, { kind: "move", id: "a", padding: " ".repeat(2 ** 20) });
      send(socket, { kind: "snapshotEnd", watch: 2 });
    });
  };
  const { client } = await start(t, { onSocket });
  const slow = client.watch(), other = client.watch();
  await slow.next();
  assert.deepEqual([(await other.next()).value.kind, sockets.length], ["snapshotEnd", 1]);
  for await (const { id } of slow) if (id === "after first") break;
  assert.equal(sockets.length, 2);
});

test("a watch that starts again without a bookmark asks for its snapshot", async (t) => {
  const snapshots = [];
  const onSocket = (socket, { start: { snapshot } }) => {
    send(socket, { kind: "snapshotEnd" });
    if (snapshots.push(snapshot) === 1) socket.close();
  };
  const { client } = await start(t, { onSocket });
  for await (const { kind } of client.watch({ snapshot: false })) if (kind === "gap") break;
  assert.deepEqual(snapshots, [false, true]);
});

test("an abandoned watch closes its socket", async (t) => {
  setFlagsFromString("--expose-gc");
  let isClosed = false;
  const onSocket = (socket) => send(socket.on("close", () => isClosed = true), { kind: "snapshotEnd" });
  const { client } = await start(t, { onSocket });
  await client.watch().next();
  for (let round = 0; !isClosed; round++) {
    assert.ok(round < 1000, "the socket stays open");
    runInNewContext("gc")();
    await setTimeout(10);
  }
});

/** Starts a server that acknowledges each message of moves, with the refusals that `refuse` returns. */
async function startStream(t, refuse = () => []) {
  const messages = [];
  const onSocket = (socket, first) => {
    const acknowledge = ({ positions: { seq, moves } }) => socket.send(JSON.stringify({ acks: [{ seq, refused: refuse(messages.push(moves)) }] }));
    socket.on("message", (text) => acknowledge(JSON.parse(text)));
    acknowledge(first);
  };
  const { client } = await start(t, { onSocket });
  return { stream: await client.positions(), messages };
}

test("a position stream retains timed reports in order, up to its limit", async (t) => {
  const { stream, messages } = await startStream(t), times = Array.from({ length: 10_000 }, (_, index) => index + 1);
  for (const recordedAt of [0, -1, 1.5, "1"]) assert.throws(() => stream.send("a", [1, 1], { recordedAt }), Invalid);
  for (const recordedAt of times) stream.send("a", [1, 1], { recordedAt });
  for (const recordedAt of [10_001, undefined]) assert.throws(() => stream.send("a", [1, 1], { recordedAt }), Unavailable);
  assert.deepEqual(await stream.flush(), []);
  assert.deepEqual([messages.length, messages.flat().map(({ recordedAt }) => recordedAt)], [25, times]);
});

test("a position stream resends only the refused reports, and before newer ones", async (t) => {
  const { stream, messages } = await startStream(t, (count) => {
    if (count > 1) return [];
    stream.send("a", [5, 0], { recordedAt: 5 });
    for (const x of [6, 7]) stream.send("a", [x, 0]);
    return [[0, "FAILED_PRECONDITION"], [2, "UNAVAILABLE"], [3, "UNAVAILABLE"]].map(([index, code]) => ({ index, id: "a", code }));
  });
  for (const x of [1, 2, 3, 4]) stream.send("a", [x, 0], { recordedAt: x });
  assert.deepEqual(await stream.flush(), [{ id: "a", code: "FAILED_PRECONDITION", message: "" }]);
  assert.deepEqual(messages.map((moves) => moves.map(({ position }) => position.x)), [[1, 2, 3, 4], [3, 4, 5, 7]]);
});
