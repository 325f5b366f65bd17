// What the page decides without a document: who may do what, and what an address names.

const ROLES = ["viewer", "deployer", "operator", "admin"];

// What the caller of GET /shoal/whoami may do. style.css hides the elements whose `data-needs` is not among these.
export function abilities({ Role, Stacks, Rights }) {
  const atLeast = (role) => ROLES.indexOf(Role) >= ROLES.indexOf(role);
  const everywhere = !Stacks.length;
  const may = { deploy: atLeast("deployer"), operate: atLeast("operator") && everywhere, administer: atLeast("admin") && everywhere, diagnose: atLeast("viewer") && everywhere, exec: Rights.includes("exec") };
  return Object.keys(may).filter((each) => may[each]);
}

// Where a short address leads.
export const currentAddress = (hash) =>
  hash
    .replace(/^(#\/stacks\/?)?$/, "#/")
    .replace(/^#\/(releases|rollouts|events|changes)\/?$/, "#/timeline/$1")
    .replace(/^#\/history\//, "#/timeline/changes/");

// Whether a change was a step of one of these releases: in its stack, by its user or the managers, while it ran.
export function isPartOfRelease({ Name, User, Time }, releases) {
  const during = ({ CreatedAt, EndedAt, Active }) => Date.parse(CreatedAt) <= Date.parse(Time) && (Active || Date.parse(Time) <= Date.parse(EndedAt));
  return releases.some((each) => [each.User, "shoal"].includes(User) && `${Name}_`.startsWith(`${each.Stack}_`) && during(each));
}

// How a task has ended, in a word; none while it runs. `task` is missing once the managers have removed it.
export function taskEnd(task) {
  const words = { complete: "done", failed: "failed", rejected: "failed", shutdown: "stopped", orphaned: "lost" };
  if (!task) return "ended";
  return words[task.Status.State] ?? (["shutdown", "remove"].includes(task.DesiredState) ? "stopping" : "");
}

// A log's line with Docker's details before it, as [the task's id, the text].
export function splitDetails(line) {
  const [, task = "", text = line] = line.match(/^(?:\S*,)?com\.docker\.swarm\.task\.id=(\w+)\S* (.*)$/s) ?? [];
  return [task, text];
}

// The row with this id, name or short id. A shorter prefix names nothing, since it may be a removed service's name.
export const named = (rows, which) =>
  rows.find((row) => row.ID === which) ??
  rows.find((row) => (row.Name ?? row.Hostname) === which) ??
  rows.find((row) => which.length >= 12 && row.ID.startsWith(which));

// Volumes that lack a backup come first, then those that backups leave out, then the oldest backup.
export function byNeed(volumes) {
  const rank = (row) => (row.LastBackup ? Date.parse(row.LastBackup) : row.LeftOut ? 1 : 0);
  return [...volumes].sort((a, b) => rank(a) - rank(b));
}

export const shortName = (stack, name) => (stack && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name);

// The API says "running" of a task that works, and of a job, step or release that is not finished. The page says it only of tasks.
export const progressWord = (state) => (state === "running" ? "in progress" : state);
export const releaseWord = (status) => (["storing", "running"].includes(status) ? "deploying" : status.replace("-", " "));

const JOB_COLOURS = { done: "good", running: "warn", failed: "bad" };

// A service's state as [text, colour]. The managers decide that of a job.
export function serviceState({ Job, Stopped, Running, Desired }) {
  if (Stopped) return ["stopped", "faint"];
  if (Job) return [progressWord(Job), JOB_COLOURS[Job] ?? "faint"];
  return [`${Running}/${Desired}`, Running < Desired ? "bad" : Desired ? "good" : "faint"];
}

// Whether a service's routes lead to no task, and none is to come. The autoscaler starts one with a `Load` on request.
export const isSwitchedOff = ({ URLs, Job, Stopped, Desired, Load }) => Boolean(URLs?.length && !Job && (Stopped || !(Desired || Load)));

// The managers decide which other stacks a problem affects, as that of a node does.
export const concerns = (problem, stack) => problem.Stack === stack || Boolean(problem.Affects?.includes(stack));

export const hasGoneWrong = (release) => ["failed", "rolling-back", "rolled-back", "crashing"].includes(release.Status);

// The last failed task among those that a service's problem is about; an old failure would mislead. These are the tasks
// that have failed since the time `since` (ms), or whose slot has had no task at work since.
export function lastFailure(tasks, since) {
  const time = (task) => Date.parse(task.Status.Timestamp);
  const slot = (task) => task.Slot || task.NodeID;
  const isMended = (task) => tasks.some((each) => slot(each) === slot(task) && time(each) > time(task) && ["running", "complete", "shutdown"].includes(each.Status.State));
  return tasks.filter((task) => taskEnd(task) === "failed" && (time(task) >= since || !isMended(task))).sort((a, b) => time(b) - time(a))[0];
}

// A message in pieces, of which every second is code: messages put commands in backticks. What a task wrote keeps its own.
export function codePieces(message) {
  const pieces = [];
  let at = 0;
  for (const match of message.matchAll(/ wrote ".*"|(?<![\w`])`([^`\n]+)`(?![\w`])/g)) {
    if (!match[1]) continue;
    pieces.push(message.slice(at, match.index), match[1]);
    at = match.index + match[0].length;
  }
  return [...pieces, message.slice(at)];
}

// The gravest problems come first. Effects stay behind their cause, and count for it.
export function bySeverity(problems) {
  const rank = (group) => Math.min(...group.map((each) => ["critical", "warning", "info"].indexOf(each.Severity)));
  const groups = new Map(problems.map((each) => [each.PartOf || each.Key, []]));
  for (const each of problems) groups.get(each.PartOf || each.Key).push(each);
  return [...groups.values()].sort((a, b) => rank(a) - rank(b)).flat();
}

// Only an http(s) address of one host becomes a link: no other scheme, no wildcard, no user name.
export const isWebAddress = (url) => /^https?:\/\/[a-z0-9_.-]+(:\d+)?\//i.test(url);

// Why the managers would refuse a rollback to a release; "" if nothing is known against it.
export function rollbackObstacle({ BeforeUpgrade, WithoutImage }) {
  if (BeforeUpgrade) return "a database has been upgraded since";
  return WithoutImage?.length ? `no node that is up has the image of ${WithoutImage.join(", ")}` : "";
}

// The numbers of the releases that a stack can return to. `releases` has the newest first.
export function rollbackTargets(releases) {
  const [last] = releases;
  if (last?.Active && (last.RollsBack || last.Restores || last.Status !== "running")) return [];
  return releases.slice(1).filter((each) => ["deployed", "crashing", "canary"].includes(each.Status) && !rollbackObstacle(each)).map((each) => each.Number);
}

// The names of a stack's variables, each with the services that have it and whether the cluster keeps a value.
export function variableNames(specs, kept) {
  const users = new Map(kept.map((name) => [name, new Set()]));
  for (const spec of specs) {
    for (const entry of spec.TaskTemplate.ContainerSpec?.Env ?? []) {
      const [name] = entry.split("=", 1);
      users.set(name, (users.get(name) ?? new Set()).add(spec.Name));
    }
  }
  return [...users.keys()].sort().map((name) => ({ name, services: [...users.get(name)].sort(), kept: kept.includes(name) }));
}

// An image's own health check is not in the spec, so these paths count for every service.
const USUAL_PROBES = ["/health", "/healthz", "/healthcheck", "/livez", "/ready", "/readyz", "/ping", "/up"];

// The paths that a service's readiness and health checks request.
export function probePaths({ Labels: labels, TaskTemplate: task }) {
  const commands = [labels?.["shoal.ready.cmd"] ?? "", ...(task.ContainerSpec?.Healthcheck?.Test ?? [])].join(" ");
  const paths = [...commands.matchAll(/(?:localhost|127\.0\.0\.1|0\.0\.0\.0|\[::1\])(?::[^\s/'"]+)?(\/[^\s'"?;|&)]*)?/g)].map((match) => match[1] ?? "/");
  const page = labels?.["shoal.ready.http"];
  return [...paths, ...(page ? [page.match(/\/[^?]*/)?.[0] ?? "/"] : []), ...USUAL_PROBES];
}

// Whether a log's line tells of a probe that went well. Shoal also probes the routes, which have these `urls`.
// Visitors ask for those and for / too, so they count only from loopback.
export function isProbe(line, paths, urls = []) {
  const words = line.split(/[\s"'=,?]+/);
  if (!words.includes("GET") && !words.includes("HEAD")) return false;
  if (/(HTTP\/[\d.]+"?|status(_code)?"?[:=])\s*"?[45]\d\d\b/i.test(line)) return false;
  const isLocal = /(?<![\w/.])127\.0\.0\.1(?!\.?\d)|(?<![\w:])::1\b/.test(line);
  const probed = isLocal ? [...paths, "/", ...urls.map((url) => url.replace(/^\w+:\/\/[^/]*/, ""))] : paths.filter((path) => path !== "/");
  return probed.some((path) => words.includes(path));
}

// The lines of a service's log with timestamps, as { time (ms), text }; an error of the engine has no time.
// Docker's frames have a byte for the stream, three zeros and the length. A terminal's log has no frames.
export function logEntries(bytes) {
  const [decoder, entries] = [new TextDecoder(), []];
  for (let at = 0; at < bytes.length; ) {
    const framed = bytes[at] <= 3 && at + 8 <= bytes.length;
    const start = framed ? at + 8 : at;
    at = framed ? start + new DataView(bytes.buffer, bytes.byteOffset + at).getUint32(4) : bytes.indexOf(10, at) + 1 || bytes.length;
    const [, second, fraction, text] = decoder.decode(bytes.subarray(start, at)).match(/^(?:(\d{4}-[\d-]+T[\d:]+)(\.\d+)?Z )?(.*)$/s);
    entries.push({ time: second ? Date.parse(`${second}Z`) + 1000 * Number(fraction ?? 0) : null, text });
  }
  return entries;
}

export const decoded = (base64) => new TextDecoder().decode(Uint8Array.from(atob(base64), (each) => each.charCodeAt(0)));

// A log's line without its end and a terminal's colours.
export const plainLine = (text) => text.replace(/\x1b\[[\d;?]*[A-Za-z]|\r|\n$/g, "");

// Deployment marks in groups, one for each of `places` equal parts of the time from `start` that has any.
export function groupMarks(marks, start, span, places) {
  const groups = new Map();
  for (const mark of marks) {
    const place = Math.min(places - 1, Math.floor(((mark.Time - start) / span) * places));
    groups.set(place, [...(groups.get(place) ?? []), mark]);
  }
  return [...groups].map(([place, members]) => ({ at: (place + 0.5) / places, marks: members }));
}
