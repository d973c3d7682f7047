/** Re-exports fast-check for property tests, configured to record the number of cases that were run. */
import { relative } from 'node:path'
import * as fc from 'fast-check'
import { expect } from 'vitest'
import { noteFigures } from './figures.ts'

/** The number of cases and properties that were run. Keyed by test file, because several files share one process and this module. */
const triedBy = new Map<string, { cases: number; properties: number }>()

fc.installGlobalPlugin(() => ({
  onAllRunsComplete({ numRuns }: { readonly numRuns: number }) {
    const { testPath = '' } = expect.getState()
    const tried = triedBy.get(testPath) ?? { cases: 0, properties: 0 }
    tried.cases += numRuns
    tried.properties++
    triedBy.set(testPath, tried)
    noteFigures('properties', tried, relative(`${import.meta.dirname}/..`, testPath).replaceAll('/', '-'))
  },
}))

export { fc }
