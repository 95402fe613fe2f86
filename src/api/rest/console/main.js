// The console: signs the viewer in, and shows the view that the address names.

import { navigate, parameter } from "./address.js";
import { ClusterPage } from "./cluster/page.js";
import { ActorsPage } from "./debug/actors-page.js";
import { TracesPage } from "./debug/traces-page.js";
import { DemoControls } from "./demo.js";
import { byId, input, onClick, onSubmit, setShown, showText } from "./dom.js";
import { describeIdentity } from "./grants.js";
import { MapPage } from "./map/page.js";
import { ObjectEditor } from "./objects/editor.js";
import { Importer } from "./objects/importer.js";
import { ObjectsPage } from "./objects/page.js";
import { ReportsPage } from "./reports/page.js";
import { Session } from "./session.js";
import { isToken, loadToken, switchToken } from "./token.js";
import { TriggersPage } from "./triggers/page.js";

const session = new Session();
const signIn = byId("sign-in", HTMLDialogElement);

session.addEventListener("refused", () => {
  showText("refusal", session.connection.token ? `The token was refused: ${session.refusal}` : "");
  for (const part of document.querySelectorAll("main, dialog:not(#sign-in)")) part.setAttribute("hidden", "");
  signIn.showModal();
});
session.addEventListener("change", () => {
  showText("connection-error", session.error);
});
// There is nothing to see behind the dialog.
signIn.addEventListener("close", () => signIn.showModal());
onSubmit("token-form", () => {
  const token = input("token").value.trim();
  if (isToken(token)) switchToken(token);
  else showText("refusal", "That is not a token: it has three parts, with dots between them.");
});
onClick("sign-out", () => switchToken(""));
addEventListener("hashchange", () => loadToken() !== session.connection.token && location.reload());
for (const button of document.querySelectorAll("[data-closes]")) button.addEventListener("click", () => button.closest("dialog")?.close());

await session.start();
if (session.identity) showText("identity", describeIdentity(session.identity, session.space));
setShown("viewer", session.identity !== null);
setShown("sign-out", session.connection.token !== "");

const demo = new DemoControls(session);
const editor = new ObjectEditor(session);
const pages = {
  map: new MapPage(session, demo, editor),
  objects: new ObjectsPage(session, editor, new Importer(session)),
  reports: new ReportsPage(session),
  triggers: new TriggersPage(session),
  cluster: new ClusterPage(session, demo),
  actors: new ActorsPage(session),
  traces: new TracesPage(session),
};
const links = [...document.querySelectorAll("a")].filter((link) => link.matches("nav a"));
const viewOf = (/** @type {HTMLAnchorElement} */ link) => new URLSearchParams(link.search).get("view") ?? "";

function showView() {
  if (session.refusal) return;
  const current = Object.keys(pages).find((name) => name === parameter("view")) ?? "map";
  document.title = `nomad: ${current}`;
  for (const link of links) link.ariaCurrent = viewOf(link) === current ? "page" : "false";
  for (const [name, page] of Object.entries(pages)) {
    setShown(`${name}-view`, name === current);
    page.show(name === current);
  }
}

for (const link of links) {
  link.addEventListener("click", (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    navigate({ view: viewOf(link), cursor: "", vehicle: "", trip: "" });
  });
}
addEventListener("popstate", showView);
showView();
session.connection.open();
