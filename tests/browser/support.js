// Starts `nomad dev` and Chromium for the tests, and observes pages.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { chromium } from "playwright-core";

/** Bounds every wait. Only a failing test waits this long. */
export const TIMEOUT_MS = 60_000;

/** The options of a tab on a phone. */
export const PHONE = { viewport: { width: 360, height: 700 }, hasTouch: true };

export function launchBrowser(args = ["--disable-gpu"]) {
  return chromium.launch({ executablePath: path.join(import.meta.dirname, "chromium"), args: [...args, "--disable-quic"] });
}

/** Starts `nomad dev`, and returns once it has printed its addresses. */
export async function startDev(args, env = {}) {
  const cwd = await mkdtemp(path.join(tmpdir(), "nomad-browser-"));
  const child = spawn(process.env.NOMAD_BINARY, ["dev", ...args], { cwd, env: { PATH: process.env.PATH, ...env } });
  const kill = () => child.kill("SIGKILL");
  process.once("exit", kill);
  const closed = once(child, "close");
  let output = "";
  child.stderr.on("data", (text) => (output += text));
  const printed = new Promise((resolve) => createInterface(child.stdout).on("line", (line) => {
    output += `${line}\n`;
    if (line.startsWith("Ctrl-C")) resolve(true);
  }));
  const startTimer = setTimeout(kill, 2 * TIMEOUT_MS);
  const hasStarted = await Promise.race([printed, closed.then(() => false)]);
  clearTimeout(startTimer);
  assert.ok(hasStarted, output);
  return {
    origin: output.match(/'a sword' (http:\/\/[^/]+)/)[1],
    /** Returns the address that was printed after a label. */
    printed: (label) => output.match(new RegExp(`^${label}: (.+)$`, "m"))[1],
    async stop() {
      const stopTimer = setTimeout(kill, TIMEOUT_MS);
      child.kill("SIGINT");
      const [code] = await closed;
      clearTimeout(stopTimer);
      await rm(cwd, { recursive: true });
      assert.ok(code === 0 && !output.includes("panicked at"), `exit code ${code}\n${output}`);
    },
  };
}

/** Starts a group of processes, and returns once they run. The test reaches the first. */
export async function startNodes({ count = 1, isSecure = false, settings = {} }) {
  const cwd = await mkdtemp(path.join(tmpdir(), "nomad-browser-")), nodes = [];
  const key = isSecure && { SECURITY_NETWORKKEY: "secrets/network.key" };
  const env = { PATH: process.env.PATH, BOOTSTRAP_MDNS: "false", BOOTSTRAP_DISCOVERYWINDOW: "1s", ...key, ...settings };
  /** Runs a command as an admin, and returns its output. */
  const run = async (...args) => (await promisify(execFile)(process.env.NOMAD_BINARY, args, { cwd, env, timeout: TIMEOUT_MS })).stdout.trim();
  if (isSecure) await run("network", "init", "secrets");
  while (nodes.length < count) {
    const own = { NODE_NAME: `node-${nodes.length}`, ...nodes[0] && { BOOTSTRAP_PEERS: nodes[0].overlay, BOOTSTRAP_DISCOVERYWINDOW: "10s" } };
    const child = spawn(process.env.NOMAD_BINARY, ["start"], { cwd, env: { ...env, ...own }, stdio: ["ignore", "pipe", "inherit"], timeout: 10 * TIMEOUT_MS });
    process.once("exit", () => child.kill("SIGKILL"));
    const closed = once(child, "close");
    const running = new Promise((resolve) => createInterface(child.stdout).on("line", (line) => line.includes('"Node running"') && resolve(JSON.parse(line))));
    const { REST, overlay } = await Promise.race([running, closed.then(() => ({}))]);
    assert.ok(REST, "the node has ended");
    nodes.push({ origin: `${isSecure ? "https" : "http"}://${REST}`, overlay, child, closed });
  }
  const kill = async (index) => {
    nodes[index].child.kill("SIGKILL");
    await nodes[index].closed;
  };
  return {
    origin: nodes[0].origin,
    run,
    kill,
    async stop() {
      await Promise.all([...nodes.keys()].map(kill));
      await rm(cwd, { recursive: true });
    },
  };
}

export const startSecureNode = (settings) => startNodes({ isSecure: true, settings });

