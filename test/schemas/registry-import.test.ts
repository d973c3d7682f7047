/** The import of a registry that caps its lists or limits its rate. */
import { expect, it } from 'vitest'
import { withinRateLimit } from '../../schemas/rate-limit.ts'
import type { RegistryTransport } from '../../schemas/registry-api.ts'
import { RegistryClient } from '../../schemas/registry-client.ts'
import { importRegistry } from '../../schemas/registry-import.ts'

function registry({ subjects = 1, versions = 1, pageMax = Number.POSITIVE_INFINITY, hasOffsets = true }): RegistryTransport {
  return async ({ path }) => {
    const { pathname, searchParams } = new URL(path, 'http://registry')
    const [, collection, subject, , version] = pathname.split('/')
    const offset = hasOffsets ? Number(searchParams.get('offset')) : 0
    const list = Array.from({ length: subject === undefined ? subjects : versions }, (_, at) => (subject === undefined ? `s${at}` : at + 1))
    const found =
      version === undefined ? list.slice(offset, offset + pageMax) : { subject, version: Number(version), id: 1, schema: '"int"' }
    return { status: 200, body: JSON.stringify(collection === 'config' ? {} : found) }
  }
}

/** A deletion at the target would mean that a live version was missing from its list. */
function importFrom(source: RegistryTransport) {
  const target = new RegistryClient(async ({ method }) => ({ status: method === 'DELETE' ? 500 : 200, body: '{}' }))
  return importRegistry(new RegistryClient(source), target, false)
}

it.each([
  { subjects: 25, versions: 1, pageMax: 10 },
  { subjects: 20, versions: 25, pageMax: 10 },
  { subjects: 25, versions: 25, hasOffsets: false },
  { subjects: 1000, versions: 1, pageMax: 1000 },
])('imports everything from %o', async (shape) => {
  expect(await importFrom(registry(shape))).toEqual({ subjects: shape.subjects, versions: shape.subjects * shape.versions, failures: [] })
})

it('reports a list that may be cut, if the registry has no pages', async () => {
  const { failures } = await importFrom(registry({ subjects: 1001, pageMax: 1000, hasOffsets: false }))
  expect(failures).toEqual([expect.stringContaining('exactly 1000')])
})

it('waits as long as status 429 asks, and then stays below the limit', async () => {
  const source = registry({ subjects: 200 })
  const sent: number[] = []
  const refused: number[] = []
  let nowMs = 0
  const limited: RegistryTransport = async (request) => {
    sent.push(nowMs)
    if (sent.filter((ms) => ms > nowMs - 1000).length <= 75) return source(request)
    refused.push(nowMs)
    return { status: 429, body: '{}', retryAfterMs: 3000 }
  }
  const wait = (ms: number): Promise<void> => new Promise((resolve) => setImmediate(() => resolve(void (nowMs += ms))))
  expect(await importFrom(withinRateLimit(limited, wait))).toMatchObject({ subjects: 200, failures: [] })
  expect(new Set(refused)).toEqual(new Set([0]))
  expect(sent.find((ms) => ms > 0)).toBeGreaterThanOrEqual(3000)
})

it('fails if the registry accepts no request', async () => {
  const source = withinRateLimit(
    async () => ({ status: 429, body: '{"message":"too many requests"}' }),
    async () => {},
  )
  await expect(importFrom(source)).rejects.toThrow('status 429: too many requests')
})
