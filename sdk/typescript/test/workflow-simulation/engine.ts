// The parts of the built package that the simulation drives or mutates. The package does not export them.

function load<Module>(path: string): Promise<Module> {
  return import(new URL(`../../../dist/${path}.js`, import.meta.url).href) as Promise<Module>;
}

export const { Observation } = await load<typeof import("../../src/jobs/observation.js")>("jobs/observation");
export const { Meter } = await load<typeof import("../../src/jobs/permits.js")>("jobs/permits");
export const { Trust } = await load<typeof import("../../src/runtime/time.js")>("runtime/time");
export const { lost } = await load<typeof import("../../src/transport/channel.js")>("transport/channel");
export const { Encoded, stringify } = await load<typeof import("../../src/values/json.js")>("values/json");
export const { Attempt } = await load<typeof import("../../src/workflow/attempt.js")>("workflow/attempt");
export const { Execution } = await load<typeof import("../../src/workflow/execution.js")>("workflow/execution");
export const { WorkflowFuture } = await load<typeof import("../../src/workflow/groups.js")>("workflow/groups");
export const { installGuards } = await load<typeof import("../../src/workflow/guards.js")>("workflow/guards");
export const { Heap } = await load<typeof import("../../src/runtime/heap.js")>("runtime/heap");
export const { Host } = await load<typeof import("../../src/workflow/host.js")>("workflow/host");
export const { Runner } = await load<typeof import("../../src/workflow/run.js")>("workflow/run");
export const { Steps } = await load<typeof import("../../src/workflow/steps.js")>("workflow/steps");
export const { runAttempt } = await load<typeof import("../../src/workflow/worker-host.js")>("workflow/worker-host");
export const { Workflow } = await load<typeof import("../../src/workflow/workflow.js")>("workflow/workflow");
