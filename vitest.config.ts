/** The Vitest projects. `test/suites.ts` lists their files. */
import { availableParallelism } from 'node:os'
import { defineConfig, type TestProjectInlineConfiguration } from 'vitest/config'
import { BaseSequencer, type TestSpecification } from 'vitest/node'
import {
  CHAOS,
  E2E,
  EXTENDED,
  EXTENDED_CHAOS,
  HEAVY,
  INTEGRATION,
  ISOLATED,
  MOCKING,
  SEARCHES,
  SIMULATED,
  SLOW_UNIT,
  SMOKE,
  UNIT,
} from './test/suites.ts'

/** The longest files. If they started last, one worker would run them while the others are idle. */
const LONG = /(\w+-search|crash\/(crash|level)|cluster\/cluster|e2e\/\w+)\.test\.ts$/

class LongFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files)
    const isLong = ({ moduleId }: TestSpecification): boolean => LONG.test(moduleId)
    return [...sorted.filter(isLong), ...sorted.filter((file) => !isLong(file))]
  }
}

function project(name: string, test: TestProjectInlineConfiguration['test']): TestProjectInlineConfiguration {
  return { extends: true, test: { name, ...test } }
}

const heavy = project('heavy', { include: HEAVY, maxWorkers: 1, sequence: { groupOrder: 2 } })

export default defineConfig({
  test: {
    pool: 'forks',
    // Node runs the TypeScript itself, as in production, and caches the compiled modules.
    experimental: { viteModuleRunner: false, nodeLoader: false },
    execArgv: process.env['TIDEMARK_MUTANT'] === undefined ? [] : ['--import', new URL('test/sim/mutants/inject.ts', import.meta.url).href],
    setupFiles: ['test/support/setup.ts'],
    // With more workers than cores, the nodes under test compete for CPU time and miss their heartbeats.
    maxWorkers: Math.min(availableParallelism(), 4),
    sequence: { sequencer: LongFirst },
    // These timeouts only guard against hangs. They are generous so that a busy machine does not fail a test.
    testTimeout: 180_000,
    hookTimeout: 180_000,
    expect: { poll: { timeout: 50_000 } },
    // A test that leaks a timer or a socket must fail instead of hanging the run.
    teardownTimeout: 10_000,
    projects: [
      // Without isolation, a worker loads the project's modules once instead of once per file.
      project('unit', { include: UNIT, exclude: [...SLOW_UNIT, ...SEARCHES, ...SIMULATED], isolate: false }),
      project('smoke', { include: SMOKE, isolate: false }),
      project('slow-unit', { include: SLOW_UNIT, exclude: [...SEARCHES, ...EXTENDED], isolate: false }),
      project('integration', { include: INTEGRATION, exclude: [...SMOKE, ...ISOLATED, ...MOCKING, ...EXTENDED], isolate: false }),
      project('isolated', { include: ISOLATED, exclude: [...SMOKE, ...HEAVY, ...CHAOS, ...MOCKING, ...EXTENDED, ...EXTENDED_CHAOS] }),
      project('chaos', { include: CHAOS, sequence: { groupOrder: 1 } }),
      project('mocking', { include: MOCKING, experimental: { viteModuleRunner: true } }),
      project('searches', { include: SEARCHES, testTimeout: 3_600_000 }),
      project('simulated', { include: SIMULATED, exclude: EXTENDED, isolate: false, testTimeout: 3_600_000 }),
      project('e2e', { include: E2E, exclude: EXTENDED, testTimeout: 900_000, hookTimeout: 900_000 }),
      project('extended', { include: EXTENDED, testTimeout: 900_000, hookTimeout: 900_000 }),
      project('extended-chaos', { include: EXTENDED_CHAOS, testTimeout: 900_000, sequence: { groupOrder: 1 } }),
      ...(process.env['TIDEMARK_HEAVY_TESTS'] === undefined ? [] : [heavy]),
    ],
  },
})
