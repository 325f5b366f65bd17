// The list of stacks, and the page of one: all that belongs to an application.

import { backUp, endMaintenance, serviceButtons, startMaintenance } from "./actions.js";
import { filtered, get, getOr, stackPath } from "./api.js";
import { actionButton, addressLinks, ago, badge, link, make, patch, prose, say, Table } from "./elements.js";
import { releaseState } from "./entries.js";
import { Graphs } from "./graphs.js";
import { backupStatus, lastBackup } from "./lists.js";
import { Logs } from "./logs.js";
import { alarms, Problems } from "./problems.js";
import { byNeed, concerns, isSwitchedOff, releaseWord, serviceState, shortName, variableNames } from "./rules.js";
import { Timeline } from "./timeline.js";
import { serviceColumns, troubledFirst } from "./views.js";

const TIMELINE_ROWS = 6;

// The stacks that have services or releases, by name.
function stacksOf(overview) {
  const services = Map.groupBy(overview.Services.toSorted((a, b) => a.Name.localeCompare(b.Name)), (row) => row.Stack);
  const problems = overview.ProblemDetails;
  const rows = new Map((overview.Stacks ?? []).map((row) => [row.Name, row]));
  const names = [...new Set([...services.keys(), ...rows.keys()])].filter(Boolean).sort();
  return names.map((Name) => ({ Name, Releases: [], ...rows.get(Name), services: services.get(Name) ?? [], problems: problems.filter((each) => concerns(each, Name)), inMaintenance: overview.InMaintenance?.includes(Name) }));
}

function health({ services, problems, inMaintenance }) {
  if (inMaintenance) return ["maintenance", "warn"];
  const count = problems.filter(alarms).length;
  if (services.some(isSwitchedOff)) return [services.some((row) => row.URLs?.length && !isSwitchedOff(row)) ? "partly serving" : "not serving", count ? "bad" : "warn"];
  if (count) return [`${count} problem${count === 1 ? "" : "s"}`, "bad"];
  const colours = services.map((row) => serviceState(row)[1]);
  if (colours.includes("bad")) return ["not ready", "warn"];
  if (services.some((row) => row.Running)) return ["up", "good"];
  return [services.length ? "idle" : "no services", "faint"];
}

const urls = (stack) => stack.services.flatMap((row) => row.URLs ?? []);
const expiresAt = (expiry) => (expiry ? new Date(expiry.At).toLocaleString() : "");

const expiries = async () => new Map((await getOr("/shoal/expiries", [])).map((each) => [each.Stack, each]));

const part = (title, ...content) => make("section", { "aria-label": title }, make("h2", {}, title), content);

const STACKS = [
  { name: "Stack", class: "name", value: (row) => row.Name, text: (row) => link("stack", row.Name, row.Name) },
  { name: "State", value: (row) => health(row)[0], text: (row) => badge(...health(row)) },
  { name: "Addresses", value: (row) => urls(row).join(" "), text: (row) => addressLinks(urls(row)) },
  { name: "Services", number: true, wide: true, value: (row) => row.services.length, text: (row) => String(row.services.length) },
  { name: "Release", wide: true, value: (row) => row.Releases[0]?.Number ?? 0, text: ({ Releases: [last] }) => (last ? [`${last.Number} `, badge(...releaseState(last))] : "") },
  { name: "Expires", wide: true, value: (row) => row.expiry?.At ?? "", text: (row) => expiresAt(row.expiry) },
];

export class Stacks {
  constructor() {
    this.table = new Table(STACKS, { filter: true, empty: "No stacks yet. `shoal deploy` makes one." });
    this.note = make("p");
    this.problems = new Problems();
    this.services = new Table(serviceColumns((row) => row.Name));
    this.others = Object.assign(part("Services in no stack", this.services.element), { hidden: true });
    this.graphs = new Graphs();
    const map = make("p", {}, make("a", { href: "#/map" }, "Network map"));
    this.element = make("div", {}, make("h1", {}, "Stacks"), this.note, this.problems.element, this.table.element, this.others, part("All services together", this.graphs.element), map);
  }

  async update(overview) {
    this.graphs.update();
    say(this.note, overview.Note);
    this.problems.show(overview.ProblemDetails, overview);
    this.services.show(troubledFirst(overview.Services.filter((row) => !row.Stack)));
    this.others.hidden = !this.services.rows.length;
    const byStack = await expiries();
    this.table.show(stacksOf(overview).map((row) => ({ ...row, expiry: byStack.get(row.Name) })));
  }
}

