// One class for each view: `element` is shown, `update` gets each overview, `close` ends what goes on.

import { get } from "./api.js";
import { rollBack, serviceButtons, setAvailability } from "./actions.js";
import { actionButton, addressLinks, ago, badge, link, make, patch, percent, prose, say, size, Table } from "./elements.js";
import { Graphs } from "./graphs.js";
import { Logs } from "./logs.js";
import { picture } from "./picture.js";
import { Problems } from "./problems.js";
import { named, serviceState } from "./rules.js";
import { timelineOf } from "./timeline.js";

// A column of what a service or task uses.
const usage = (name, value, text) => ({
  name,
  number: true,
  value: (row) => (row.Measured === false ? -1 : value(row)),
  text: (row) => (row.Measured === false ? "–" : text(value(row))),
});
const CPU = usage("CPU", (row) => row.CPU, percent);
const MEMORY = usage("Memory", (row) => row.Memory, size);

// A column of the share that a node uses; `used` gives null if the node has not said.
function share(name, used, total) {
  const value = (row) => (used(row) === null || !row[total] ? -1 : used(row) / row[total]);
  return { name, number: true, value, text: (row) => (value(row) < 0 ? "–" : percent(value(row))) };
}

// Why an overview lacks a service or node. It may be only a part of the cluster, so only a 404 means removed.
async function absence(kind, which, overview) {
  try {
    const { ID, Spec, Description } = await get(`/${kind}s/${encodeURIComponent(which)}`);
    if (named([{ ID, Name: Description?.Hostname ?? Spec.Name }], which)) return `The state of this ${kind} is not known just now. ${overview.Note}`;
  } catch (error) {
    if (error.status !== 404) return error.message;
  }
  return `There is no such ${kind}. It may have been removed.`;
}

const happenings = ({ Why, Update, Load }) => (Why.length ? Why : [(Update === "completed" ? "" : Update.replace("_", " ")) || Load]);

export const serviceColumns = (name) => [
  { name: "Service", class: "name", value: (row) => row.Name, text: (row) => link("service", row.Name, name(row)) },
  { name: "State", number: true, value: (row) => (row.Job ? -(row.Job === "failed") : row.Running - row.Desired), text: (row) => badge(...serviceState(row)) },
  { name: "Address", value: (row) => (row.URLs ?? []).join(" "), text: (row) => addressLinks(row.URLs ?? []) },
  CPU,
  MEMORY,
  { ...usage("Traffic", (row) => row.Received + row.Sent, (bytes) => `${size(bytes)}/s`), wide: true },
  { name: "Restarts", number: true, wide: true, value: (row) => row.Restarts, text: (row) => String(row.Restarts) },
  { name: "Image", wide: true, value: (row) => row.Image },
  { name: "What happens", below: true, value: (row) => happenings(row).join(" "), text: (row) => happenings(row).flatMap((text) => [prose(text), " "]) },
];

const NODES = [
  { name: "Node", value: (row) => row.Hostname, text: (row) => link("node", row.ID, row.Hostname) },
  {
    name: "State",
    value: (row) => (row.State === "ready" && row.Availability !== "active" ? row.Availability : row.State),
    text: (row) => {
      const text = row.State === "ready" && row.Availability !== "active" ? row.Availability : row.State;
      return badge(text, row.State !== "ready" ? "bad" : text === "ready" ? "good" : "warn");
    },
  },
  { name: "Role", wide: true, value: (row) => (row.Leader ? "leader" : row.Role) },
  { name: "Tasks", number: true, value: (row) => row.Tasks, text: (row) => String(row.Tasks) },
  share("CPU", (row) => row.CPU, "CPUs"),
  share("Memory", (row) => row.Memory || null, "MemoryTotal"),
  share("Disk", (row) => row.Disk, "DiskTotal"),
];

const TASKS = [
  { name: "Task", value: (row) => row.Name },
  { name: "Node", value: (row) => row.Node },
  { name: "State", value: (row) => row.State, text: (row) => `${row.State} for ${ago(row.Since)}` },
  CPU,
  MEMORY,
  { name: "Error", why: true, value: (row) => row.Error },
];

