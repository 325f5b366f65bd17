// The managers name a spec's fields as the API does. This rewords them for display; nothing is decided by it.

const NAMES = { Env: "variables", Args: "arguments", NanoCPUs: "CPUs (billionths)", UpdateConfig: "update", RollbackConfig: "rollback", Resources: "resource" };
const WRAPPERS = ["TaskTemplate", "ContainerSpec", "EndpointSpec", "Mode", "Replicated"];
// A label's key is the user's own, so a path ends before it.
const PATH = /(?<=^|[:,] )(?:TaskTemplate|Mode|EndpointSpec|UpdateConfig|RollbackConfig)(?:(?<!Labels)\.[A-Z]\w*)+/g;

function fieldName(path) {
  const parts = path.split(".").filter((part, index, all) => index === all.length - 1 || !WRAPPERS.includes(part));
  return parts.map((part) => NAMES[part] ?? part.replace(/(?<=.)(?=[A-Z][a-z]{2})/g, " ").toLowerCase()).join(" ");
}

// A difference of the history, or a sentence of a plan, with ordinary names and short digests.
export const plainWords = (text) =>
  text
    .replace(/^TaskTemplate\.ForceUpdate: .*/, "restarted")
    .replace("updated: TaskTemplate.ForceUpdate would change", "restarted")
    .replace(PATH, fieldName)
    .replace(/@sha256:([0-9a-f]{12})[0-9a-f]*…?/g, "@$1");
