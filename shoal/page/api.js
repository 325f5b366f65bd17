// The engine's API, as this page uses it. All tabs share a session's token. It is no cookie: a browser sends those by
// itself, also to the host's other ports, where services answer.

const KEY = "shoal-token";

export class Refused extends Error {
  constructor(status, message, bearer = null) {
    super(message);
    this.status = status;
    this.bearer = bearer;
  }
}

export const token = () => localStorage.getItem(KEY);
export const hasToken = () => token() !== null;

export function forgetToken() {
  localStorage.removeItem(KEY);
}

// The session takes the place of the one before, which ends.
export async function openSession(secret) {
  const session = await (await send("/shoal/web/session", { method: "POST" }, secret)).json();
  const before = localStorage.getItem(KEY);
  localStorage.setItem(KEY, session.Token);
  if (before) await send("/shoal/web/session", { method: "DELETE" }, before).catch(() => {}); // it may have ended
}

// Another tab has logged in or out.
addEventListener("storage", (event) => {
  if (event.key === KEY || event.key === null) location.reload();
});

export async function send(path, options = {}, bearer = token()) {
  const headers = { ...(options.headers ?? {}), ...(bearer ? { Authorization: `Bearer ${bearer}` } : {}) };
  let answer;
  try {
    answer = await fetch(path, { ...options, headers });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new Refused(0, "This engine does not answer. The page goes on when it does.");
  }
  if (answer.ok) return answer;
  const text = await answer.text();
  let message = text;
  try {
    message = JSON.parse(text).message;
  } catch {
    // the text itself says it
  }
  throw new Refused(answer.status, message || `${answer.status} ${answer.statusText}`, bearer);
}

export async function get(path) {
  return (await send(path)).json();
}

export async function post(path, body) {
  const answer = await send(path, {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(body),
  });
  const text = await answer.text();
  return text ? JSON.parse(text) : null;
}

// What an endless answer brings, piece by piece, until `signal` ends it.
export async function* stream(path, signal) {
  const reader = (await send(path, { signal })).body.getReader();
  while (true) {
    const { done, value } = await reader.read();
    if (done) return;
    yield value;
  }
}

export async function* jsonLines(path, signal) {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const piece of stream(path, signal)) {
    const lines = (rest + decoder.decode(piece, { stream: true })).split("\n");
    rest = lines.pop();
    for (const line of lines) if (line.trim()) yield JSON.parse(line);
  }
}

// What is missing (404), or unknown to a worker (503), counts as `nothing`.
export const getOr = (path, nothing) => get(path).catch((error) => ([404, 503].includes(error.status) ? nothing : Promise.reject(error)));

export const filtered = (path, filters) => `${path}?${new URLSearchParams({ filters: JSON.stringify(filters) })}`;

export const stackPath = (name) => `/shoal/stacks/${encodeURIComponent(name)}`;