export const troubledFirst = (services) => services.toSorted((a, b) => b.Why.length - a.Why.length);

export class Services {
  constructor() {
    this.note = make("p");
    this.services = new Table(serviceColumns((row) => row.Name), { filter: true, empty: "No services yet." });
    this.element = make("div", {}, make("h1", {}, "Services"), this.note, this.services.element);
  }

  update(overview) {
    say(this.note, overview.Note);
    this.services.show(troubledFirst(overview.Services));
  }
}

export class Nodes {
  constructor() {
    this.nodes = new Table(NODES, { filter: true });
    this.paths = make("ul", { "aria-live": "polite" });
    const button = make("button", { type: "button", "data-needs": "diagnose", onclick: () => this.check() }, "Check connectivity between nodes");
    this.element = make("div", {}, make("h1", {}, "Nodes"), make("div", { class: "actions" }, button), this.paths, this.nodes.element);
  }

  // Each node sends packets to the others, and says whom it hears.
  async check() {
    const show = (lines) => this.paths.replaceChildren(...lines.map((text) => make("li", {}, prose(text))));
    show(["The nodes send each other packets …"]);
    try {
      const { Nodes: nodes } = await get("/shoal/cluster/diagnosis");
      const known = new Map(nodes.map((node) => [node.ID, node]));
      const lines = nodes.flatMap((node) => {
        if (!node.Report) return [`${node.Hostname} does not answer.`];
        const lost = (node.Asked ?? []).map((id) => known.get(id)).filter((other) => other?.Report && !(node.ID in (other.Report.Heard ?? {})));
        return lost.map((other) => `Packets from ${node.Hostname} do not reach ${other.Hostname}.`);
      });
      show(lines.length ? lines : [`All ${nodes.length} nodes reach each other.`]);
    } catch (error) {
      show([error.message]);
    }
  }

  update(overview) {
    this.nodes.show(overview.Nodes);
  }
}

export class Node {
  // `which`: an id or a host name.
  constructor(which) {
    this.which = which;
    this.title = make("h1", {}, which);
    this.facts = make("p");
    this.tasks = new Table([{ name: "Task", value: (row) => row.name }, { name: "State", value: (row) => row.state }, { name: "Image", value: (row) => row.image }]);
    const toggle = () => setAvailability(this.row, this.row.Availability === "active" ? "drain" : "active").catch((error) => alert(error.message));
    this.button = make("button", { type: "button", onclick: toggle });
    this.details = make("div");
    this.element = make("div", {}, this.title, this.facts, this.details);
  }

  async update(overview) {
    this.row = named(overview.Nodes, this.which);
    this.details.hidden = !this.row;
    if (!this.row) {
      say(this.facts, await absence("node", this.which, overview));
      return;
    }
    if (this.row.ID !== this.id) {
      this.id = this.row.ID;
      this.graphs = new Graphs({ node: this.id });
      const actions = make("div", { class: "actions", "data-needs": "operate" }, this.button);
      this.details.replaceChildren(actions, this.graphs.element, make("h2", {}, "Tasks"), this.tasks.element);
    }
    const { Hostname, State, Message, Role, Availability, Memory, MemoryTotal, Disk, DiskTotal } = this.row;
    this.graphs.update();
    this.title.textContent = Hostname;
    this.button.textContent = Availability === "active" ? "Drain" : "Activate";
    const used = MemoryTotal && Memory ? `; memory ${size(Memory)} of ${size(MemoryTotal)}, disk ${size(Disk)} of ${size(DiskTotal)}` : "";
    say(this.facts, `${Role}, ${State}${Message ? ` (${Message})` : ""}, ${Availability}${used}`);
    const names = new Map(overview.Services.map((row) => [row.ID, row.Name]));
    const filters = encodeURIComponent(JSON.stringify({ node: [this.id], "desired-state": ["running"] }));
    const tasks = await get(`/tasks?filters=${filters}`);
    this.tasks.show(
      tasks.map((task) => ({
        name: `${names.get(task.ServiceID) ?? task.ServiceID}${task.Slot ? `.${task.Slot}` : ""}`,
        state: task.Status.State,
        image: task.Spec.ContainerSpec?.Image?.split("@")[0] ?? "",
      })),
    );
  }
}

