import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { type ProcessResult, outcomeOfSimulation, outcomeOfTests } from './runner.ts'

const root = join(import.meta.dirname, '../../..')
const exited = (code: number | undefined, stdout: string, stderr = ''): ProcessResult => ({ code, stdout, stderr })

describe('tests', () => {
  /** Builds a Vitest report from each test's failure message, or undefined if the test passed. */
  const report = (tests: Readonly<Record<string, string | undefined>>): string =>
    JSON.stringify({
      success: Object.values(tests).every((why) => why === undefined),
      testResults: [
        {
          name: join(root, 'test/log/a.test.ts'),
          assertionResults: Object.entries(tests).map(([fullName, why]) => ({
            fullName,
            status: why === undefined ? 'passed' : 'failed',
            failureMessages: why === undefined ? [] : [why],
          })),
        },
      ],
    })

  it('detect a mutant when a test fails', () => {
    const one = report({ a: undefined, b: 'AssertionError: expected 1 to be 2' })
    expect(outcomeOfTests(exited(1, `a word of a test\n${one}\n`))).toEqual({ kind: 'failed', where: 'test/log/a.test.ts', what: 'b' })
    expect(outcomeOfTests(exited(0, report({ a: undefined }))).kind).toBe('passed')
  })

  it('do not detect a mutant by timing out', () => {
    const slow = 'Error: Test timed out in 60000ms.'
    expect(outcomeOfTests(exited(1, report({ a: slow })))).toMatchObject({ kind: 'timed out', what: 'a' })
    expect(outcomeOfTests(exited(1, report({ a: slow, b: 'AssertionError: no' })))).toMatchObject({ kind: 'failed', what: 'b' })
    expect(outcomeOfTests(exited(undefined, '')).kind).toBe('timed out')
  })

  it('are inconclusive when they cannot run or no test is found', () => {
    expect(outcomeOfTests(exited(1, report({ a: 'ReferenceError: x is not defined' }))).kind).toBe('crashed')
    expect(outcomeOfTests(exited(1, '', 'Error: Transform failed'))).toMatchObject({ kind: 'crashed', what: 'Error: Transform failed' })
    expect(outcomeOfTests(exited(1, report({}))).kind).toBe('crashed')
    expect(outcomeOfTests(exited(0, report({}))).kind).toBe('crashed')
    expect(outcomeOfTests(exited(1, report({ a: undefined }), 'Error: nobody caught this'))).toMatchObject({ kind: 'crashed' })
  })
})

describe('the simulation', () => {
  const SUMMARY = 'simulation: 5 seeds, 1 failed; and so on\n'

  it('detects a mutant when a seed fails', () => {
    expect(outcomeOfSimulation(exited(1, SUMMARY, 'seed 3 failed: t-0: a is there twice\n  what came before\n'))).toEqual({
      kind: 'failed',
      where: 'seed 3',
      what: 't-0: a is there twice',
    })
    expect(outcomeOfSimulation(exited(0, SUMMARY)).kind).toBe('passed')
  })

  it('does not detect a mutant when it crashes, fails to start or times out', () => {
    expect(outcomeOfSimulation(exited(1, '', 'x.ts:1\n\nSyntaxError: Unexpected token\n    at y'))).toMatchObject({
      kind: 'crashed',
      what: 'SyntaxError: Unexpected token',
    })
    expect(outcomeOfSimulation(exited(1, SUMMARY, 'seed 1 failed: ReferenceError: x is not defined')).kind).toBe('crashed')
    expect(outcomeOfSimulation(exited(1, '', 'seed 1 failed: and then the process ended')).kind).toBe('crashed')
    expect(outcomeOfSimulation(exited(0, '')).kind).toBe('crashed')
    expect(outcomeOfSimulation(exited(undefined, SUMMARY)).kind).toBe('timed out')
  })
})
