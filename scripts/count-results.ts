/**
 * Prints the closing lines of `.ci/run`: the names of the failures, then the number of checks and tests that passed and failed.
 *
 *     count-results.ts <results directory> <steps that passed> <steps that failed>      (steps separated by spaces)
 *
 * A test step counts as the tests in its Vitest report, `<step>.json`; every other step counts as one check. A test file that could not be
 * loaded counts as one failed test, and so does a test step that failed without naming a test. Exits with status 1 on any failure.
 */
import { existsSync, readFileSync } from 'node:fs'
import { basename, join } from 'node:path'

interface TestFile {
  readonly name: string
  readonly status: string
  readonly message: string
  readonly assertionResults: readonly { readonly fullName: string; readonly status: string }[]
}

const TEST_STEPS = ['tests', 'slow-tests', 'simulated-tests']

const [directory = '', passedSteps = '', failedSteps = ''] = process.argv.slice(2)
const stepsOf = (list: string): string[] => list.split(' ').filter((step) => step !== '')

const reports = TEST_STEPS.map((step) => join(directory, `${step}.json`)).filter((report) => existsSync(report))
const files = reports.flatMap((report): TestFile[] => JSON.parse(readFileSync(report, 'utf8')).testResults)
const tests = files.flatMap((file) => file.assertionResults.map((test) => ({ ...test, file: basename(file.name) })))
const unloaded = files.filter((file) => file.status === 'failed' && !file.assertionResults.some((test) => test.status === 'failed'))

const failures = [
  ...stepsOf(failedSteps).filter((step) => !TEST_STEPS.includes(step)),
  ...tests.filter((test) => test.status === 'failed').map((test) => `${test.file}: ${test.fullName}`),
  ...unloaded.map((file) => `${basename(file.name)}: ${file.message.split('\n')[0]}`),
]
if (failures.length === 0 && stepsOf(failedSteps).length > 0) failures.push('the tests as a whole: see above')

const passed =
  stepsOf(passedSteps).filter((step) => !TEST_STEPS.includes(step)).length + tests.filter((test) => test.status === 'passed').length
const skipped = tests.filter((test) => test.status !== 'passed' && test.status !== 'failed')

for (const test of skipped) console.log(`skipped: ${test.file}: ${test.fullName}`)
for (const failure of failures) console.log(`FAILED: ${failure}`)
console.log('Checks (lint, types, build) and tests, counted together:')
console.log(`${passed} passed, ${failures.length} failed${skipped.length > 0 ? `, ${skipped.length} skipped` : ''}`)
if (failures.length > 0 || passed === 0) process.exitCode = 1
