// The banner of problems. That of a failed release or task has the cause below it.

import { ago, badge, make, patch, prose } from "./elements.js";
import { Failures } from "./failures.js";
import { bySeverity, hasGoneWrong } from "./rules.js";

const MAX_EXPLAINED = 5;
const COLOURS = { critical: "bad", warning: "warn", info: "faint" };
const OF_RELEASES = ["release-crashes", "release-failed", "deployment-failed"];
const OF_TASKS = ["service-crashes", "service-out-of-memory", "service-unhealthy", "service-stopped", "job-failed", "update-paused", "update-rolled-back"];

export const alarms = (problem) => problem.Severity !== "info";

export class Problems {
  constructor() {
    this.element = make("ul", { class: "problems", "aria-label": "Problems", hidden: true });
    this.failures = new Failures(() => this.draw());
  }

  show(problems, overview) {
    Object.assign(this, { problems: bySeverity(problems), overview });
    this.element.hidden = !problems.length;
    this.element.className = problems.some(alarms) ? "problems" : "problems planned";
    this.draw();
  }

  draw() {
    this.failures.begin();
    const explained = this.problems.filter((each) => alarms(each) && [...OF_RELEASES, ...OF_TASKS].includes(each.Kind)).slice(0, MAX_EXPLAINED);
    patch(this.element, this.problems.map((each) => this.item(each, explained.includes(each) ? this.cause(each) : [])));
  }

  cause(problem) {
    const { Stacks, Services, Nodes } = this.overview;
    const incident = problem.PartOf || problem.Key;
    if (OF_RELEASES.includes(problem.Kind)) {
      const last = Stacks?.find((each) => each.Name === problem.Stack)?.Releases[0];
      return last && hasGoneWrong(last) ? this.failures.ofRelease(last, incident) : [];
    }
    const service = Services.find((each) => each.Name === problem.Subject);
    return service ? this.failures.ofService(service, problem, Nodes, incident) : [];
  }

  item({ Text, Advice, Severity, Since, PartOf }, cause) {
    if (!Severity) return make("li", {}, prose(Text));
    const isEffect = this.problems.some((each) => each.Key === PartOf);
    const words = [badge(Severity, COLOURS[Severity]), " ", prose(Text), " ", prose(Advice), " ", make("span", { class: "faint" }, `for ${ago(Since)}`)];
    return make("li", { class: isEffect ? "effect" : null }, words, cause.length ? make("div", { class: "cause" }, cause) : null);
  }
}
