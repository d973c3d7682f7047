import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { readPublishedResults } from './published-results.ts'
import { parseSource } from '../../architecture/source.ts'
import { mutatedSource } from './mutated-source.ts'
import { MUTANTS } from './table.ts'

const root = join(import.meta.dirname, '../../..')
const ids = MUTANTS.map(({ id }) => id)

it('every mutant matches its source file exactly once and has a unique id', () => {
  const misplaced = MUTANTS.filter(({ file, find }) => readFileSync(join(root, file), 'utf8').split(find).length !== 2)
  expect(misplaced.map(({ id }) => id)).toEqual([])
  expect(new Set(ids).size).toBe(ids.length)
})

it('every mutant is syntactically valid, and its test files exist', () => {
  for (const { id, file, tests = [] } of MUTANTS) {
    expect(() => parseSource(file, mutatedSource(id)?.source ?? ''), id).not.toThrow()
    for (const test of tests) expect(existsSync(join(root, test)), `${id}: ${test}`).toBe(true)
  }
})

it('every known bug, M01 to M42, has a mutant', () => {
  const known = Array.from({ length: 42 }, (_, at) => `M${String(at + 1).padStart(2, '0')}`)
  expect(ids.filter((id) => id.startsWith('M')).sort()).toEqual(known)
})

it('every mutant is recorded as detected (to update: `npm run sim:mutants -- --publish <id>`)', () => {
  const { killed: detected } = readPublishedResults()
  const nameOf = ({ id, what, file }: (typeof detected)[number] | (typeof MUTANTS)[number]): string => `${id} ${what} (${file})`
  expect(detected.map(nameOf).sort()).toEqual(MUTANTS.map(nameOf).sort())
})

it('an unknown mutant id is an error, and no mutant runs', () => {
  const { status, stdout, stderr } = spawnSync(process.execPath, [join(import.meta.dirname, 'main.ts'), 'M05', 'M99'], { encoding: 'utf8' })
  expect(status).toBe(2)
  expect(stdout).toBe('')
  expect(stderr).toMatch(/^error: no mutant M99; there is M01, M02, /)
})
