/** fast-check for the tests of properties. It works as usual, and also notes how many cases were tried. */
import { relative } from 'node:path'
import fc from 'fast-check'
import { expect } from 'vitest'
import { noteFigures } from './figures.ts'

/** By test file, because several of them share a process and this module. */
const triedBy = new Map<string, { cases: number; properties: number }>()

fc.configureGlobal({
  reporter(details) {
    const { testPath = '' } = expect.getState()
    const tried = triedBy.get(testPath) ?? { cases: 0, properties: 0 }
    tried.cases += details.numRuns
    tried.properties++
    triedBy.set(testPath, tried)
    noteFigures('properties', tried, relative(`${import.meta.dirname}/..`, testPath).replaceAll('/', '-'))
    // fast-check does the same when it has no reporter.
    if (details.failed) throw new Error(fc.defaultReportMessage(details), { cause: details.errorInstance })
  },
})

export { fc }
