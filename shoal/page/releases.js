// A stack's releases, as `shoal releases` lists them.

import { rollBackStack } from "./actions.js";
import { get } from "./api.js";
import { badge, link, make, patch, Table } from "./elements.js";
import { rollbackTargets } from "./rules.js";

const KINDS = { deployed: "good", crashing: "bad", failed: "bad", "rolled-back": "bad" };
const result = (row) =>
  row.Status +
  (row.Restores ? `, rollback to ${row.Restores}` : "") +
  (row.Kept?.length ? `, kept ${row.Kept.join(" ")}` : "");
const to = (text, ...which) => make("a", { href: `#/release/${which.map(encodeURIComponent).join("/")}` }, text);
export const releasesOf = (stack, text) => to(text, stack);
export const releaseBadge = (row) => badge(result(row), KINDS[row.Status] ?? "warn");

const commit = (row) => make("span", { class: "commit" }, make("code", {}, row.Commit.replace(/^([^-]{7})[^-]+/, "$1")), ` ${row.Subject}`);

const RELEASES = [
  { name: "Release", value: (row) => row.Number, text: (row) => to(String(row.Number), row.Stack, row.Number) },
  { name: "When", wide: true, value: (row) => row.CreatedAt, text: (row) => new Date(row.CreatedAt).toLocaleString() },
  { name: "Who", wide: true, value: (row) => row.User },
  { name: "Commit", text: commit, value: (row) => `${row.Commit} ${row.Subject}` },
  { name: "Result", value: result, text: releaseBadge },
];

const STEPS = [
  { name: "Step", value: (row) => `${row.Kind} ${row.Name}` },
  { name: "Action", wide: true, value: (row) => row.Action },
  { name: "Progress", value: (row) => row.Progress },
  { name: "Message", why: true, value: (row) => row.Error || row.Message },
];

// One stack's releases, with a button for each that it can return to.
export class ReleaseTable {
  constructor() {
    const button = (row) => make("button", { type: "button", "data-needs": "deploy", value: row.Number }, "Roll back");
    const back = { name: "", value: () => "", text: (row) => (this.targets.includes(row.Number) ? button(row) : "") };
    this.table = new Table([...RELEASES, back], { empty: "This stack has no releases." });
    const clicked = ({ target }) => target.matches("td button") && rollBackStack(this.last, Number(target.value));
    this.element = make("div", { class: "releases", onclick: clicked }, this.table.element);
  }

  // `releases` has the newest first.
  show(releases) {
    [this.last] = releases;
    this.targets = rollbackTargets(releases);
    this.table.show(releases);
  }
}

export class AllReleases {
  constructor() {
    const stack = { name: "Stack", value: (row) => row.Stack, text: (row) => to(row.Stack, row.Stack) };
    this.table = new Table([stack, ...RELEASES], { filter: true, empty: "No stack has a release yet." });
    const help = make("p", { class: "faint" }, "The last releases of each stack. Choose a stack to see all, and the way back.");
    this.element = make("div", {}, make("h1", {}, "Releases"), help, this.table.element);
  }

  update(overview) {
    this.table.show((overview.Stacks ?? []).flatMap((stack) => stack.Releases));
  }
}

export class Releases {
  // The steps are those of release `number`, or else of the newest, which may be running.
  constructor(stack, number) {
    this.stack = stack;
    this.number = number;
    this.table = new ReleaseTable();
    this.wayBack = make("p", { "aria-label": "The way back" });
    this.about = make("div");
    this.steps = new Table(STEPS);
    this.details = make("div", { hidden: true }, this.about, this.steps.element);
    this.element = make("div", {}, make("h1", {}, "Releases of ", link("stack", stack, stack)), this.wayBack, this.details, make("h2", {}, "All releases"), this.table.element);
  }

  async update() {
    const path = `/shoal/stacks/${encodeURIComponent(this.stack)}/deployments`;
    const { Releases: releases, RollbackTo: good } = await get(path);
    this.table.show(releases);
    const command = (verb, effect) => [make("code", {}, `shoal ${verb} --stack ${this.stack}`), ` ${effect}.`];
    const wayBack = releases[0]?.Active ? command("cancel", "ends this deployment") : good ? command("rollback", `returns to release ${good}`) : [];
    patch(this.wayBack, wayBack.map((part) => make("span", {}, part)));
    this.details.hidden = !releases.length;
    if (!releases.length) return;
    const release = await get(`${path}/${encodeURIComponent(this.number ?? releases[0].Number)}`);
    const done = release.Steps.filter((step) => ["done", "skipped"].includes(step.Progress)).length;
    const progress = release.Status === "running" ? `, ${done} of ${release.Steps.length} steps done` : "";
    const lines = [...release.Message.split("\n"), ...(release.WayOut ?? [])].filter(Boolean).map((line) => make("p", {}, line));
    patch(this.about, [make("h2", {}, `Release ${release.Number}: ${result(release)}${progress}`), ...lines]);
    this.steps.show(release.Steps.filter((step) => step.Action !== "keep" || step.Progress !== "done"));
  }
}
