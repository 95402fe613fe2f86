// The driver of the conformance suite: see clients/conformance/README.md.

import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";

import { Client, NomadError } from "nomad-store";

let client, watch, firstEvent, view, positions;

function areaOf({ box, circle, polygon, geojson, fence, around }) {
  if (circle) return { circle: circle.slice(0, 2), radius: circle[2] };
  if (around) return { around: around[0], radius: around[1] };
  return box ? { box } : polygon ? { polygon } : geojson ? { geoJson: geojson } : { fence };
}

const selector = (request) => ({ ...request, area: request.area && areaOf(request.area) });
const show = (item) => item && { ...item, value: item.value && item.text(), position: item.position && Object.values(item.position) };
const showError = (error) => error && { kind: error.name, message: error.message, code: error.code, operation: error.operation };
const showResults = (results) => results.map(({ version, bigint, object, error }) => ({ version, number: bigint, object: show(object), error: showError(error) }));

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
  put: (request) => client.put(request.id, request.value, request),
  delete: (request) => client.delete(request.id, request),
  increment: (request) => client.increment(request.id, { ...request, by: BigInt(request.by ?? 1) }),
  patch: (request) => client.patch(request.id, request.patch, request),
  touch: (request) => client.touch(request.id, request.ttl, request),
  update: ({ id, append }) => client.update(id, (object) => (object?.text() ?? "") + append),
  batch: async ({ operations }) => showResults(await client.batch(operations)),
  transaction: async ({ operations }) => showResults(await client.transaction(operations)),
  move: (request) => client.move(request.id, request.position, request),
  list: (request) => collect(client.list(request), ({ id }) => id),
  nearby: (request) => collect(client.nearby(request.position ?? request.id, request)),
  within: (request) => collect(client.within(areaOf(request.area), request)),
  count: (request) => client.count(areaOf(request.area), request),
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
    view = await client.view(selector(request));
  },
  entries: () => ({ isCurrent: view.isCurrent, entries: [...view.values()].map(show) }),
  async send({ id, position }) {
    positions ??= await client.positions();
    positions.send(id, position);
  },
  flush: () => positions.flush(),
  parallel: ({ requests }) => Promise.all(requests.map(respond)),
};

async function respond(request) {
  try {
    return { ok: await calls[request.op](request) ?? null };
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
