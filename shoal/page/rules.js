// What the page decides without a document: who may do what, and what an address names.

const ROLES = ["viewer", "deployer", "operator", "admin"];

// What the caller of GET /shoal/whoami may do. style.css hides the elements whose `data-needs` is not among these.
export function abilities({ Role, Stacks, Rights }) {
  const atLeast = (role) => ROLES.indexOf(Role) >= ROLES.indexOf(role);
  const everywhere = !Stacks.length;
  const may = { deploy: atLeast("deployer"), operate: atLeast("operator") && everywhere, diagnose: atLeast("viewer") && everywhere, exec: Rights.includes("exec") };
  return Object.keys(may).filter((each) => may[each]);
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
