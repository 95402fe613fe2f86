// The triggers with their events, the history rules, and the reports of devices that were not stored.

import { navigate, parameter, showOnMap } from "../address.js";
import { attempt, byId, element, input, onAction, onClick, onSubmit, render, restrict, showText } from "../dom.js";
import { parsePrefix } from "../format.js";
import { SLOW_POLL_MS } from "../session.js";
import { EventFeed, triggerPath } from "./feed.js";
import { problemTable, ruleTable, triggerDetails, triggerTable } from "./tables.js";

const EVENTS_SHOWN_MAX = 100;

/** @type {(name: string) => string} */
const rulePath = (name) => `/nomad/v1/history/rules/${encodeURIComponent(name)}`;

/** @typedef {Record<string, string | undefined>} Fields Those of a form that are not empty. */

export class TriggersPage {
  #isShown = false;
  /** That of the selected trigger. */
  #feed = new EventFeed("");
  /** @type {TriggerEvent[]} The newest comes first. */
  #events = [];
  #session;
  #pollNow;

  /** @param {import("../session.js").Session} session */
  constructor(session) {
    this.#session = session;
    this.#pollNow = session.poll(SLOW_POLL_MS, () => this.#isShown && this.#poll());
    this.#attachDialog("trigger", (fields) => this.#createTrigger(fields));
    this.#attachDialog("rule", (fields) => this.#createRule(fields));
    showText("triggers-denied", restrict({ "new-trigger": session.denial("admin"), "new-rule": session.denial("admin") }));
    input("device-prefix").addEventListener("input", () => {
      render("device-problems");
      this.#pollNow();
    });
    onAction("triggers-view", "select", (trigger) => navigate({ trigger }));
    onAction("triggers-view", "locate", showOnMap);
    onAction("triggers-view", "delete-trigger", (name) => this.#confirm(`Delete the trigger ${name} and its waiting events?`, triggerPath(name), { method: "DELETE" }));
    onAction("triggers-view", "delete-rule", (name) => this.#confirm(`Delete the rule ${name}, and the positions that are not in segments yet?`, rulePath(name), { method: "DELETE" }));
    onAction("triggers-view", "discard", (id) => this.#confirm("Discard this event? The webhook will never get it.", `${triggerPath(this.#feed.name)}/acks`, { method: "POST", body: { ids: [id] } }));
  }

  /** @param {boolean} isShown */
  show(isShown) {
    this.#isShown = isShown;
    this.#pollNow();
  }

  /** @template {Rule} T @param {string} path @returns {Promise<T[]>} */
  async #list(path) {
    return /** @type {{items: T[]}} */ (await this.#session.connection.request(`/nomad/v1/${path}`)).items;
  }

  async #poll() {
    const session = this.#session;
    /** @type {Trigger[]} */
    const triggers = await this.#list("triggers");
    render("trigger-list", triggerTable(triggers, session));
    const selected = triggers.find(({ name }) => name === parameter("trigger")) ?? triggers[0];
    if (selected?.name !== this.#feed.name) {
      this.#feed = new EventFeed(selected?.name ?? "");
      this.#events = [];
      render("trigger");
    }
    if (selected) {
      this.#events = [...(await this.#feed.poll(session.connection)).reverse(), ...this.#events].slice(0, EVENTS_SHOWN_MAX);
      render("trigger", ...triggerDetails(selected, this.#events, this.#feed.missing, session));
    }
    render("rule-list", ruleTable(await this.#list("history/rules"), session));
    await this.#pollProblems();
  }

  async #pollProblems() {
    const session = this.#session, denial = session.denial("admin"), typed = input("device-prefix").value, prefix = parsePrefix(typed);
    if (denial) return render("device-problems", element("p", "soft", denial));
    /** @type {DeviceProblems} */
    const problems = await session.connection.request(`/nomad/v1/trackers/problems?prefix=${encodeURIComponent(prefix)}`);
    if (typed === input("device-prefix").value) render("device-problems", ...problemTable(problems, prefix, session));
  }

  /** @param {string} question @param {string} path @param {{method: string, body?: object}} options */
  async #confirm(question, path, options) {
    if (confirm(question)) await attempt("triggers-error", () => this.#session.connection.request(path, options));
    this.#pollNow();
  }

  /** @param {"trigger" | "rule"} kind @param {(fields: Fields) => Promise<void>} create */
  #attachDialog(kind, create) {
    const dialog = byId(`${kind}-dialog`, HTMLDialogElement);
    onClick(`new-${kind}`, () => dialog.showModal());
    onSubmit(`${kind}-form`, (form) => attempt(`${kind}-error`, async () => {
      await create(Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, (["subjects", "fences"].includes(name) ? parsePrefix(String(value)) : String(value).trim()) || undefined])));
      form.reset();
      dialog.close();
      this.#pollNow();
    }));
  }

  /** A PUT would replace the options of a rule with the same name. @param {string} path @param {string} name */
  async #checkUnused(path, name) {
    if ((await this.#list(path)).some((rule) => rule.name === name)) throw new Error(`${name} exists already. Choose another name.`);
  }

  /** @param {Fields} fields */
  async #createTrigger({ name = "", dwell, silent, fields, ...others }) {
    await this.#checkUnused("triggers", name);
    const body = { ...others, dwellMs: dwell && 1000 * Number(dwell), silentMs: silent && 1000 * Number(silent), fields: fields?.split(",").map((field) => field.trim()).filter(Boolean) };
    /** @type {{secret?: string, warnings?: string[]}} */
    const { secret, warnings } = await this.#session.connection.request(triggerPath(name), { method: "PUT", body });
    navigate({ trigger: name });
    showText("trigger-notice", [...warnings ?? [], ...secret ? [`Copy the secret that signs the requests of ${name}. It is gone after a reload: ${secret}`] : []].join(" "));
  }

  /** @param {Fields} fields */
  async #createRule({ name = "", ...body }) {
    await this.#checkUnused("history/rules", name);
    await this.#session.connection.request(rulePath(name), { method: "PUT", body });
  }
}
