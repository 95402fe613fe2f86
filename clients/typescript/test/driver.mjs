// The driver of the conformance suite: see clients/conformance/README.md.

import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";

import { Client, NomadError, bind } from "nomad-store";

let client, watch, firstEvent, view, positions, changes, events, hold;

function areaOf({ box, circle, polygon, geojson, fence, around }) {
  if (circle) return { circle: circle.slice(0, 2), radius: circle[2] };
  if (around) return { around: around[0], radius: around[1] };
  return box ? { box } : polygon ? { polygon } : geojson ? { geoJson: geojson } : { fence };
}

const selector = (request) => ({ ...request, area: request.area && areaOf(request.area), rings: request.rings?.map(([radius, hz]) => ({ radius, hz })) });
const bytesOf = (text) => text && new TextEncoder().encode(text);
const moveOf = ({ detail, recordedAtMs, ...others }) => ({ ...others, detail: bytesOf(detail), recordedAt: recordedAtMs });
const searchOf = ({ startMs, endMs, ...others }) => ({ ...others, start: startMs, end: endMs });
const showFields = (fields) => Object.fromEntries(Object.entries(fields).map(([name, it]) => [name, [it.first ?? null, it.last ?? null, it.trueMs ?? 0, it.falseMs ?? 0, it.stopTrueMs ?? 0]]));
const showTotal = ({ day, month, fields, ...total }) => ({ ...total, period: day ?? month, fields: fields && showFields(fields) });
const operationOf = (request) => request.op === "move" ? moveOf(request) : request;
const show = (item) => item && { ...item, detail: item.detail && new TextDecoder().decode(item.detail), value: item.value && item.text(), position: item.position && Object.values(item.position) };
const showSample = (sample) => sample && [sample.time, show(sample).position, show(sample).detail];
const showError = (error) => error && { kind: error.name, message: error.message, code: error.code, operation: error.operation, position: error.position && Object.values(error.position) };
const showResults = (results) => results.map(({ version, bigint, object, ignored, error }) => ({ version, number: bigint, object: show(object), ignored, error: showError(error) }));

async function collect(iterator, transform = show) {
  const items = [];
  for await (const item of iterator) items.push(transform(item));
  return items;
}

