import fs from 'node:fs'
import { afterEach, expect, it, vi } from 'vitest'
import { randomBytes } from '../../runtime/random-bytes.ts'

afterEach(() => vi.restoreAllMocks())

const COUNT = 1000

function expectRandom(): void {
  const drawn = Array.from({ length: COUNT }, () => randomBytes(16).toString('hex'))
  expect(new Set(drawn).size).toBe(COUNT)
  expect(drawn.every((text) => text.length === 32)).toBe(true)
}

it('are never the same twice', () => {
  expectRandom()
})

it('use a fallback if the random device is missing, no descriptor is free, or the path is a different file', () => {
  vi.spyOn(fs, 'openSync').mockImplementation(() => {
    throw Object.assign(new Error('too many open files'), { code: 'EMFILE' })
  })
  expectRandom()
  vi.restoreAllMocks()
  const [open, empty] = [fs.openSync, '/dev/null']
  vi.spyOn(fs, 'openSync').mockImplementation(() => open(empty, 'r'))
  expectRandom()
})
