// One class for each view: `element` is shown, `update` gets each overview, `close` ends what goes on.

import { get, jsonLines, serviceLog } from "./api.js";
import { restart, rollBack, scale, setAvailability } from "./actions.js";
import { ago, badge, make, patch, percent, size, Table } from "./elements.js";
import { Graphs } from "./graphs.js";
import { historyOf } from "./history.js";
import { picture } from "./picture.js";

const link = (kind, id, text) => make("a", { href: `#/${kind}/${encodeURIComponent(id)}` }, text);
const cpu = (value) => (value == null ? "–" : percent(value));

const SERVICES = [
  { name: "Service", value: (row) => row.Name, text: (row) => link("service", row.ID, row.Name) },
  {
    name: "Running",
    number: true,
    value: (row) => row.Running - row.Desired,
    text: (row) => badge(`${row.Running}/${row.Desired}`, row.Running < row.Desired ? "bad" : "good"),
  },
  { name: "CPU", number: true, value: (row) => row.CPU, text: (row) => cpu(row.CPU) },
  { name: "Memory", number: true, value: (row) => row.Memory, text: (row) => size(row.Memory) },
  { name: "Traffic", number: true, wide: true, value: (row) => row.Received + row.Sent, text: (row) => `${size(row.Received + row.Sent)}/s` },
  { name: "Restarts", number: true, wide: true, value: (row) => row.Restarts, text: (row) => String(row.Restarts) },
  { name: "Image", wide: true, value: (row) => row.Image },
  { name: "What happens", why: true, value: (row) => row.Why.join(" ") || (row.Update === "completed" ? "" : row.Update) || row.Load },
];

const NODES = [
  { name: "Node", value: (row) => row.Hostname, text: (row) => link("node", row.ID, row.Hostname) },
  {
    name: "State",
    value: (row) => (row.State === "ready" && row.Availability !== "active" ? row.Availability : row.State),
    text: (row) => {
      const words = row.State === "ready" && row.Availability !== "active" ? row.Availability : row.State;
      return badge(words, row.State !== "ready" ? "bad" : words === "ready" ? "good" : "warn");
    },
  },
  { name: "Role", wide: true, value: (row) => (row.Leader ? "leader" : row.Role) },
  { name: "Tasks", number: true, value: (row) => row.Tasks, text: (row) => String(row.Tasks) },
  { name: "CPU", number: true, value: (row) => row.CPU ?? -1, text: (row) => cpu(row.CPU == null ? null : row.CPU / row.CPUs) },
  { name: "Memory", number: true, value: (row) => row.Memory / row.MemoryTotal, text: (row) => percent(row.Memory / row.MemoryTotal) },
  { name: "Disk", number: true, value: (row) => row.Disk / row.DiskTotal, text: (row) => percent(row.Disk / row.DiskTotal) },
];

const TASKS = [
  { name: "Task", value: (row) => row.Name },
  { name: "Node", value: (row) => row.Node },
  { name: "State", value: (row) => row.State, text: (row) => `${row.State} for ${ago(row.Since)}` },
  { name: "CPU", number: true, value: (row) => row.CPU, text: (row) => cpu(row.CPU) },
  { name: "Memory", number: true, value: (row) => row.Memory, text: (row) => size(row.Memory) },
  { name: "Error", why: true, value: (row) => row.Error },
];

export class Overview {
  constructor() {
    this.note = make("p");
    this.problems = make("ul", { class: "problems", "aria-label": "Problems", hidden: true });
    this.services = new Table(SERVICES, { filter: true, empty: "No services yet." });
    this.graphs = new Graphs();
    this.element = make("div", {}, make("h1", {}, "Services"), this.note, this.problems, this.graphs.element, this.services.element);
  }

  update(found) {
    this.graphs.update();
    this.note.textContent = found.Note;
    this.problems.hidden = !found.Problems.length;
    patch(this.problems, found.Problems.map((words) => make("li", {}, words)));
    this.services.show([...found.Services].sort((a, b) => b.Why.length - a.Why.length));
  }
}

