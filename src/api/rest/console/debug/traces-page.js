// The recent requests at all nodes, the trace of one, and the wait for an object's next write.

import { navigate, parameter, remember } from "../address.js";
import { reasonOf, statusOf } from "../connection.js";
import { actionButton, byId, element, input, onAction, onClick, onSubmit, render, setShown, showText, table } from "../dom.js";
import { formatTime } from "../format.js";
import { POLL_MS } from "../session.js";
import { buildView, formatMicros, part, withStyle } from "./parts.js";
import { RESULT_CLASSES, drawTrace } from "./sequence.js";

/** The messages with which a write of any mode begins, at the node that has received it. */
const WRITE_KINDS = "Write,Edit,Delete,Create,Granted,Put,Change,Move,Lock";
/** The nodes retain requests that take this long. */
const SLOW_MS = 100;
const RESULTS = { "": "any", "ok": "ok", "refused": "refused", "dropped": "dropped", "failed": "failed", "slow": `slow (${SLOW_MS} ms or more)` };
/** A trace is read this many times, because steps may end after the response. */
const TRACE_READS = 10;
const NAMED_NODES_MAX = 4;

/**
 * What the address asks for, and what is known of it. `earlier` has the writes that preceded the wait.
 * @typedef {{path: string, mode: "list" | "trace" | "next", found?: NetworkSteps, reads: number, isDone: boolean, earlier?: Set<string>}} Question
 */

/** @returns {Question} */
function readQuestion() {
  const [object, actor, result, request] = ["object", "actor", "result", "request"].map(parameter);
  /** @type {(mode: Question["mode"], path: string) => Question} */
  const question = (mode, path) => ({ mode, path: `/nomad/debug/requests${path}`, reads: 0, isDone: false });
  if (object && parameter("next")) return question("next", `?${new URLSearchParams({ object, kind: WRITE_KINDS })}`);
  if (request) return question("trace", `/${encodeURIComponent(request)}`);
  const filter = { object: object || (parameter("all") ? "" : "*"), actor, ...result === "slow" ? { minMillis: String(SLOW_MS) } : { result } };
  return question("list", `?${new URLSearchParams(Object.entries(filter).flatMap(([name, value]) => value ? [[name, value]] : []))}`);
}

function buildForm() {
  /** @type {(id: string, placeholder: string) => HTMLElement} */
  const field = (id, placeholder) => Object.assign(part("input", id), { placeholder, autocomplete: "off", autocapitalize: "off", spellcheck: false });
  return part("form", "traces-form", "row wrap",
    element("label", "", "Object", field("traces-object", "van:7 or van:*")),
    element("label", "", "Actor", field("traces-actor", "outbox")),
    element("label", "", "Outcome", part("select", "traces-result", "", ...Object.entries(RESULTS).map(([value, text]) => new Option(text, value)))),
    element("label", "", "Request id", field("traces-request", "Nomad-Request-Id")),
    element("button", "primary", "Search"),
    Object.assign(part("button", "traces-next", "", "Trace the next write"), { type: "button" }),
    element("label", "check", Object.assign(part("input", "traces-all"), { type: "checkbox" }), " Include requests without an object"));
}

export class TracesPage {
  /** @type {Question | null} Null while the view is hidden. */
  #question = null;
  #session;
  #pollNow = () => {};

