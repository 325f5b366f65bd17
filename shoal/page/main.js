// Which view is shown, and the overview that all of them are made of.

import { dismiss } from "./actions.js";
import { forgetToken, get, hasToken, token } from "./api.js";
import { make, say } from "./elements.js";
import { Certificates, Volumes } from "./lists.js";
import { followLink, loginView, logOut } from "./login.js";
import { Paths } from "./paths.js";
import { alarms } from "./problems.js";
import { Release } from "./releases.js";
import { abilities, currentAddress } from "./rules.js";
import { Stack, Stacks } from "./stack.js";
import { Terminal } from "./terminal.js";
import { TimelineView } from "./timeline.js";
import { NetworkMap, Node, Nodes, Service, Services } from "./views.js";

const SECONDS = 3;
const VIEWS = { "": Stacks, nodes: Nodes, node: Node, services: Services, service: Service, stack: Stack, map: NetworkMap, timeline: TimelineView, release: Release, volumes: Volumes, certificates: Certificates, paths: Paths, terminal: Terminal };
const SECTIONS = { stack: "", map: "", service: "services", terminal: "services", node: "nodes", release: "timeline" };

const main = document.getElementById("main");
const standing = document.getElementById("standing");
const who = document.getElementById("who");
let view = null;
let timer = null;
let turn = 0;
let caller = null;

function go() {
  history.replaceState(null, "", currentAddress(location.hash));
  const [, name = "", ...which] = location.hash.split("/");
  const parts = which.map(decodeURIComponent);
  dismiss();
  view?.close?.();
  view = new (VIEWS[name] ?? Stacks)(...parts);
  main.replaceChildren(view.element);
  for (const each of document.querySelectorAll("nav a")) {
    if (each.getAttribute("href") === `#/${SECTIONS[name] ?? name}`) each.setAttribute("aria-current", "page");
    else each.removeAttribute("aria-current");
  }
  look();
  tellWho();
}

// Who one is for this engine. Only a token can be put down: a certificate or a socket speaks for itself.
async function tellWho() {
  const user = await get("/shoal/whoami").catch(() => null); // the overview tells of a refusal
  caller = user;
  if (user) document.body.dataset.may = abilities(user).join(" ");
  const stacks = user?.Stacks.length ? ` of ${user.Stacks.join(", ")}` : "";
  const label = user ? [make("span", {}, `${user.Name ? `${user.Name}, ` : ""}${user.Role}${stacks}`)] : [];
  who.replaceChildren(...label, ...(hasToken() ? [make("button", { type: "button", onclick: logOut }, "Log out")] : []));
}

// When the service of a query is gone, its view still gets an overview, and says so or finds its successor.
async function overview(query = "") {
  try {
    return await get(`/shoal/overview${query}`);
  } catch (error) {
    if (error.status !== 404 || !query) throw error;
    return overview();
  }
}

async function look() {
  clearTimeout(timer);
  const own = (turn += 1);
  const asked = view;
  try {
    const latest = await overview(asked.query);
    if (!caller) await tellWho(); // what a view reads depends on it
    if (own !== turn) return;
    const down = latest.Nodes.filter((node) => node.State !== "ready").length;
    const count = latest.ProblemDetails.filter(alarms).length;
    standing.textContent = `${latest.Nodes.length} node${latest.Nodes.length === 1 ? "" : "s"}${down ? `, ${down} not ready` : ""}; ${count || "no"} problem${count === 1 ? "" : "s"}`;
    standing.className = count ? "bad" : "good";
    await asked.update(latest);
  } catch (error) {
    if (own !== turn) return;
    if (error.status === 401) {
      askForToken(error);
      return;
    }
    say(standing, error.message);
    standing.className = "bad";
  }
  if (own === turn && !document.hidden) timer = setTimeout(look, SECONDS * 1000);
}

// The view goes with its streams. Only the refused token is forgotten: another tab may have logged in since.
function askForToken({ bearer, message }) {
  if (bearer === token()) forgetToken();
  dismiss();
  view?.close?.();
  caller = null;
  who.replaceChildren();
  standing.textContent = "";
  main.replaceChildren(loginView(bearer ? message : "", go));
  main.querySelector("input").focus();
}

addEventListener("hashchange", async () => {
  await followLink();
  go();
  main.focus();
});
addEventListener("acted", look);
document.addEventListener("visibilitychange", () => {
  if (!document.hidden && !main.querySelector(".login")) look();
});
followLink().then(go);
