import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { readPlantedMistakes } from './published-results.ts'
import { parseSource } from '../../architecture/source.ts'
import { planted } from './planted.ts'
import { MUTANTS, UNPLANTED } from './table.ts'

const root = join(import.meta.dirname, '../../..')
const ids = MUTANTS.map(({ id }) => id)

it('every planted mistake has one place where it goes, and a name of its own', () => {
  const misplaced = MUTANTS.filter(({ file, find }) => readFileSync(join(root, file), 'utf8').split(find).length !== 2)
  expect(misplaced.map(({ id }) => id)).toEqual([])
  expect(new Set(ids).size).toBe(ids.length)
})

it('every planted mistake leaves a program, and the tests named for it are there', () => {
  for (const { id, file, tests = [] } of MUTANTS) {
    expect(() => parseSource(file, planted(id)?.source ?? ''), id).not.toThrow()
    for (const test of tests) expect(existsSync(join(root, test)), `${id}: ${test}`).toBe(true)
  }
})

it('every known mistake, M01 to M42, is planted, or it is said why not', () => {
  const known = Array.from({ length: 42 }, (_, at) => `M${String(at + 1).padStart(2, '0')}`)
  expect([...ids, ...UNPLANTED.map(({ id }) => id)].filter((id) => id.startsWith('M')).sort()).toEqual(known)
})

it('every planted mistake was noticed when it was last asked for: `npm run sim:mutants -- --publish` and its id', () => {
  const { planted: noticed, unplanted } = readPlantedMistakes()
  const nameOf = ({ id, what, file }: (typeof noticed)[number] | (typeof MUTANTS)[number]): string => `${id} ${what} (${file})`
  expect(noticed.map(nameOf).sort()).toEqual(MUTANTS.map(nameOf).sort())
  expect(unplanted).toEqual(UNPLANTED)
})

it('a mistake that nobody knows is an error, and plants nothing', () => {
  const { status, stdout, stderr } = spawnSync(process.execPath, [join(import.meta.dirname, 'main.ts'), 'M05', 'M99'], { encoding: 'utf8' })
  expect(status).toBe(2)
  expect(stdout).toBe('')
  expect(stderr).toMatch(/^error: no mutant M99; there is M01, M02, /)
})
