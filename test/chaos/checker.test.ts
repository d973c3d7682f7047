/** Tests of the history checker: each anomaly is injected on its own and must be reported under its name. */
import { appendFileSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, describe, expect, it } from 'vitest'
import { ANOMALIES, type AnomalyKind } from './anomalies.ts'
import { check } from './checker.ts'
import { ANOMALOUS_FEATURES, VALID_FEATURES } from './features/sample-histories.ts'
import { HistoryFile, readHistory } from './history.ts'
import { ANOMALOUS_HTTP, VALID_HTTP } from './sample-http-histories.ts'
import { ANOMALOUS_LASTING, VALID_LASTING } from './sample-lasting-histories.ts'
import { ANOMALOUS_TRANSACTIONS, VALID_TRANSACTIONS } from './sample-transaction-histories.ts'
import { begun, clean, ANOMALOUS, VALID_JOBS } from './sample-histories.ts'
import type { Writing } from './writing.ts'

const ALL_ANOMALOUS = { ...ANOMALOUS, ...ANOMALOUS_HTTP, ...ANOMALOUS_TRANSACTIONS, ...ANOMALOUS_FEATURES, ...ANOMALOUS_LASTING }

describe('a history', () => {
  it('with only permitted failures, duplicates and kills has no anomaly', () => {
    const { anomalies, ...counts } = check(clean().entries)
    expect(anomalies).toEqual([])
    expect(counts).toMatchObject({ acknowledged: 4, failed: 1, indeterminate: 3, checked: 6, toleratedCopies: 1, commits: 5 })
  })

  it('exists for every kind of anomaly', () => {
    expect(Object.values(ALL_ANOMALOUS).every((histories) => histories.length > 0)).toBe(true)
    expect(Object.keys(ALL_ANOMALOUS).sort()).toEqual(Object.keys(ANOMALIES).sort())
  })

  for (const [kind, histories] of Object.entries(ANOMALOUS) as [AnomalyKind, (typeof ALL_ANOMALOUS)['stall']][])
    for (const [index, write] of histories.entries())
      it(`with ${kind} (${index + 1}: ${ANOMALIES[kind]}) has exactly that anomaly`, () => {
        const found = check(write().entries).anomalies
        expect(new Set(found.map((anomaly) => anomaly.kind)), JSON.stringify(found)).toEqual(new Set([kind]))
      })

  it('without a final read reports every acknowledged record as unseen', () => {
    const { anomalies } = check(begun().sent('p.1', 'a', [0, 0]).entries)
    expect(anomalies.map(({ kind }) => kind)).toEqual(['unseen'])
  })
})

describe.each([
  ['library workers', VALID_JOBS, {}],
  ['HTTP clients', VALID_HTTP, ANOMALOUS_HTTP],
  ['transactions', VALID_TRANSACTIONS, ANOMALOUS_TRANSACTIONS],
  ['the other features', VALID_FEATURES, ANOMALOUS_FEATURES],
  ['a lasting fault', VALID_LASTING, ANOMALOUS_LASTING],
])('a history of %s', (_name, valid, anomalous) => {
  it.each(Object.entries(valid))('has no anomaly with %s', (_, history) => {
    expect(check(history().entries).anomalies).toEqual([])
  })

  for (const [kind, histories] of Object.entries<readonly (() => Writing)[]>(anomalous))
    for (const [index, write] of histories.entries())
      it(`with an injected ${kind} (${index + 1}) has exactly that anomaly`, () => {
        const found = check(write().entries).anomalies
        expect(new Set(found.map((anomaly) => anomaly.kind)), JSON.stringify(found)).toEqual(new Set([kind]))
      })
})

describe('history files', () => {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-history-'))
  afterEach(() => rmSync(directory, { recursive: true, force: true }))

  it('are merged by time, ignoring the partial last line of a killed process', () => {
    const [one, other] = [new HistoryFile(directory, 'p.1'), new HistoryFile(directory, 'q.1')]
    one.write({ op: 'start', role: 'producer', idempotent: true })
    other.write({ op: 'start', role: 'reader' })
    one.write({ op: 'send', type: 'invoke', id: 1, value: 'p.1:1' })
    appendFileSync(join(directory, 'p.1.ndjson'), '{"t":12,"op":"se')
    expect(readHistory(directory).map(({ process, op }) => `${process} ${op}`)).toEqual(['p.1 start', 'q.1 start', 'p.1 send'])
    one.close()
    other.close()
  })
})