  /** @param {import("../session.js").Session} session */
  constructor(session) {
    this.#session = session;
    const back = part("p", "traces-back", "", actionButton("← Requests", { name: "open", value: "", className: "link" }), " ", part("code", "traces-id", "soft"));
    const status = Object.assign(part("div", "traces-status"), { role: "status" });
    if (!buildView(session, "traces-view", [buildForm(), back, status, Object.assign(part("div", "traces-found"), { tabIndex: -1 })])) return;
    this.#pollNow = session.poll(POLL_MS, () => this.#question?.isDone === false && this.#read(this.#question));
    onSubmit("traces-form", () => this.#submit(""));
    onClick("traces-next", () => this.#submit("1"));
    onAction("traces-view", "open", (request) => {
      navigate({ request, next: "" });
      byId("traces-found", HTMLElement).focus({ preventScroll: true });
      byId("traces-view", HTMLElement).scrollTop = 0;
    });
  }

  /** @param {boolean} isShown */
  show(isShown) {
    this.#question = isShown && !this.#session.denial("admin") ? readQuestion() : null;
    if (!this.#question) return;
    for (const name of ["object", "actor"]) input(`traces-${name}`).value = parameter(name);
    input("traces-request").value = "";
    input("traces-all").checked = parameter("all") !== "";
    byId("traces-result", HTMLSelectElement).value = parameter("result");
    setShown("traces-form", this.#question.mode !== "trace");
    setShown("traces-back", this.#question.mode !== "list");
    showText("traces-id", this.#question.mode === "trace" ? parameter("request") : "");
    render("traces-status", element("p", "card soft", "Asking the nodes…"));
    render("traces-found");
    this.#pollNow();
  }

  /** @param {string} next */
  #submit(next) {
    const [object = "", actor = "", request = ""] = ["object", "actor", "request"].map((name) => input(`traces-${name}`).value.trim());
    if (next && !object) {
      input("traces-object").setCustomValidity("Enter the id of the object whose next write is to be traced.");
      input("traces-object").reportValidity();
      input("traces-object").setCustomValidity("");
      return;
    }
    navigate({ object, actor, request, next, result: byId("traces-result", HTMLSelectElement).value, all: input("traces-all").checked ? "1" : "" });
  }

  /** @param {Question} question */
  async #read(question) {
    try {
      /** @type {NetworkSteps} */
      const found = await this.#session.connection.request(question.path);
      if (question !== this.#question) return;
      if (question.mode === "list") this.#showList(question, found);
      else if (question.mode === "trace") this.#showTrace(question, found);
      else this.#awaitWrite(question, found);
    } catch (error) {
      if (statusOf(error) === 401) throw error;
      if (question !== this.#question) return;
      question.isDone = [400, 403, 404].includes(statusOf(error));
      render("traces-status", element("p", "card alert", `The traces are unknown: ${statusOf(error) ? reasonOf(error) : "the node does not respond"}.`));
    }
  }

  /** @param {Question} question @param {NetworkSteps} found */
  #showList(question, found) {
    question.isDone = true;
    const longest = Math.max(...found.steps.map(({ runMicros }) => runMicros), 1), nameOf = this.#namer(found);
    const rows = found.steps.map((step) => ({
      Request: actionButton(step.kind, { name: "open", value: step.request, className: "link" }),
      Object: step.object ?? "",
      Outcome: element("span", RESULT_CLASSES[step.result] ?? "", step.outcome),
      Node: nameOf(step.nodeId),
      Time: formatTime(step.at),
      Duration: withStyle(element("span", "duration", formatMicros(step.runMicros)), { length: step.runMicros / longest }),
    }));
    const since = formatTime(Math.max(0, ...found.nodes.map(({ completeSince }) => completeSince)));
    const extent = found.hasMore ? `These are the newest ${rows.length} matches.` : `Before ${since}, requests may have been overwritten; failed and slow ones stay longer.`;
    this.#showStatus(found, element("p", "soft", extent));
    render("traces-found", table(rows, `No request since ${since} matches${found.missing.length > 0 ? " at the nodes that have responded" : ""}.`));
  }

  /** @param {Question} question @param {NetworkSteps} found */
  #showTrace(question, found) {
    const { steps, nodes, hasMore } = found, nameOf = this.#namer(found);
    const isSame = steps.length === question.found?.steps.length;
    question.isDone = ++question.reads >= TRACE_READS;
    // The steps of a node that has stopped responding stay on the screen.
    if (steps.length < (question.found?.steps.length ?? 0)) return;
    question.found = found;
    const lossy = nodes.filter(({ completeSince }) => completeSince > (steps[0]?.at ?? 0));
    const names = lossy.length > NAMED_NODES_MAX ? `${lossy.length} nodes` : lossy.map(({ nodeId }) => nameOf(nodeId)).sort().join(", ");
    const loss = `Steps from before ${formatTime(Math.max(0, ...lossy.map(({ completeSince }) => completeSince)))} may have been overwritten, or lost in a restart, on ${names}.`;
    this.#showStatus(found,
      element("p", "card", steps.length === 0 ? "No step of this request was found." : ""),
      element("p", "card warn", lossy.length > 0 ? loss : ""),
      element("p", "card warn", hasMore ? `The request has more steps than these ${steps.length}.` : ""));
    if (steps.length === 0 || isSame) return;
    const opened = [...document.querySelectorAll(".sequence [open]")], focused = document.activeElement?.closest(".sequence details");
    render("traces-found", ...drawTrace(steps, nameOf, parameter("object")));
    for (const { id } of opened) document.getElementById(id)?.setAttribute("open", "");
    if (focused) document.getElementById(focused.id)?.querySelector("summary")?.focus({ preventScroll: true });
  }

  /** @param {Question} question @param {NetworkSteps} found */
  #awaitWrite(question, found) {
    const earlier = question.earlier ??= new Set(found.steps.map(({ request }) => request));
    const write = found.steps.findLast(({ request }) => !earlier.has(request));
    if (write) {
      remember({ request: write.request, next: "", actor: "", result: "" });
      this.show(true);
    } else {
      this.#showStatus(found, element("p", "card", `Waiting for the next write of ${parameter("object")}…`));
    }
  }

  /** @param {NetworkSteps} found @param {HTMLElement[]} notes */
  #showStatus({ missing }, ...notes) {
    const silent = missing.length > 0 ? `Incomplete: no response from ${this.#session.topology.namesOf(missing)}.` : "";
    render("traces-status", ...notes, element("p", "card warn", silent));
  }

  /** @param {NetworkSteps} found @returns {(nodeId: string) => string} */
  #namer({ nodes }) {
    return (id) => nodes.find(({ nodeId }) => nodeId === id)?.name ?? this.#session.topology.nameOf(id);
  }
}