/** Starts a group behind nginx, which serves it under `url`. */
export async function startBehindProxy(options) {
  const probe = createServer();
  await once(probe.listen(0, "127.0.0.1"), "listening");
  const { port } = probe.address(), url = `https://localhost:${port}/geo`;
  // The probe holds the port while the nodes choose theirs.
  const group = await startNodes({ ...options, settings: { ...options.settings, REST_PUBLICURL: url, REST_TRUSTEDPROXIES: "127.0.0.1" } });
  await once(probe.close(), "close");
  const dir = await mkdtemp(path.join(tmpdir(), "nomad-proxy-"));
  const nginx = spawn(path.join(import.meta.dirname, "../deploy/run-nginx"), [dir, port, group.origin], { stdio: "inherit", timeout: 10 * TIMEOUT_MS });
  process.once("exit", () => nginx.kill("SIGKILL"));
  // It writes that file once it listens.
  while (!existsSync(path.join(dir, "pid"))) {
    assert.ok(nginx.exitCode === null && !nginx.killed, "nginx has ended");
    await sleep(20);
  }
  return {
    ...group,
    url,
    async stop() {
      await Promise.all([once(nginx, "close"), nginx.kill("SIGKILL"), group.stop()]);
      await rm(dir, { recursive: true });
    },
  };
}

/** Starts a web server for the duration of a test, and returns its origin. */
export async function startServer(t, handler) {
  const server = createServer(handler);
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

/** Sends a request that must succeed. */
export async function call(method, url, body, headers = {}) {
  const response = await fetch(url, { method, body, headers: { "Content-Type": "application/json", ...headers }, signal: AbortSignal.timeout(TIMEOUT_MS) });
  const text = await response.text();
  assert.ok(response.ok, `${method} ${url}: ${response.status} ${text}`);
  return text && JSON.parse(text);
}

/** Runs in the page: records in `window.frame` what the latest frame has drawn on the canvas. */
function recordFrames() {
  const pen = CanvasRenderingContext2D.prototype;
  const observe = (name, record) => {
    const original = pen[name];
    pen[name] = function (...args) {
      if (!this.canvas.id.endsWith("base")) record(this, ...args);
      return original.apply(this, args);
    };
  };
  observe("clearRect", () => (window.frame = { labels: new Map(), squares: 0, hatchings: 0 }));
  observe("fillText", (context, text, x, y) => window.frame?.labels.set(text, { x, y: y + context.canvas.getBoundingClientRect().top, width: context.measureText(text).width }));
  observe("fillRect", () => window.frame.squares++);
  observe("clip", () => window.frame.hatchings++);
}

/**
 * Opens a tab for the duration of a test, which fails on any error or warning in its console, except
 * those that `isExpected` accepts. That includes whatever the content security policy blocks.
 */
export async function openTab(t, browser, url, { isExpected = () => false, prepare, ...options } = {}) {
  const context = await browser.newContext({ viewport: { width: 1000, height: 700 }, ...options });
  context.setDefaultTimeout(TIMEOUT_MS);
  const page = await context.newPage(), problems = [];
  page.on("pageerror", (error) => problems.push(`${error.stack}`));
  page.on("console", (message) => {
    if (["error", "warning"].includes(message.type())) problems.push(`${message.text()} ${message.location().url}`);
  });
  t.after(async () => {
    const unexpected = problems.filter((problem) => !isExpected(problem));
    if (!t.passed && !page.isClosed()) t.diagnostic(await page.locator("body").innerText());
    await context.close();
    assert.deepEqual(unexpected, []);
  });
  await page.addInitScript(recordFrames);
  await prepare?.(page);
  await page.goto(url);
  return page;
}

/** Waits until an element contains a text. */
export const shows = (page, selector, text) => page.locator(selector, { hasText: text }).first().waitFor();

/** Waits until a label is drawn, and returns its position on the page. */
export async function drawn(page, text) {
  return (await page.waitForFunction((label) => window.frame?.labels.get(label), text)).jsonValue();
}

export const notDrawn = (page, text) => page.waitForFunction((label) => !window.frame.labels.has(label), text);

/** Waits until a label is drawn more than `pixels` away from `from`, and returns the difference. */
export async function movedFrom(page, text, from, pixels) {
  const moved = await page.waitForFunction(([label, { x, y }, least]) => {
    const at = window.frame.labels.get(label);
    return at && Math.hypot(at.x - x, at.y - y) > least && { x: at.x - x, y: at.y - y };
  }, [text, from, pixels]);
  return moved.jsonValue();
}

/** Fills fields by their selectors, and submits the form of the last. */
export async function submit(page, fields) {
  for (const [selector, text] of Object.entries(fields)) await page.fill(selector, text);
  await page.keyboard.press("Enter");
}

export async function drag(page, from, to) {
  await page.mouse.move(from.x, from.y);
  await page.mouse.down();
  await page.mouse.move(to.x, to.y, { steps: 3 });
  await page.mouse.up();
}

/** Drops a file on the page. */
export async function drop(page, name, text) {
  const dataTransfer = await page.evaluateHandle((file) => {
    const transfer = new DataTransfer();
    transfer.items.add(new File([file.text], file.name));
    return transfer;
  }, { name, text });
  await page.dispatchEvent("main:visible", "drop", { dataTransfer });
}

export const openView = (page, name) => page.getByRole("navigation").getByRole("link", { name }).click();
