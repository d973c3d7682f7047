/** Which tests there are, by how long they may take. Tests of the same kind mirror the rooms: test/<room>/<file>.test.ts. */
import { defineConfig, type TestProjectInlineConfiguration } from 'vitest/config'
import { BaseSequencer, type TestSpecification } from 'vitest/node'

/** Start real servers or write much to disk. */
const INTEGRATION = ['test/{integration,faults,chaos,promises}/**/*.test.ts']
/** Replace modules with `vi.mock`, which needs Vite's module runner. */
const MOCKING = ['test/integration/grpc-inside.test.ts', 'test/integration/auth/plaintext-passwords.test.ts']
/** Take a machine for themselves, minutes of it: for `npm run test:faults`, which asks for them. */
const HEAVY = ['test/faults/heavy/**/*.test.ts']
/** Do what a user does: clone, install, pack, paste commands. Minutes rather than seconds. */
const E2E = ['test/e2e/**/*.test.ts']

/** Minutes of pure computation in child processes. `.ci/run` runs them at low priority beside the other tests. */
const SEARCHES = ['test/sim/exhaustive/{raft,replica}-search.test.ts', 'test/crash/crash.test.ts']

/** Take a minute or more. Begun last, they would keep one worker busy and leave the other with nothing to do. */
const LONG = /(raft-search|replica-search|crash\/crash|chaos\/run|integration\/cluster|e2e\/bootstrap)\.test\.ts$/

class LongFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files)
    const isLong = ({ moduleId }: TestSpecification): boolean => LONG.test(moduleId)
    return [...sorted.filter(isLong), ...sorted.filter((file) => !isLong(file))]
  }
}

const heavy: TestProjectInlineConfiguration = {
  extends: true,
  test: { name: 'heavy', include: HEAVY, testTimeout: 180_000, hookTimeout: 180_000, maxWorkers: 1, sequence: { groupOrder: 1 } },
}

export default defineConfig({
  test: {
    pool: 'forks',
    // Node runs the TypeScript itself, as in production, and caches the compiled modules.
    // The oldest supported Node, on which the TLS tests run too, cannot strip types.
    experimental: { viteModuleRunner: !process.features.typescript, nodeLoader: false },
    execArgv: process.env['TIDEMARK_MUTANT'] === undefined ? [] : ['--import', new URL('test/sim/mutants/plant.ts', import.meta.url).href],
    // More than processors: a third of the tests mostly wait, for processes and time-outs.
    maxWorkers: 3,
    sequence: { sequencer: LongFirst },
    // A deadline only guards against hanging: what a test waits for may take long on a busy machine.
    expect: { poll: { timeout: 50_000 } },
    // A test that forgets a timer or a socket must fail, not hang the run.
    teardownTimeout: 10_000,
    projects: [
      {
        extends: true,
        test: {
          name: 'unit',
          include: ['test/**/*.test.ts'],
          exclude: [...INTEGRATION, ...HEAVY, ...E2E, ...SEARCHES],
          testTimeout: 180_000,
          hookTimeout: 60_000,
          // A process loads the modules of the project once, not once for each file. A test that needs them new resets them.
          isolate: false,
        },
      },
      {
        extends: true,
        test: {
          name: 'integration',
          include: INTEGRATION,
          exclude: [...HEAVY, ...MOCKING],
          testTimeout: 180_000,
          hookTimeout: 180_000,
        },
      },
      {
        extends: true,
        test: { name: 'mocking', include: MOCKING, testTimeout: 180_000, hookTimeout: 180_000, experimental: { viteModuleRunner: true } },
      },
      { extends: true, test: { name: 'searches', include: SEARCHES, testTimeout: 3_600_000 } },
      ...(process.env['TIDEMARK_HEAVY_TESTS'] === undefined ? [] : [heavy]),
      {
        extends: true,
        test: { name: 'e2e', include: E2E, testTimeout: 900_000, hookTimeout: 900_000 },
      },
    ],
  },
})