export class Stack {
  constructor(name) {
    this.name = name;
    const short = (full) => shortName(name, full);
    const users = (services) => services.map(short).join(", ");
    this.title = make("h1", {}, name);
    this.absent = make("p");
    this.addresses = make("div", { "aria-label": "Addresses" });
    this.facts = make("p", { class: "faint" });
    this.expiry = make("p", { class: "warn" });
    this.problems = new Problems();
    this.graphs = new Graphs({ stack: name });
    this.maintenance = make("p", { class: "notice", role: "status" });
    this.actions = make("div", { class: "actions" });
    this.backup = make("p", { class: "faint", role: "status" });
    const columns = serviceColumns((row) => short(row.Name)).filter((column) => !["Address", "Traffic"].includes(column.name));
    this.services = new Table([...columns, { name: "", class: "buttons", value: () => "", text: serviceButtons }]);
    this.timeline = new Timeline({ stack: name }, "summary", TIMELINE_ROWS);
    this.logs = new Logs(name);
    const volumes = [
      { name: "Volume", value: (row) => row.Name },
      { name: "Node", value: (row) => row.Node },
      { name: "Services", wide: true, value: (row) => users(row.Services) },
      { name: "Last backup", value: (row) => row.LastBackup ?? "", text: (row) => [lastBackup(row), row.LeftOut ? make("div", { class: "faint" }, prose(row.LeftOut)) : null] },
    ];
    this.volumes = new Table(volumes, { empty: "No named volumes." });
    const variables = [
      { name: "Variable", value: (row) => row.name },
      { name: "Services", value: (row) => users(row.services) },
      { name: "Kept in the cluster", value: (row) => (row.kept ? "yes" : "") },
    ];
    this.variables = new Table(variables, { empty: "No variables." });
    this.details = make(
      "div",
      { hidden: true },
      [this.addresses, this.facts, this.expiry, this.maintenance, this.actions, this.backup, this.problems.element],
      part("Services", this.services.element),
      part("Usage", this.graphs.element),
      part("Timeline", this.timeline.element),
      part("Logs", this.logs.element),
      make("div", { class: "columns" }, part("Volumes", this.volumes.element), part("Variables", this.variables.element)),
    );
    this.element = make("div", {}, this.title, this.absent, this.details);
  }

  async update(overview) {
    const stack = stacksOf(overview).find((each) => each.Name === this.name);
    this.details.hidden = !stack;
    say(this.absent, stack ? "" : `There is no such stack. It may have been removed. ${overview.Note}`);
    patch(this.title, [make("span", {}, `${this.name} `), ...(stack ? [badge(...health(stack))] : [])]);
    if (!stack) return;
    const [last] = stack.Releases;
    this.facts.textContent = last ? `Release ${last.Number}: ${releaseWord(last.Status)}, ${ago(Date.parse(last.CreatedAt) * 1e6)} ago by ${last.User}` : "";
    this.services.show(stack.services);
    this.graphs.update();
    this.logs.update(stack.services);
    this.problems.show(stack.problems, overview);
    await this.timeline.update(overview);
    // A manager that is not the leader may be behind the overview, so the rest is read until the state has rested.
    if (overview.Index !== this.index || !this.rested) await this.read(stack);
    [this.rested, this.index] = [overview.Index === this.index, overview.Index];
  }

  async read(stack) {
    const path = stackPath(this.name);
    const [reached, volumes, services, kept, byStack, maintenance] = await Promise.all([
      get(`${path}/addresses`),
      get("/shoal/backup/volumes"),
      get(filtered("/services", { label: [`com.docker.stack.namespace=${this.name}`] })),
      getOr(`${path}/variables`, { Names: [] }),
      expiries(),
      getOr(`${path}/maintenance`, null),
    ]);
    this.showActions(stack, maintenance);
    const expiry = byStack.get(this.name);
    this.expiry.textContent = expiry ? `Expires on ${expiresAt(expiry)}${expiry.Volumes ? " with its volumes" : ""}, unless it is deployed again.` : "";
    const warnings = reached.Warnings.map((text) => make("p", { class: "warn" }, prose(text)));
    patch(this.addresses, [addressLinks(reached.Addresses.map((each) => each.URL), { whole: true }), ...warnings]);
    const names = new Set(stack.services.map((row) => row.Name));
    this.volumes.show(byNeed(volumes.filter((row) => row.Stack === this.name || row.Services.some((each) => names.has(each)))));
    this.variables.show(variableNames(services.map((each) => each.Spec), kept.Names));
    say(this.backup, this.volumes.rows.length || this.askedForBackup ? await backupStatus() : "");
  }

  // Maintenance is a matter of HTTP routes. `maintenance` is null if the managers don't know it.
  showActions(stack, maintenance) {
    const on = maintenance?.Enabled;
    const { User, Message, Warnings } = maintenance ?? {};
    const lines = on ? [`${User} has started maintenance. Visitors get status 503${Message ? ` and “${Message}”` : "."}`, ...Warnings.map((text) => prose(`Warning: ${text}`))] : [];
    patch(this.maintenance, lines.map((line) => make("div", {}, line)));
    const [text, action] = on ? ["End maintenance", endMaintenance] : ["Start maintenance", startMaintenance];
    const hidden = !on && !(maintenance && urls(stack).length);
    const backUpNow = () => backUp().then(() => (this.askedForBackup = true));
    patch(this.actions, [actionButton(text, "deploy", () => action(this.name), { value: text, hidden }), actionButton("Back up now", "administer", backUpNow), link("map", this.name, "Network map")]);
  }

  close() {
    this.timeline.close();
    this.logs.close();
  }
}
