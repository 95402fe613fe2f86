// Rates and latencies, from the counters of the nodes' last reports.

const WINDOW_MS = 10_000;

/** @typedef {{requests: number, writes: number, latencyCounts: number[]}} Rates Per second. */

export class RateWindow {
  /** @type {Map<string, NodeReport[]>} The oldest report of each node comes first. */
  #reports = new Map();

  /** @param {NodeReport[]} reports */
  add(reports) {
    this.#reports = new Map(reports.map((report) => {
      // A restart resets the uptime and the counters.
      const isRecent = (/** @type {NodeReport} */ old) => old.uptimeMs < report.uptimeMs && report.uptimeMs - old.uptimeMs <= WINDOW_MS && old.requests <= report.requests;
      return [report.nodeId, [...this.#reports.get(report.nodeId)?.filter(isRecent) ?? [], report]];
    }));
  }

  /** Returns the sum over some nodes, or null until one has reported twice. @param {string[]} nodeIds @returns {Rates | null} */
  of(nodeIds) {
    /** @type {Rates} */
    const sum = { requests: 0, writes: 0, latencyCounts: [] };
    for (const [first, ...later] of nodeIds.map((id) => this.#reports.get(id) ?? [])) {
      const last = later.at(-1);
      if (!first || !last) continue;
      const seconds = (last.uptimeMs - first.uptimeMs) / 1000;
      sum.requests += (last.requests - first.requests) / seconds;
      sum.writes += (last.storeWrites - first.storeWrites) / seconds;
      sum.latencyCounts = last.latencyCounts.map((count, index) => (sum.latencyCounts[index] ?? 0) + (count - (first.latencyCounts[index] ?? 0)) / seconds);
    }
    return sum.latencyCounts.length > 0 ? sum : null;
  }
}

/** Returns the bound of the bucket that has a quantile of the latencies. @param {Rates | null} rates @param {number[]} boundsUs @param {number} quantile */
export function formatLatency(rates, boundsUs, quantile) {
  let rest = quantile * (rates?.latencyCounts.reduce((sum, count) => sum + count, 0) ?? 0);
  if (!rates || rest === 0) return "–";
  const boundUs = boundsUs[rates.latencyCounts.findIndex((count) => (rest -= count) <= 0)];
  return `${boundUs ? "≤" : ">"}\u00a0${(boundUs ?? boundsUs.at(-1) ?? 0) / 1000}\u00a0ms`;
}