export class Service {
  // `which`: an id or a name. The view keeps to the name, so it goes on with a service that is made again.
  constructor(which) {
    this.which = which;
    this.title = make("h1", {}, which);
    this.absent = make("p");
    this.why = make("ul", { class: "problems", "aria-label": "Why", hidden: true });
    this.problems = new Problems();
    this.tasks = new Table(TASKS);
    this.actions = make("div", { class: "actions" });
    this.load = make("p", { "aria-label": "Load" });
    this.hosts = make("div", { "aria-label": "Addresses" });
    this.details = make("div");
    this.element = make("div", {}, this.title, this.absent, this.details);
  }

  // Graphs and log belong to one id.
  begin(row) {
    this.close();
    this.logs = new Logs(row.Stack);
    this.which = row.Name;
    this.query = `?service=${row.ID}`;
    this.graphs = new Graphs({ service: row.ID });
    const name = encodeURIComponent(row.Name);
    const trace = make("span", { "data-needs": "diagnose" }, "Trace a packet ", link("paths", row.Name, "from here"), " or ", make("a", { href: `#/paths//${name}` }, "to here"));
    const links = make("div", { class: "actions links" }, row.Stack ? link("stack", row.Stack, `Stack ${row.Stack}`) : null, timelineOf("Timeline of this service", "summary", "service", row.Name), trace);
    this.details.replaceChildren(this.problems.element, this.why, this.actions, this.load, this.hosts, links, this.graphs.element, make("h2", {}, "Tasks"), this.tasks.element, make("h2", {}, "Log"), this.logs.element);
  }

  async update(overview) {
    const row = named(overview.Services, this.which);
    this.details.hidden = !row;
    if (!row) {
      this.title.textContent = this.which;
      say(this.absent, await absence("service", this.which, overview));
      return;
    }
    const isNew = row.ID !== this.row?.ID;
    if (isNew) this.begin(row);
    this.row = row;
    this.absent.textContent = "";
    this.graphs.update();
    this.logs.update([row]);
    patch(this.hosts, [addressLinks(row.URLs ?? row.Hosts ?? [], { whole: true })]);
    patch(this.actions, [...serviceButtons(row), actionButton("Return to previous revision", "deploy", () => rollBack(this.row.ID))]);
    say(this.load, row.Load);
    this.title.textContent = `${row.Name}: ${row.Job || row.Stopped ? serviceState(row)[0] : `${row.Running} of ${row.Desired} run`}`;
    const problems = overview.ProblemDetails.filter((each) => each.Key?.startsWith(`service/${row.ID}`));
    this.problems.show(problems, overview);
    const reasons = [...row.Why, ...row.Advice].filter((text) => !problems.some((each) => `${each.Text} ${each.Advice}`.includes(text)));
    this.why.hidden = !reasons.length;
    patch(this.why, reasons.map((text) => make("li", {}, prose(text))));
    this.tasks.show(isNew ? (await get(`/shoal/overview${this.query}`)).Tasks : overview.Tasks);
  }

  close() {
    this.logs?.close();
  }
}

export class NetworkMap {
  // Without a `stack`, it has all.
  constructor(stack) {
    this.stack = stack;
    this.element = make("div");
    this.drawn = "";
  }

  update(overview) {
    const rows = overview.Services.filter((row) => !this.stack || row.Stack === this.stack);
    const now = JSON.stringify(rows.map((row) => [row.ID, serviceState(row), row.Networks, row.Ports]));
    if (now === this.drawn) return;
    this.drawn = now;
    const heading = (name) => make("h2", {}, name ? link("stack", name, name) : "In no stack");
    const parts = [...Map.groupBy(rows, (row) => row.Stack)].sort().flatMap(([name, services]) => [heading(name), picture(services)]);
    this.element.replaceChildren(make("h1", {}, "Network map"), ...parts);
  }
}
