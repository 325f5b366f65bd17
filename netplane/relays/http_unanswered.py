"""Generates HAProxy's lines that answer 502 when a task took a request and gave no answer. It does no I/O.

By itself HAProxy then often hangs up, or sends HTTP/2's REFUSED_STREAM, so that the client repeats the
request (`abort_keep_alive` in its http_ana.c). Version 2.6 does so unless the request is the first of an
HTTP/1 connection, and 3.0 if the connection to the task was reused. No setting changes that, so Lua answers.

An action runs when a task's connection ends before an answer's head. It costs other requests next to nothing,
but misses an end that comes during an upload, or after an interim answer such as 100 Continue. A filter sees
those too, but doubles HAProxy's work for every request. So only the sections `NAME.once` have it.

A server's statistics have the statuses that its task sent, but not the 502 and 504 that HAProxy sends in its
place. Their error counts rise by 0, 1 or 2 for such a request, depending on the failure and on HAProxy's
version. So Lua counts these requests for the servers on trial.
"""

from collections.abc import Iterable

BROKEN_OFF = "The service broke off its answer, or its headers are malformed or above 32 KiB.\\n"
ANSWER_SECONDS = 600
"""A task may be silent for so long."""

TRIAL_SERVER = "trial"
"""The names of the servers whose requests count for the version on trial begin with this."""
COUNT_COMMAND = "show unanswered"
"""With a backend's name, this command of the runtime API answers `unanswered: NUMBER`."""

# These are the frontend's last rules for answers. `txn.cause` has the termination state and the task's
# response time (configuration manual, 8.5 and 8.4), which no fetch has in 2.x; 2.4 formats only headers. The
# state begins with C or c if the client has ended the request, and ends with C if no task took the
# connection. The time is -1 without an answer. A fetch can't run inside an action, which counts by itself.
COUNTING = """\
.if feature(LUA)
  http-after-response allow unless { status 502 504 }
  http-after-response set-header Shoal-Cause %ts%Tr
  http-after-response set-var(txn.cause) res.hdr(shoal-cause)
  http-after-response del-header Shoal-Cause
  http-after-response set-var(txn.counted) lua.count_unanswered unless { var(txn.counted) -m found }
.endif
"""
# Once HAProxy's own timeout has struck, a slow task looks like one that hung up. So the action comes earlier,
# finds the connection open, and leaves the 504 to HAProxy.
ACTION = f"""\
.if feature(LUA)
  tcp-response inspect-delay {ANSWER_SECONDS - 1}s
  tcp-response content lua.unanswered unless {{ status ge 200 }}
.endif
"""
# FILTER stands before ACTION. While ACTION's condition waits, HAProxy 2.6 passes a task's close on by itself,
# once more of an upload arrives (`missing_data` in its tcp_rules.c). It does not while an action yields.
FILTER = """\
.if feature(LUA)
.if version_atleast(2.5)
  filter lua.unanswered
  http-after-response set-var(txn.answered) bool(true)
.if version_before(3.0.11)
  tcp-response content lua.await_task
.endif
.endif
.endif
"""

