// Puts the steps that several nodes have recorded for one request on one time axis, as messages between lanes.

/** @typedef {{step: TraceStep, cause: TraceStep, sentMicros: number}} Hop A message between nodes. The time is by the sender's clock. */

/** @type {(step: TraceStep) => number} */
const arrivalOf = (step) => step.atMicros - step.waitMicros;

/**
 * Returns the earliest time at which a message can have left its node. That is when its cause began, except that a proposer
 * sends `Accept` after a promise, and a replica sends `Accepted` after its commit.
 * @param {TraceStep} step @param {TraceStep} cause @param {TraceStep[]} steps the oldest first
 */
function departureOf(step, cause, steps) {
  const isLater = (/** @type {TraceStep} */ other) => other.nodeId === cause.nodeId && other.object === step.object && other.atMicros >= cause.atMicros;
  if (step.kind === "Accept") return (steps.find((other) => other.kind.startsWith("Promise") && isLater(other)) ?? cause).atMicros;
  const commit = step.kind === "Accepted" && steps.find((other) => other.to === "writer" && other.parent === cause.span);
  return commit ? commit.atMicros + commit.runMicros : cause.atMicros;
}

/** @param {TraceStep[]} steps @returns {Hop[]} */
function hopsOf(steps) {
  const bySpan = new Map(steps.map((step) => [step.span, step]));
  return steps.flatMap((step) => {
    const cause = bySpan.get(step.parent ?? "");
    return cause && cause.nodeId !== step.nodeId ? [{ step, cause, sentMicros: departureOf(step, cause, steps) }] : [];
  });
}

/**
 * Returns what to add to each node's times, so that no message arrives before it was sent. With messages in both directions, the
 * fastest ones are taken to be equally fast, as in NTP. The first node is the reference.
 * @param {string[]} nodeIds @param {Hop[]} hops
 */
function clockOffsets(nodeIds, hops) {
  /** @type {Map<string, number>} */
  const offsets = new Map();
  const isLinked = (/** @type {string} */ id) => hops.some(({ step, cause }) => step.nodeId === id && offsets.has(cause.nodeId));
  for (let rest = nodeIds; rest.length > 0; rest = rest.filter((id) => !offsets.has(id))) {
    const id = rest.find(isLinked) ?? rest[0] ?? "";
    let [least, most] = [-Infinity, Infinity];
    for (const { step, cause, sentMicros } of hops) {
      const transit = arrivalOf(step) - sentMicros;
      if (step.nodeId === id) least = Math.max(least, (offsets.get(cause.nodeId) ?? -Infinity) - transit);
      if (cause.nodeId === id) most = Math.min(most, (offsets.get(step.nodeId) ?? Infinity) + transit);
    }
    offsets.set(id, Number.isFinite(least + most) ? (least + most) / 2 : Math.min(Math.max(0, least), most));
  }
  return offsets;
}

/** @param {TraceStep[]} steps at least one @returns {TraceTimeline} */
export function timelineOf(steps) {
  const hops = hopsOf(steps), hopTo = new Map(hops.map((hop) => [hop.step, hop]));
  const requests = steps.filter(({ from }) => from === "client");
  const offsets = clockOffsets([...new Set([...requests, ...steps].map(({ nodeId }) => nodeId))], hops);
  const offsetOf = (/** @type {TraceStep} */ step) => offsets.get(step.nodeId) ?? 0;
  const origin = Math.min(...steps.map((step) => arrivalOf(step) + offsetOf(step)));

  const received = steps.map((step) => {
    const hop = hopTo.get(step), started = step.atMicros + offsetOf(step) - origin, arrived = started - step.waitMicros;
    const from = hop ? { nodeId: hop.cause.nodeId, actor: hop.cause.to } : { nodeId: step.nodeId, actor: step.from };
    const sent = hop ? Math.min(hop.sentMicros + offsetOf(hop.cause) - origin, arrived) : arrived;
    return { step, isResponse: false, from, to: { nodeId: step.nodeId, actor: step.to }, sent, arrived, started, ended: started + step.runMicros };
  });
  const responses = received.filter(({ step }) => step.from === "client").map(({ step, from, to, ended }) => (
    { step, isResponse: true, from: to, to: from, sent: ended, arrived: ended, started: ended, ended }
  ));
  const messages = [...received, ...responses].sort((a, b) => a.started - b.started);

  const keyOf = (/** @type {TraceLane} */ { nodeId, actor }) => `${nodeId} ${actor}`;
  const used = [...new Map(messages.flatMap(({ from, to }) => [from, to]).map((lane) => [keyOf(lane), lane])).values()];
  const lanes = [...new Set(used.map(({ nodeId }) => nodeId))].flatMap((id) => used.filter(({ nodeId }) => nodeId === id)), keys = lanes.map(keyOf);
  return {
    lanes,
    messages: messages.map((message) => ({ ...message, from: keys.indexOf(keyOf(message.from)), to: keys.indexOf(keyOf(message.to)) })),
    spanMicros: Math.max(1, ...messages.map(({ ended }) => ended)),
  };
}
