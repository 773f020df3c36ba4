// Resolves each name under .test from the file of that name in SCENARIO_HOSTS. Load it with --require in
// NODE_OPTIONS, so that it also reaches the thread in which a worker renews its leases.
const dns = require("node:dns");
const { readFileSync } = require("node:fs");
const { syncBuiltinESMExports } = require("node:module");
const { join } = require("node:path");

function address(name) {
  return name.endsWith(".test") ? readFileSync(join(process.env.SCENARIO_HOSTS, name), "utf8") : name;
}

for (const resolver of [dns, dns.promises]) {
  const { lookup } = resolver;
  resolver.lookup = (name, ...rest) => lookup(address(name), ...rest);
}
syncBuiltinESMExports();
