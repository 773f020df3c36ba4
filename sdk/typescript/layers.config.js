// The layers of src/, from the top down, for dependency-cruiser. README.md describes them.
const layers = {
  integrations: "ai|ai-[a-z]+",
  application:
    "index|listing|repair|limits|schedules|registry|record|testing|skipping|replay-test|kills|killinjector|killpoints|otel|app|client|outbox|worker|hooks|hung|suspension|shutdown|chaos",
  calls: "run|definition|step|sqlstep|admission|future|group|map|prompt|calls|defaults|usage|total-timeout",
  attempt: "attempt",
  parts:
    "replay|restarts|stay|delivery|lost-races|cancellation|continuation|stream|transfers|warnings|listeners|yielding",
  state: "state",
  blocks:
    "context|undelivered|exchange|permits|output|kind|linger|unwinding|rejections|observation|timer-watch|patience|race|slots|quiet|log",
  records: "order|map-slots|trace|journal|reactions|rivals|timers|delays|path",
  thread: "thread/[a-z]+|thread-source\\.d|channel",
  requests:
    "options|validation|database|values|roundtrip|renames|conversions|transport|pool|connection|certificates|positions|proxies",
  values:
    "failure|traceback|details|errors|amounts|job|question|wire|transcript|schema|difference|losses|leaves|places|json|time|realm|runtime",
};

const files = (patterns) => `^src/(${patterns.join("|")})\\.ts$`;
const patterns = Object.values(layers);
const layerRules = Object.keys(layers).map((name, i) => ({
  name: `${name}-imports-from-a-higher-layer`,
  from: { path: files([layers[name]]) },
  to: { path: "^src/", pathNot: files(patterns.slice(i)) },
}));

export default {
  forbidden: [
    { name: "cycle", from: {}, to: { circular: true } },
    { name: "module-has-no-layer", from: { path: "^src/", pathNot: files(patterns) }, to: {} },
    { name: "unresolved", from: {}, to: { couldNotResolve: true } },
    // The SDK has to load without this optional package, which needs Node 22.
    { name: "loads-ai", from: { pathNot: files([layers.integrations]) }, to: { path: "node_modules/ai/" } },
    ...layerRules,
  ].map((rule) => ({ ...rule, severity: "error" })),
  options: { doNotFollow: "node_modules", tsPreCompilationDeps: true }, // type-only imports count
};