const calls = {
  async connect({ addresses, caFile, tokenFile, ...settings }) {
    client?.close();
    client = watch = view = positions = undefined;
    const ca = caFile && await readFile(caFile, "utf8"), token = tokenFile && (async () => (await readFile(tokenFile, "utf8")).trim());
    client = new Client(addresses, { ...settings, ca, token });
  },
  get: async ({ id }) => show(await client.get(id)),
  put: ({ id, value, ...options }) => client.put(id, value, options),
  delete: ({ id, ...options }) => client.delete(id, options),
  increment: ({ id, by = 1, ...options }) => client.increment(id, { ...options, by: BigInt(by) }),
  patch: ({ id, patch, ...options }) => client.patch(id, patch, options),
  touch: ({ id, ttl, ...options }) => client.touch(id, ttl, options),
  update: ({ id, append }) => client.update(id, (object) => (object?.text() ?? "") + append),
  batch: async ({ operations }) => showResults(await client.batch(operations.map(operationOf))),
  transaction: async ({ operations }) => showResults(await client.transaction(operations.map(operationOf))),
  move: ({ id, position, ...options }) => client.move(id, position, moveOf(options)),
  report: ({ id, position, ...options }) => client.report(id, position, moveOf(options)),
  heartbeat: ({ id, ...options }) => client.heartbeat(id, moveOf(options)),
  putTrigger: ({ name, ...options }) => client.putTrigger(name, options),
  deleteTrigger: ({ name }) => client.deleteTrigger(name),
  putHistoryRule: ({ name, ...options }) => client.putHistoryRule(name, options),
  deleteHistoryRule: ({ name }) => client.deleteHistoryRule(name),
  history: ({ id, startMs, endMs }) => collect(client.history(id, { start: startMs, end: endMs }), showSample),
  historyFields: ({ id }) => collect(client.history(id), (sample) => sample.fields ?? {}),
  positionAt: async ({ id, atMs }) => showSample(await client.positionAt(id, atMs)),
  trips: (request) => collect(client.trips(searchOf(request)), (trip) => ({ ...trip, fields: showFields(trip.fields), first: Object.values(trip.first), last: Object.values(trip.last) })),
  visits: ({ area, ...request }) => collect(client.visits({ ...searchOf(request), area: area && areaOf(area) }), (visit) => visit),
  tripTotals: (request) => collect(client.tripTotals(searchOf(request)), showTotal),
  visitTotals: ({ area, ...request }) => collect(client.visitTotals({ ...searchOf(request), area: area && areaOf(area) }), showTotal),
  eraseHistory: ({ id, startMs, endMs }) => client.eraseHistory(id, { start: startMs, end: endMs }),
  forget: ({ id }) => client.forget(id, { rewrite: false }),
  events({ name, ...options }) {
    events = client.events(name, options);
  },
  async nextEvents({ count }) {
    const taken = [];
    while (taken.length < count) taken.push((await events.next()).value);
    return taken.map(({ id, kind, subject, fence, time, sequence }) => [id, kind, subject, fence, time, sequence]);
  },
  async nextEventWithFields() {
    const { kind, subject, fence, fields = {}, fieldsTruncated = false } = (await events.next()).value;
    return { kind, subject, fence, fields, fieldsTruncated };
  },
  async closeEvents() {
    await events.acknowledge();
    await events.return();
  },
  async leaveEvents() {
    await events.return();
  },
  countListed: (request) => client.count(undefined, request),
  list: (request) => collect(client.list(request), ({ id }) => id),
  nearby: ({ position, id, ...options }) => collect(client.nearby(position ?? id, options)),
  within: ({ area, ...options }) => collect(client.within(areaOf(area), options)),
  intersects: ({ area, ...options }) => collect(client.intersects(areaOf(area), options)),
  bind: ({ where, parameters }) => bind(where, ...parameters),
  count: ({ area, ...options }) => client.count(areaOf(area), options),
  async watch(request) {
    watch?.close();
    watch = client.watch(selector(request));
    // A watch starts only when an event is requested.
    firstEvent = await watch.next();
  },
  async next() {
    const { value } = firstEvent ?? await watch.next();
    firstEvent = undefined;
    return show(value);
  },
  async view(request) {
    view?.close();
    changes = [];
    view = await client.view({ ...selector(request), onChange: ({ kind, id = "" }) => changes.push([kind, id]) });
  },
  async views({ count, ...request }) {
    await Promise.all(Array.from({ length: count }, () => client.view(selector(request))));
  },
  async hold({ id, ...options }) {
    hold = await client.hold(id, options);
  },
  release: () => hold.release(),
  changes: () => changes,
  bookmark: () => watch.bookmark,
  setArea: ({ area }) => view.setArea(areaOf(area)),
  entries: () => ({ isCurrent: view.isCurrent, entries: [...view.values()].map(show) }),
  async send({ id, position, upsert, ...options }) {
    positions ??= await client.positions({ upsert });
    positions.send(id, position, moveOf(options));
  },
  flush: async () => (await positions.flush()).map(show),
  parallel: ({ requests }) => Promise.all(requests.map(respond)),
};

async function respond({ op, ...request }) {
  try {
    return { ok: await calls[op](request) ?? null };
  } catch (error) {
    if (!(error instanceof NomadError)) throw error;
    return { error: showError(error) };
  }
}

// `JSON` would round integers above 2^53, so they pass through it as marked strings.
const parse = (line) => JSON.parse(line.replace(/("(?:by|min|max)": ?)(-?\d{16,})/g, '$1"bigint:$2"'), (_, value) => (
  /^bigint:-?\d+$/.test(value) ? BigInt(value.slice("bigint:".length)) : value
));
const format = (response) => JSON.stringify(response, (_, value) => typeof value === "bigint" ? `bigint:${value}` : value).replace(/"bigint:(-?\d+)"/g, "$1");

for await (const line of createInterface({ input: process.stdin })) console.log(format(await respond(parse(line))));
client?.close();
