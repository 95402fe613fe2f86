// Tiles in both directions: MapLibre draws the node's, and the console draws those of a tile server.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";

import { call, launchBrowser, openTab, shows, startDev, startServer } from "./support.js";

const RED_TILE = '<svg xmlns="http://www.w3.org/2000/svg" width="256" height="256"><rect width="256" height="256" fill="red"/></svg>';

/** Starts a node on Earth and a browser, and opens the page at `urlOf(node)`. */
async function openWithNode(t, { settings, browserArgs, urlOf, ...options }) {
  const [browser, dev] = await Promise.all([launchBrowser(browserArgs), startDev(["--peers", "0", "--earth"], settings)]);
  return openTab(t, browser, await urlOf(dev), options).finally(() => t.after(() => browser.close().then(dev.stop)));
}

/** Waits until the centre of the base map has more of one colour than of another, by their indices in RGB. */
const isTinted = (page, more, less) => page.waitForFunction((indices) => {
  const canvas = document.getElementById("base"), { data } = canvas.getContext("2d").getImageData(canvas.width / 2, canvas.height / 2, 1, 1);
  return data[indices.more] > data[indices.less] + 20;
}, { more, less });
const isReadback = (problem) => /willReadFrequently|ReadPixels/.test(problem);

test("MapLibre draws points and shapes with the page from the manual", async (t) => {
  let [, html] = (await readFile("docs/use/maps.md", "utf8")).match(/```html\n(.*?)```/s);
  const site = await startServer(t, async (request, response) => {
    const [url] = request.url.split("?");
    const type = url.endsWith("js") ? "text/javascript" : url.endsWith(".css") ? "text/css" : "text/html";
    response.setHeader("Content-Type", type).end(url.startsWith("/node_modules/") ? await readFile(`tests/browser${url}`) : html);
  });
  const urlOf = async ({ origin }) => {
    const depot = { type: "Feature", geometry: { type: "Point", coordinates: [2.35, 48.86] }, properties: { radius: 80_000 } };
    await call("PUT", `${origin}/nomad/v1/objects/site:paris`, JSON.stringify(depot), { "Content-Type": "application/geo+json", "Nomad-Mode": "safe" });
    await call("PUT", `${origin}/nomad/v1/objects/van:1`, '{"state":"parked"}', { "Nomad-Position": "8.68,50.11", "Nomad-Mode": "safe" });
    html = html.replace("http://127.0.0.1:8080", origin).replace("const map =", "const map = window.drawnMap =");
    return site;
  };
  const page = await openWithNode(t, { settings: { REST_CORS_ORIGINS: site }, browserArgs: ["--use-angle=swiftshader"], urlOf, isExpected: isReadback });
  const drawnAt = await page.waitForFunction((places) => {
    const map = window.drawnMap, found = map?.loaded() && places.map((place) => map.queryRenderedFeatures(map.project(place))[0]?.properties ?? {});
    return found?.[0]?.id && found;
  }, [[8.68, 50.11], [2.35, 49.5], [2.35, 49.7]]);
  assert.deepEqual((await drawnAt.jsonValue()).map(({ id, state }) => [id, state]), [["van:1", "parked"], ["site:paris", undefined], [undefined, undefined]]);
});

test("the console draws the configured tiles with their credit, and else the built-in sea", async (t) => {
  const requested = [];
  const server = await startServer(t, ({ url }, response) => {
    requested.push(url);
    response.setHeader("Content-Type", "image/svg+xml").end(RED_TILE);
  });
  const settings = { CONSOLE_TILEURL: `${server}/{z}/{x}/{y}.svg`, CONSOLE_TILECREDIT: "<b>Red & Co</b>" };
  // A page may not otherwise read a canvas that shows images of another origin.
  const browserArgs = ["--disable-gpu", "--disable-web-security"];
  const page = await openWithNode(t, { settings, browserArgs, urlOf: ({ origin }) => `${origin}/nomad/world?at=-30,45,13`, isExpected: isReadback });
  await Promise.all([isTinted(page, 0, 2), shows(page, "#credit", "<b>Red & Co</b>")]);
  assert.ok(requested.includes("/5/13/11.svg") && requested.length <= 16, String(requested));
  await page.uncheck("#streets");
  await Promise.all([isTinted(page, 2, 0), shows(page, "#credit", "Natural Earth")]);
});
