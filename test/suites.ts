/**
 * Assigns test files to Vitest projects. `npm test` runs the projects in `FAST_PROJECTS`, and `npm run test:all` runs all except `heavy`.
 *
 * A fast test takes seconds, needs nothing but Node, and does not sleep or measure time or memory (checked by
 * `test/architecture/repository.test.ts`).
 */
import { matchesGlob } from 'node:path'

export const FAST_PROJECTS = ['unit', 'smoke']

/** Tests of one component. Those in `SLOW_UNIT`, `SEARCHES` and `SIMULATED` run in those projects instead. */
export const UNIT = ['test/{architecture,broker,client,console,controller,log,protocol,runtime,schemas,sim,testing}/**/*.test.ts']

/** The integration tests that `npm test` runs: each feature on real sockets, including secured three-node clusters and failover. */
export const SMOKE = [
  'test/integration/{cluster/topologies,records/produce-fetch,storage/compaction,kafka/{clients,groups},queues/queue-dead-letters}.test.ts',
  'test/integration/auth/{cluster,relayed-identity}.test.ts',
  'test/integration/dead-letters/failover.test.ts',
  'test/integration/http/exact-json.test.ts',
  'test/integration/schedules/delayed-outages.test.ts',
  'test/integration/webhooks/message-identity.test.ts',
]

export const SLOW_UNIT = [
  // These start many processes or take tens of seconds.
  'test/{cli,crash,damage,docs,scripts}/**/*.test.ts',
  'test/broker/{groups/simulation,partitions/replication/compacted-replicas,queues/work,transport/kafka/schema}.test.ts',
  'test/client/group/{pausing,properties}.test.ts',
  'test/controller/{raft-stores,raft/kraft}.test.ts',
  'test/log/{compaction-crash,compaction-model,flipped-bits,time-lookup-race}.test.ts',
  'test/protocol/scatter-message.test.ts',
  // These use real delays or force a garbage collection.
  'test/broker/{partitions/waiting,transport/kafka/connection}.test.ts',
  'test/client/{batch-buffers,changed-topics,cluster,cluster-properties,consumer,names-and-proxies,producer-properties,producer-rules}.test.ts',
  'test/client/group/{busy,consumer}.test.ts',
  'test/protocol/grpc-dial.test.ts',
]

/**
 * Tests that start real servers. Unless they are in `ISOLATED`, they share worker processes, which saves loading and compiling the server
 * for each file. They must not measure the process, and must restore whatever they replace in it.
 */
export const INTEGRATION = ['test/{integration,faults,chaos,compatibility,fuzz}/**/*.test.ts']

/** The integration tests that need a process for each file. */
export const ISOLATED = [
  // These measure their own process, or change its environment or built-in modules.
  'test/{chaos,faults,fuzz}/**/*.test.ts',
  'test/integration/{transport/bad-input,memory/request-memory,cluster/uninitialised}.test.ts',
  // This blocks its process while it mounts file systems.
  'test/integration/storage/power-cuts.test.ts',
  // These need a process that does not trust the test CA by default. `test/integration/topologies.ts` makes its process trust it.
  'test/integration/tls/*.test.ts',
]

/**
 * Tests that start after the other projects have finished. The nodes of the chaos run need most of a core. Beside other tests they miss
 * their heartbeats, and the additional recoveries triple its CPU time. `namespaces.test.ts` adds network interfaces to the machine, which
 * makes Chromium fail the requests of the console tests with `ERR_NETWORK_CHANGED`.
 */
export const CHAOS = ['test/chaos/{run,namespaces}.test.ts']

/** Tests that call `vi.mock`, which needs Vite's module runner. */
export const MOCKING = ['test/integration/transport/grpc-inside.test.ts', 'test/integration/auth/plaintext-passwords.test.ts']

/** Minutes of pure computation in child processes. `.ci/run` runs them at low priority beside the other tests. */
export const SEARCHES = ['test/sim/exhaustive/{raft,replica}-search.test.ts', 'test/crash/{crash,level}.test.ts']

/** Simulated clusters. `.ci/run` runs them at low priority too, so they must not depend on real time or set their own timeouts. */
export const SIMULATED = ['test/sim/pipelines/**/*.test.ts', 'test/sim/scenarios/!(healthy|leaders).test.ts']

/** Tests that clone, install and pack the project as a user would. */
export const E2E = ['test/e2e/**/*.test.ts']

/**
 * Slow tests that `.ci/run` omits to stay within its time limit. Run them after a change that affects them, and before a release. Each
 * comment names the related tests that CI does run.
 */
export const EXTENDED = [
  // Installation and deployment: `e2e/{bootstrap,package,compose}`. `deploy-tools` needs `.ci/install-kubernetes` and `systemd-analyze`.
  'test/e2e/{prepare,oldest-node,tracing,image,compose-secure}.test.ts',
  'test/e2e/deploy-{kubernetes,scaling,systemd,tools}.test.ts',
  // Data of a simulated later version: `compatibility/mixed-versions`.
  'test/faults/versions.test.ts',
  // Killed processes: the chaos run, `applications/kill`, and the failover tests of each feature.
  'test/integration/{groups/cluster,tables/table-kills,routes/kills,queues/latest-kills,queues/processes}.test.ts',
  'test/integration/{forwarding/crashes,offset-stores/failures}.test.ts',
  // Membership changes under faults: the seeded simulation.
  'test/sim/scenarios/{joining,storms}.test.ts',
  // 57 nodes on three machines: `sim/scenarios/machines` and `controller/machines`.
  'test/sim/scenarios/large-machines.test.ts',
  // Large inputs and memory limits: `broker/limits/`, `log/read-memory` and `memory/budget`.
  'test/integration/{memory/{read-memory,request-memory,small-heap},tables/table-memory,declarative/large}.test.ts',
  // Accessibility, lag history and the overview: the other console tests.
  'test/integration/console/{pages,history,overview}.test.ts',
  // The console with an S3 server and with Kafka, which needs Maven: `console/{archive,mirrors,true-states}`.
  'test/integration/console/external-systems.test.ts',
]

/** The extended tests that start after the others, for the same reasons as `CHAOS`. */
export const EXTENDED_CHAOS = ['test/chaos/packets.test.ts']

/** Tests that need the whole machine for minutes. Only `npm run test:faults` runs them. */
export const HEAVY = ['test/faults/heavy/**/*.test.ts']

export function matches(path: string, globs: readonly string[]): boolean {
  return globs.some((glob) => matchesGlob(path, glob))
}

export function isFast(path: string): boolean {
  return matches(path, SMOKE) || (matches(path, UNIT) && !matches(path, [...SLOW_UNIT, ...SEARCHES, ...SIMULATED]))
}
