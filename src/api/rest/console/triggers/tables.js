// The tables of triggers, events, history rules and the devices' problems.

import { actionButton, definitions, element, table } from "../dom.js";
import { counted, formatCount, formatDuration, formatPeriod, formatTime } from "../format.js";
import { formatPoint } from "../geometry.js";

/** @typedef {import("../session.js").Session} Session */

/** @type {(className: string, text: string) => HTMLElement} */
const badge = (className, text) => element("span", `badge ${className}`, text);
/** @type {(id: string) => HTMLElement} */
const objectLink = (id) => actionButton(id, { name: "locate", value: id, className: "link" });
/** @type {(rule: Rule, noun: string) => string} */
const backlogOf = ({ waiting, lagMs, missing }, noun) => waiting > 0 ? `${counted(waiting, noun)}, the oldest for ${formatDuration(lagMs)}` : missing.length > 0 ? "unknown" : "none";
/** @type {(rule: Rule) => HTMLElement} */
const readinessOf = ({ ready, missing }) => !ready ? badge("warn", "not ready") : missing.length > 0 ? badge("warn", "incomplete") : badge("good", "ready");

/** @param {Trigger} trigger */
function stateOf(trigger) {
  const { stuckCount, webhookError, ready, missing, fences, fenceCount, invalidFenceCount } = trigger;
  if (stuckCount) return badge("alert", `${formatCount(stuckCount)} stuck`);
  if (webhookError) return badge("alert", "webhook fails");
  const flaw = invalidFenceCount > 0 ? counted(invalidFenceCount, "invalid fence") : fences && fenceCount === 0 ? "no fence" : "";
  return ready && missing.length === 0 && flaw ? badge("warn", `ready, but ${flaw}`) : readinessOf(trigger);
}

/** @param {Trigger} trigger */
function fencesOf({ fences, fenceCount, pairBy, kinds }) {
  if (!fences) return kinds.some((kind) => ["enter", "exit", "dwell"].includes(kind)) ? "none: an alert on values" : "";
  return `${fences} (${formatCount(fenceCount)})${pairBy ? `, paired by ${pairBy}` : ""}`;
}

/** @param {TriggerEvent} event */
function fieldsOf({ fields = {}, fieldsTruncated }) {
  const members = Object.entries(fields).map(([name, value]) => `${name}: ${JSON.stringify(value)}`);
  return [...members, ...fieldsTruncated ? ["(some were too large)"] : []].join(", ");
}

/** @param {Trigger[]} triggers @param {Session} session */
export function triggerTable(triggers, session) {
  return table(triggers.map((trigger) => ({
    "Name": actionButton(trigger.name, { name: "select", value: trigger.name, className: "link" }),
    "State": stateOf(trigger),
    "Subjects": trigger.subjects,
    "Fences": fencesOf(trigger),
    "Backlog": backlogOf(trigger, "event"),
    "": actionButton("Delete", { name: "delete-trigger", value: trigger.name, className: "alert", denial: session.denial("admin") }),
  })), session.denial("events") || "There is no trigger. A trigger reports when objects enter or leave fences, when their values meet a condition, and when they stop reporting.");
}

/** @param {Trigger} trigger @param {TriggerEvent[]} events @param {string[]} missing @param {Session} session */
export function triggerDetails(trigger, events, missing, session) {
  const invalid = trigger.invalidFences.map(({ id, reason }) => `${id}: ${reason}`).join("; ");
  const facts = definitions({
    "events": trigger.kinds.join(", "),
    "condition": trigger.where,
    "until": trigger.until,
    "hours": trigger.hours && `${trigger.hours}, ${trigger.timeZone}`,
    "paired by": trigger.pairBy,
    "fields": trigger.fields?.join(", "),
    "dwell after": trigger.dwellMs ? formatPeriod(trigger.dwellMs) : "",
    "silent after": trigger.silentMs ? formatPeriod(trigger.silentMs) : "",
    "retention": trigger.retention,
    "webhook": trigger.webhook,
    "its headers": trigger.webhookHeaderNames?.join(", "),
    "no response from": session.topology.namesOf([...new Set([...trigger.missing, ...missing])]),
  });
  const stuck = trigger.stuck?.map(({ subject, status, attempts, event }) => ({
    "Stuck subject": objectLink(subject),
    "Status of the webhook": `${status}`,
    "Attempts": formatCount(attempts),
    "": actionButton("Discard the event", { name: "discard", value: event }),
  }));
  const hasFields = events.some(fieldsOf);
  const rows = events.map((event) => {
    const { time, kind, subject, fence, cause, position, count } = event;
    // In an alert, an entry is the bad news.
    const isGood = kind === "resumed" || (kind === "enter" && trigger.fences !== "");
    return {
      Time: formatTime(time),
      Event: badge(isGood ? "good" : ["exit", "dwell", "report"].includes(kind) ? "soft" : "warn", count ? `${count} ${kind}` : kind),
      Subject: objectLink(subject),
      ...trigger.fences ? { Fence: fence ?? "" } : {},
      Cause: cause,
      Position: position ? formatPoint(session.space, position) : "",
      ...hasFields ? { Fields: element("span", "value", fieldsOf(event)) } : {},
    };
  });
  return [
    element("h2", "", `Trigger ${trigger.name}`),
    element("dl", "card", ...facts),
    element("p", "alert", trigger.webhookError ? `The webhook's last error: ${trigger.webhookError}` : ""),
    element("p", "alert", invalid && `${counted(trigger.invalidFenceCount, "invalid fence")}. ${invalid}`),
    table(stuck ?? []),
    element("p", "soft", "The latest events, in local time. Looking at them acknowledges none."),
    element("div", "scrolls", table(rows, missing.length > 0 ? "The nodes that respond have no recent event." : "There is no recent event.")),
  ];
}

/** @param {HistoryRule[]} rules @param {Session} session */
export function ruleTable(rules, session) {
  return table(rules.map((rule) => ({
    "Name": rule.name,
    "State": rule.error ? element("span", "alert", rule.error) : readinessOf(rule),
    "Subjects": rule.subjects,
    "Retention": rule.retention,
    "Not in segments yet": backlogOf(rule, "position"),
    "": actionButton("Delete", { name: "delete-rule", value: rule.name, className: "alert", denial: session.denial("admin") }),
  })), session.denial("history") || "There is no history rule. With one, the map can replay the track of an object.");
}

/** @param {DeviceProblems} problems @param {string} prefix @param {Session} session */
export function problemTable({ items, more, missing }, prefix, session) {
  const devices = prefix ? `a device whose id begins with ${prefix}` : "a phone or tracker";
  const rows = items.map(({ id, time, status, detail }) => ({
    Time: formatTime(time),
    Device: id ? objectLink(id) : "unnamed",
    Result: status === 200 ? badge("warn", "not stored") : badge("alert", `refused with ${status}`),
    Reason: detail,
  }));
  return [
    element("p", "alert", missing.length > 0 ? `No response from ${session.topology.namesOf(missing)}.` : ""),
    element("div", "scrolls", table(rows, `No node${missing.length > 0 ? " that responds" : ""} has refused or discarded a report of ${devices} since its start.`)),
    element("p", "soft", more ? "More devices have earlier problems. Enter the start of an id to find them." : ""),
  ];
}