export class Nodes {
  constructor() {
    this.nodes = new Table(NODES, { filter: true });
    this.paths = make("ul", { "aria-live": "polite" });
    const button = make("button", { type: "button", onclick: () => this.check() }, "Check connectivity between nodes");
    this.element = make("div", {}, make("h1", {}, "Nodes"), make("div", { class: "actions" }, button), this.paths, this.nodes.element);
  }

  // Each node sends packets to the others, and says whom it hears.
  async check() {
    const say = (lines) => this.paths.replaceChildren(...lines.map((words) => make("li", {}, words)));
    say(["The nodes send each other packets …"]);
    try {
      const { Nodes: nodes } = await get("/shoal/cluster/diagnosis");
      const known = new Map(nodes.map((node) => [node.ID, node]));
      const lines = nodes.flatMap((node) => {
        if (!node.Report) return [`${node.Hostname} does not answer.`];
        const lost = (node.Asked ?? []).map((id) => known.get(id)).filter((other) => other?.Report && !(node.ID in (other.Report.Heard ?? {})));
        return lost.map((other) => `Packets from ${node.Hostname} do not reach ${other.Hostname}.`);
      });
      say(lines.length ? lines : [`All ${nodes.length} nodes reach each other.`]);
    } catch (error) {
      say([error.message]);
    }
  }

  update(found) {
    this.nodes.show(found.Nodes);
  }
}

export class Node {
  constructor(id) {
    this.id = id;
    this.title = make("h1");
    this.facts = make("p");
    this.graphs = new Graphs({ node: id });
    this.tasks = new Table([{ name: "Task", value: (row) => row.name }, { name: "State", value: (row) => row.state }, { name: "Image", value: (row) => row.image }]);
    this.button = make("button", { type: "button", onclick: () => setAvailability(this.row, this.row.Availability === "active" ? "drain" : "active") });
    this.element = make("div", {}, this.title, this.facts, make("div", { class: "actions" }, this.button), this.graphs.element, make("h2", {}, "Tasks"), this.tasks.element);
  }

  async update(found) {
    this.row = found.Nodes.find((row) => row.ID === this.id);
    if (!this.row) {
      this.facts.textContent = "This node is not in the cluster any more.";
      return;
    }
    const { Hostname, State, Message, Role, Availability, Memory, MemoryTotal, Disk, DiskTotal } = this.row;
    this.graphs.update();
    this.title.textContent = Hostname;
    this.button.textContent = Availability === "active" ? "Drain" : "Activate";
    const used = MemoryTotal && Memory ? `; memory ${size(Memory)} of ${size(MemoryTotal)}, disk ${size(Disk)} of ${size(DiskTotal)}` : "";
    this.facts.textContent = `${Role}, ${State}${Message ? ` (${Message})` : ""}, ${Availability}${used}`;
    const names = new Map(found.Services.map((row) => [row.ID, row.Name]));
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
  constructor(id) {
    this.id = id;
    this.query = `?service=${encodeURIComponent(id)}`;
    this.title = make("h1");
    this.why = make("ul", { class: "problems", "aria-label": "Why", hidden: true });
    this.tasks = new Table(TASKS);
    this.graphs = new Graphs({ service: id });
    this.replicas = make("input", { type: "number", min: 0, max: 10000, "aria-label": "Replicas", size: 5 });
    const act = (action) => () => action().catch((error) => alert(error.message));
    const button = (text, action) => make("button", { type: "button", onclick: act(action) }, text);
    this.scaling = make("span", {}, this.replicas, " ", button("Scale", () => scale(this.row, Number(this.replicas.value))));
    const actions = [this.scaling, button("Restart", () => restart(this.row)), button("Roll back", () => rollBack(this.row))];
    this.load = make("p", { "aria-label": "Load" });
    this.hosts = make("p", { "aria-label": "Host names" });
    this.paths = make("p");
    this.log = make("pre", { tabindex: 0, "aria-label": "Log" });
    this.element = make("div", {}, this.title, this.why, make("div", { class: "actions" }, actions), this.load, this.hosts, this.paths, this.graphs.element, make("h2", {}, "Tasks"), this.tasks.element, make("h2", {}, "Log"), this.log);
    this.ending = new AbortController();
    follow(this.log, () => serviceLog(id, this.ending.signal));
  }

  update(found) {
    const row = found.Services.find((each) => each.ID === this.id);
    if (!row) {
      this.title.textContent = "This service was removed.";
      return;
    }
    if (!this.row) {
      this.replicas.value = row.Desired;
      const name = encodeURIComponent(row.Name);
      this.paths.append("Trace a packet ", make("a", { href: `#/paths/${name}` }, "from here"), " or ", make("a", { href: `#/paths//${name}` }, "to here"), ". ");
      this.paths.append(historyOf("service", row.Name, "History"), " ", make("a", { href: `#/terminal/${name}` }, "Terminal"));
    }
    this.row = row;
    this.graphs.update();
    this.hosts.textContent = row.Hosts?.length ? `It gets the HTTP requests for ${row.Hosts.join(", ")}` : "";
    this.scaling.hidden = row.Mode !== "replicated" || Boolean(row.Load);
    this.load.textContent = row.Load ?? "";
    this.title.textContent = `${row.Name}: ${row.Running} of ${row.Desired} run`;
    const words = [...row.Why, ...row.Advice];
    this.why.hidden = !words.length;
    patch(this.why, words.map((text) => make("li", {}, text)));
    this.tasks.show(found.Tasks);
  }

  close() {
    this.ending.abort();
  }
}

export class Stacks {
  constructor() {
    this.element = make("div");
    this.drawn = "";
  }

