import { expect, it } from 'vitest'
import { load } from 'js-yaml'
import type { Transaction } from '../../client/index.ts'
import { useNode } from './node.ts'
import { startCli } from './support.ts'

const { cli, env, json, node } = useNode()

const COMPACT = { configs: { 'cleanup.policy': 'compact' } }

it('sets, gets and deletes a key, creates the topic as compacted, and preserves JSON numbers', async () => {
  const value = '{"id":12345678901234567890,"price":19.90}'
  expect(await cli(['table', 'set', 'flags', 'a*', value])).toMatchObject({
    code: 0,
    stderr: expect.stringContaining('created topic flags'),
  })
  expect(
    await Promise.all([cli(['table', 'get', 'flags', 'a*']), json('table', 'get', 'flags', 'a*'), cli(['table', 'list', 'flags'])]),
  ).toMatchObject([{ code: 0, stdout: `${value}\n` }, { key: 'a*', value }, { stdout: `key  value\na*   ${value}\n` }])
  expect(await cli(['table', 'delete', 'flags', 'a*'])).toEqual({ code: 0, stdout: '', stderr: '' })
  expect(await cli(['table', 'get', 'flags', 'a*'])).toEqual({ code: 3, stdout: '', stderr: 'error: table flags has no key "a*"\n' })
})

it('supersedes a record with a later timestamp in the partition that the key had before the topic grew', async () => {
  const tm = await node().connect()
  await tm.admin.createTopic('grown', { ...COMPACT, partitions: 4 })
  const records = [0, 1, 2, 3].map((partition) => ({ partition, key: 'a', value: 'old', timestamp: Date.now() + 600_000 }))
  await tm.producer().send('grown', records)
  await cli(['table', 'set', 'grown', 'a', 'new'])
  expect((await cli(['table', 'get', 'grown', 'a'])).stdout).toBe('new\n')
})

it('warns when it replaces JSON with something else', async () => {
  await (await node().connect()).admin.createTopic('quoted', COMPACT)
  const set = (value: string) => cli(['table', 'set', 'quoted', 'a', value])
  expect(await set('{"on": true}')).toMatchObject({ code: 0, stderr: '' })
  expect(await set('{on: false}')).toMatchObject({ code: 0, stderr: expect.stringMatching(/^warning: the previous value was JSON/) })
  expect(await set('text')).toMatchObject({ code: 0, stderr: '' })
})

it('fails when an open transaction holds back records', async () => {
  const tm = await node().connect()
  await tm.admin.createTopic('held', { ...COMPACT, partitions: 1 })
  await tm.producer().send('held', { key: 'a', value: 'old' })
  const read = (...flags: string[]) => Promise.all([cli(['table', 'get', 'held', 'a', ...flags]), cli(['table', 'list', 'held', ...flags])])
  const whileOpen = async (tx: Transaction) => {
    void tx.send('held', { key: 'b', value: 'open' })
    await expect.poll(() => tm.admin.offsets('held')).toMatchObject([{ highWatermark: 2n }])
    await tm.producer().send('held', { key: 'a', value: 'new' })
    return read('--timeout', '2s')
  }
  const stderr = expect.stringContaining('an open transaction holds back the records of held-0 from offset 1')
  expect(await tm.transaction(whileOpen, { bufferBytes: 1 })).toMatchObject([
    { stdout: '', stderr },
    { stdout: '', stderr },
  ])
  expect(await read()).toMatchObject([{ stdout: 'new\n', stderr: '' }, { stderr: '' }])
})

it('preserves binary keys and values', async () => {
  const value = Buffer.from([0, 0xff, 0x0d, 0x0a, 0x80])
  expect(await cli(['table', 'set', 'binary', '/w==', '--key-base64', '--file', '-'], value)).toMatchObject({ code: 0 })
  const { stdout } = startCli(['table', 'get', 'binary', '/w==', '--key-base64'], { env: env() })
  const [chunks, rows] = await Promise.all([Array.fromAsync(stdout as AsyncIterable<Buffer>), json('table', 'list', 'binary')])
  expect([Buffer.concat(chunks), rows]).toEqual([value, [{ keyBase64: '/w==', valueBase64: value.toString('base64') }]])
})

it('lists a table of several pages, sorted by key and filtered', async () => {
  const tm = await node().connect()
  await tm.admin.createTopic('long', { ...COMPACT, partitions: 3 })
  const rows = Array.from({ length: 2000 }, (_, n) => ({ key: `k${1000 + n}`, value: `line\n${n}` }))
  await tm.producer().send('long', rows.toReversed())
  const list = async (...flags: string[]): Promise<string> => (await cli(['table', 'list', 'long', ...flags])).stdout
  const [asJson, asYaml, asText, filtered] = await Promise.all([
    list('-o', 'json'),
    list('-o', 'yaml'),
    list(),
    list('--filter', 'key=k1000', '-o', 'jsonl'),
  ])
  expect([JSON.parse(asJson), load(asYaml), JSON.parse(filtered)]).toEqual([rows, rows, rows[0]])
  expect(asText).toBe(`key    value\n${rows.map(({ key }, n) => `${key}  line\\n${n}\n`).join('')}`)
})

it('exits with a distinct status for each kind of error', async () => {
  const tm = await node().connect()
  await tm.admin.createTopic('plain')
  await tm.admin.createTopic('full', COMPACT)
  await tm.producer().send('full', { key: 'a', value: 'x'.repeat(2000) })
  const cases = [
    [['set', 'plain', 'a', '1'], 4, 'run: tidemark topic alter plain --config cleanup.policy=compact [TOPIC_NOT_COMPACTED]'],
    [['delete', 'missing', 'a'], 3, '[UNKNOWN_TOPIC]'],
    [['set', 'plain', 'a', '!!', '--value-base64'], 2, 'is not valid base64'],
    [['list', 'full', '--max-bytes', '1KiB'], 1, 'exceeds --max-bytes (1KiB)'],
  ] as const
  expect(await Promise.all(cases.map(([args]) => cli(['table', ...args])))).toMatchObject(
    cases.map(([, code, text]) => ({ code, stderr: expect.stringContaining(text) })),
  )
})
