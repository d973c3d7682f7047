/** Paths select the same values in parsed and in scanned documents, and at least the value that each dot-separated name leads to. */
import { expect, it } from 'vitest'
import { scalarsAt, valuesAt } from '../../protocol/json/json-path.ts'
import { between, type Chance, pick, streamOf } from '../support/random.ts'

const NAMES = ['a', 'b', '0', '1', 'length']

function pathOf(chance: Chance, namesMax: number): string {
  return Array.from({ length: Math.floor(between(chance, 1, namesMax + 1)) }, () => pick(chance, NAMES)).join('.')
}

function documentOf(chance: Chance, depth: number): unknown {
  const kind = depth === 0 ? 'scalar' : pick(chance, ['scalar', 'array', 'object', 'object'])
  if (kind === 'scalar') return Math.floor(chance() * 1000)
  const children = Array.from({ length: Math.floor(chance() * 6) }, () => documentOf(chance, depth - 1))
  return kind === 'array' ? children : Object.fromEntries(children.map((child) => [pathOf(chance, 2), child]))
}

it('agrees between both forms, and includes the value of the plain reading', () => {
  let foundCount = 0
  for (let seed = 1; seed <= 5000; seed++) {
    const chance = streamOf(seed, 'json-path')
    const [json, path] = [documentOf(chance, 4), pathOf(chance, 3)]
    const where = `seed ${seed}: ${path} in ${JSON.stringify(json)}`
    const parsed = valuesAt(json, path).filter((value) => typeof value === 'number')
    const scanned = Array.from(scalarsAt(Buffer.from(JSON.stringify(json)), path), Number)
    expect(scanned, where).toEqual(parsed)
    const plain = path.split('.').reduce((at, name) => (at as Record<string, unknown> | undefined)?.[name], json)
    expect(parsed, where).toEqual(expect.arrayContaining([plain].flat().filter((value) => typeof value === 'number')))
    foundCount += Number(parsed.length > 0)
  }
  expect(foundCount).toBeGreaterThan(250)
})

it('follows the longest path through nested arrays, and skips arrays that are nested more deeply', () => {
  const path = Array.from({ length: 490 }, () => 'a').join('.')
  const text = `${'{"a":['.repeat(490)}1,${'['.repeat(50_000)}${']'.repeat(50_000)}${']}'.repeat(490)}`
  expect(valuesAt(JSON.parse(text), path)[0]).toBe(1)
  expect([...scalarsAt(Buffer.from(text), path)]).toEqual(['1'])
})