# With a reply, `txn:done` leaves HAProxy waiting to forward the request. Beside a filter that wait never
# ends, so the request is neither counted, logged nor freed. A call without a reply ends the wait, and clears
# the status. Each call leaves by an error. 2.4 has neither `may_recv` nor filters.
# When Lua runs, HAProxy may have closed both sides, whichever of them ended the request. Only a rule can read
# the cause, and rules run only for an answer. So `answer` takes the status back if the client has left.
# Each thread has counters of its own, as a variable can't be raised atomically.
# `await_task` first runs before HAProxy reads from the task, and again at the response's next event. It
# yields only once: to Lua, a malformed head looks like none. Returning nothing would repeat its last result.
# If a task refuses an upload and closes, 2.6 may fail to write before it looks at an answer that it has read.
# The filter then sends a copy, which only the call for the response's channel can make. A copy has no
# trailers, which a success may need, and misses the rule that puts a route's page in place of a 502 or 504.
_SCRIPT = f"""
local pages = {{}}
for _, name in ipairs(names) do
  local file = assert(io.open(os.getenv(name), "rb"))
  pages[name] = file:read("a")
  file:close()
end

local function bad_gateway(txn)
  local page = pages[txn:get_var("txn.page_502")]
  local reply = txn:reply{{status = 502, body = page or "{BROKEN_OFF}"}}
  reply:add_header("content-type", page and "text/html; charset=utf-8" or "text/plain")
  if page then reply:add_header("cache-control", "no-store") end
  if txn:get_var("txn.framed_502") then reply:add_header("shoal-frame", "1") end
  return reply
end

local function task_is_closed(txn)
  return not (txn.res.may_recv and txn.res:may_recv())
end

local function counter(backend, thread)
  return "proc.unanswered." .. backend:match("^%w+") .. "." .. thread
end

local function count(txn)
  local is_unanswered = (txn:get_var("txn.cause") or ""):find("^[^Cc][^C]%-1$")
  if is_unanswered and (txn.f:srv_name() or ""):find("^{TRIAL_SERVER}") then
    local own = counter(txn.f:be_name(), core.thread)
    txn:set_var(own, (txn:get_var(own) or 0) + 1)
  end
  return true
end

core.register_fetches("count_unanswered", count)

core.register_cli({{"show", "unanswered"}}, "{COUNT_COMMAND} BACKEND", function(applet, _, _, backend)
  local total = 0
  for thread = 1, core.get_info().Nbthread do
    total = total + (applet:get_var(counter(backend, thread)) or 0)
  end
  applet:send("unanswered: " .. total .. "\\n")
end)

local function answer(txn, reply)
  txn:set_var("txn.counted", true)
  pcall(txn.done, txn)
  pcall(txn.done, txn, reply)
  count(txn)
  local client_has_left = (txn:get_var("txn.cause") or ""):find("^[Cc]")
  if client_has_left then pcall(txn.done, txn) end
  return not client_has_left
end

local function refusal(txn)
  local status = txn.f:status()
  if not status or status < 200 or status == 502 or status == 504 or not txn.http_res:eom() then return end
  local headers = txn.http_res:get_headers()
  if status < 300 and not headers["grpc-status"] then return end
  local reply = txn:reply{{status = status, body = txn.f:res_body()}}
  for name, values in pairs(headers) do
    if name ~= "transfer-encoding" then
      for at = 0, #values do reply:add_header(name, values[at]) end
    end
  end
  return reply
end

core.register_action("await_task", {{"tcp-res"}}, function(txn)
  if txn:get_var("txn.awaited") or not txn.res:may_recv() then return act.CONTINUE end
  txn:set_var("txn.awaited", true)
  return act.YIELD
end)

core.register_action("unanswered", {{"tcp-res"}}, function(txn)
  local interim = txn.f:status()
  if interim then
    if interim > 101 then core.set_map(os.getenv("STATE"), txn.f:be_name():match("^[^.]*"), "1") end
  elseif task_is_closed(txn) then
    answer(txn, bad_gateway(txn))
    return act.ABORT
  end
end)

if core.register_filter then
  local Filter = {{id = "unanswered", flags = filter.FLT_CFG_FL_HTX}}
  function Filter:new() return self end
  function Filter:end_analyze(txn, channel)
    if txn:get_var("txn.answered") or not task_is_closed(txn) then return end
    if not channel:is_resp() and txn.res:input() > 0 then return end
    if answer(txn, channel:is_resp() and refusal(txn) or bad_gateway(txn)) then return filter.ERROR end
  end
  core.register_filter("unanswered", Filter, function(itself) return itself end)
end
"""


def script(files: Iterable[str]) -> str:
    """Return the Lua program of ACTION and FILTER.

    Args: files: the environment variables that have the paths of the pages which `page_lines` may name.
    """
    names = ", ".join(f'"{each}"' for each in files)
    return f"local names = {{{names}}}{_SCRIPT}"


def page_lines(file: str, *, frame: bool) -> str:
    """Return the lines of a route that has a page of its own for 502. `frame`: it shows a larger page."""
    framed = "  http-request set-var(txn.framed_502) int(1)\n"
    return f"  http-request set-var(txn.page_502) str({file})\n{framed * frame}"