  update(found) {
    const stacks = new Map();
    for (const row of found.Services) stacks.set(row.Stack, [...(stacks.get(row.Stack) ?? []), row]);
    const now = JSON.stringify(found.Services.map((row) => [row.ID, row.Running, row.Desired, row.Networks, row.Ports]));
    if (now === this.drawn) return;
    this.drawn = now;
    const heading = (name) => (name ? [make("h2", {}, name), historyOf("stack", name, `History of ${name}`)] : [make("h2", {}, "In no stack")]);
    const parts = [...stacks].sort().flatMap(([name, services]) => [...heading(name), picture(services)]);
    this.element.replaceChildren(make("h1", {}, "Network map"), ...parts);
  }
}

export class Events {
  constructor() {
    this.log = make("pre", { tabindex: 0, "aria-label": "Events" });
    this.element = make("div", {}, make("h1", {}, "Events"), this.log);
    this.ending = new AbortController();
    const since = Math.floor(Date.now() / 1000) - 600;
    const { signal } = this.ending;
    follow(this.log, async function* () {
      for await (const event of jsonLines(`/events?since=${since}`, signal)) {
        const { name = event.Actor.ID, exitCode } = event.Actor.Attributes;
        yield `${new Date(event.time * 1000).toLocaleTimeString()}  ${event.Type} ${name}: ${event.Action}${exitCode ? ` (exit code ${exitCode})` : ""}\n`;
      }
    });
  }

  update() {}

  close() {
    this.ending.abort();
  }
}

export class Changes {
  constructor() {
    this.table = new Table(
      [
        { name: "When", value: (row) => row.Time, text: (row) => new Date(row.Time).toLocaleString() },
        { name: "Who", value: (row) => row.User },
        { name: "From", wide: true, value: (row) => row.Address },
        { name: "What", value: (row) => `${row.Action} ${row.Kind} ${row.Name}` },
        { name: "Difference", why: true, value: (row) => row.Differences.join("; ") },
      ],
      { filter: true },
    );
    this.element = make("div", {}, make("h1", {}, "Audit log"), this.table.element);
    this.index = null;
  }

  async update(found) {
    if (found.Index === this.index) return;
    this.index = found.Index;
    this.table.show((await get("/shoal/audit?limit=500")).reverse());
  }
}

const MAX_TEXT = 200000;

// Add lines to a log as they come; the view stays at its end unless the user has scrolled up.
async function follow(log, lines) {
  try {
    for await (const line of lines()) {
      const atEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 30;
      log.append(line);
      if (log.textContent.length > MAX_TEXT) log.textContent = log.textContent.slice(-MAX_TEXT / 2);
      if (atEnd) log.scrollTop = log.scrollHeight;
    }
  } catch (error) {
    if (error.name !== "AbortError") log.append(`${error.message}\n`);
  }
}
