// Draws one request: a sequence diagram over nodes and actors, and beside each message its times on a common axis.

import { definitions, element } from "../dom.js";
import { counted } from "../format.js";
import { formatMicros, sumOf, withStyle } from "./parts.js";
import { timelineOf } from "./timeline.js";

/** With more lanes, their names are turned upright. */
const WIDE_LANES_MAX = 10;

/** @typedef {(nodeId: string) => string} NameOf */

/** The class of a step's text, by its result. @type {Record<string, string>} */
export const RESULT_CLASSES = { ok: "", refused: "warn", dropped: "warn", failed: "alert" };

/** Returns where a step spends the time after its mailbox. @type {(step: TraceStep) => "request" | "disk" | "handler"} */
const phaseOf = (step) => step.from === "client" ? "request" : step.to === "writer" ? "disk" : "handler";

/** @param {TraceTimeline} timeline @param {NameOf} nameOf */
function drawHead({ lanes, spanMicros }, nameOf) {
  const nodes = [...new Set(lanes.map(({ nodeId }) => nodeId))].map((id) => (
    withStyle(element("strong", "host", nameOf(id)), { span: lanes.filter(({ nodeId }) => nodeId === id).length })
  ));
  const names = lanes.map(({ actor }) => element("span", "lane", actor === "writer" ? "disk" : actor.replaceAll("_", "_\u200b").replaceAll("-", "-\u2060")));
  const axis = element("div", "axis soft", ...[0, 0.5, 1].map((share) => element("span", "", formatMicros(share * spanMicros))));
  return element("div", "line head", element("div", `lanes ${lanes.length > WIDE_LANES_MAX ? "many" : ""}`, ...nodes, ...names), axis);
}

/** @param {TraceMessage} message @param {TraceTimeline} timeline @param {NameOf} nameOf */
function drawMessage({ step, isResponse, from, to, sent, arrived, started, ended }, { lanes, spanMicros }, nameOf) {
  const [sender, receiver] = [from, to].map((index) => `${lanes[index]?.actor} on ${nameOf(lanes[index]?.nodeId ?? "")}`);
  const isRemote = lanes[from]?.nodeId !== lanes[to]?.nodeId, isOk = step.result === "ok";
  const text = isResponse ? step.outcome : isOk || step.from === "client" ? step.kind : `${step.kind}: ${step.outcome}`;
  const arrow = element("span", `arrow ${to > from ? "right" : to < from ? "left" : "self"} ${isRemote ? "remote" : ""}`);
  const label = element("span", `label ${Math.min(from, to) > lanes.length * 0.6 ? "late" : ""} ${RESULT_CLASSES[step.result] ?? ""}`, text);
  /** @type {(phase: string, start: number, end: number) => HTMLElement | ""} */
  const bar = (phase, start, end) => end > start ? withStyle(element("span", phase), { start: start / spanMicros, length: (end - start) / spanMicros }) : "";
  const bars = isResponse ? [withStyle(element("span", "request"), { start: ended / spanMicros, length: 0 })] : [bar("network", sent, arrived), bar("mailbox", arrived, started), bar(phaseOf(step), started, ended)];
  const summary = element("summary", "line",
    withStyle(element("span", "message", arrow, label), { first: Math.min(from, to), last: Math.max(from, to) }),
    element("span", "bars", ...bars),
    element("span", "took soft", isResponse ? "" : formatMicros(ended - arrived)));
  summary.ariaLabel = `${text}, from ${sender} to ${receiver}`;
  const facts = definitions({
    "From": sender,
    "To": receiver,
    "Object": step.object,
    "Outcome": step.outcome + (step.batch > 1 ? `, in a batch of ${step.batch}` : ""),
    "At": formatMicros(started),
    "Between the nodes": isRemote ? `about ${formatMicros(arrived - sent)}` : "",
    "In the mailbox": phaseOf(step) === "request" ? "" : formatMicros(step.waitMicros),
    [{ request: "Until the response", disk: "On the disk", handler: "In the handler" }[phaseOf(step)]]: formatMicros(step.runMicros),
  });
  return Object.assign(element("details", isResponse ? "response" : "", summary, element("dl", "", ...facts)), { id: `${isResponse ? "response" : "step"}-${step.span}` });
}

/** Returns the key of the colours, with the sum of each kind of time. @param {TraceTimeline} timeline */
function drawKey({ messages }) {
  const received = messages.filter(({ isResponse }) => !isResponse);
  const running = (/** @type {string} */ phase) => sumOf(received, ({ step }) => phaseOf(step) === phase ? step.runMicros : 0);
  /** @type {(phase: string, text: string, micros: number) => HTMLElement} */
  const entry = (phase, text, micros) => element("span", "", element("i", phase), `${text} ${formatMicros(micros)}`);
  return element("p", "key", element("span", "soft", "Sums over all steps:"),
    entry("mailbox", "mailboxes", sumOf(received, ({ step }) => step.waitMicros)),
    entry("handler", "handlers", running("handler")),
    entry("disk", "disk", running("disk")),
    entry("network", "between nodes", sumOf(received, ({ sent, arrived }) => arrived - sent)));
}

/** @param {TraceStep[]} steps at least one @param {NameOf} nameOf @param {string} searched the object to name first, if the request has it */
export function drawTrace(steps, nameOf, searched) {
  const timeline = timelineOf(steps), request = steps.find(({ from }) => from === "client");
  /** @type {(some: TraceStep[]) => string[]} */
  const nodesOf = (some) => [...new Set(some.map(({ nodeId }) => nodeId))].map(nameOf).sort();
  const objects = [...new Set(steps.flatMap(({ object }) => object ?? []))], first = objects.includes(searched) ? searched : objects[0] ?? "";
  // A node that is no replica may commit its own state, or the object's directory entry.
  const writers = nodesOf(steps.filter(({ to, result, object }) => to === "writer" && result === "ok" && object && object === (request?.object ?? object)));
  const facts = [
    request ? `${request.outcome} in ${formatMicros(request.runMicros)}` : "no response is recorded",
    `${counted(steps.length, "step")} on ${counted(nodesOf(steps).length, "node")}`,
    writers.length > 0 && `committed on ${writers.join(", ")}`,
  ];
  const subject = request?.object ?? (objects.length > 1 ? `${first} and others` : first);
  const lines = timeline.messages.map((message) => drawMessage(message, timeline, nameOf));
  return [
    element("h2", "", request?.kind ?? "Steps of a request", " ", element("span", "soft", subject)),
    element("p", `facts ${RESULT_CLASSES[request?.result ?? "dropped"]}`, facts.filter(Boolean).join(" · ")),
    drawKey(timeline),
    withStyle(element("div", "sequence", drawHead(timeline, nameOf), ...lines), { lanes: timeline.lanes.length }),
  ];
}
