import { describe, expect, it } from 'vitest'
import { useNode } from './node.ts'
import { finished, startCli } from './support.ts'

const { cli, env, node } = useNode()

/** More than the 32 MiB that stay in memory. */
const LARGE_INPUT = Array.from({ length: 400 }, (_, at) => `${at}:${'x'.repeat(100_000)}\n`).join('')

async function newTopic(name: string): Promise<{ name: string; keys(uncommitted?: boolean): Promise<string[]> }> {
  const tm = await node().connect()
  await tm.admin.createTopic(name, { partitions: 3 })
  const keys = async (uncommitted = false): Promise<string[]> =>
    (await Array.fromAsync(tm.consumer(name, { start: 'earliest', end: 'now', uncommitted }), ({ key }) => String(key))).sort()
  return { name, keys }
}

describe('produce --atomic', () => {
  it('commits all lines of a UTF-16 file with CRLF, or none if a line is invalid', async () => {
    const { name, keys } = await newTopic('small')
    const produce = (text: string) => cli(['produce', name, '--atomic', '--key-separator', ':'], Buffer.from(`\ufeff${text}`, 'utf16le'))
    expect(await produce('a:1\r\nbad\r\n')).toMatchObject({
      code: 2,
      stderr: expect.stringContaining('line 2 has no key separator ":": "bad"; no records were committed'),
    })
    expect(await produce('a:1\r\nb:2\r\n\r\nü:3\r\n')).toMatchObject({
      code: 0,
      stderr: expect.stringMatching(/^3 records committed to small/),
    })
    expect(await keys(true)).toEqual(['a', 'b', 'ü'])
  })

  it('aborts a large input on Ctrl-C, and commits it otherwise', async () => {
    const { name, keys } = await newTopic('large')
    const args = ['produce', name, '--atomic', '--key-separator', ':', '-q']
    const child = startCli(args, { env: env() })
    const ended = finished(child)
    await new Promise((resolve) => child.stdin?.write(LARGE_INPUT, resolve))
    await expect.poll(() => keys(true)).not.toEqual([])
    child.kill('SIGINT')
    child.stdin?.end()
    expect(await ended).toMatchObject({ code: 130, stderr: 'interrupted; no records were committed\n' })
    expect(await keys()).toEqual([])
    expect(await cli(args, LARGE_INPUT)).toMatchObject({ code: 0, stderr: '' })
    expect(await keys()).toHaveLength(400)
  })

  it('commits nothing if NDJSON input ends in the middle of a value', async () => {
    const { name, keys } = await newTopic('truncated')
    expect(await cli(['produce', name, '--atomic'], '\n{"a":1}\n{"a":')).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/standard input is truncated.*no records were committed/),
    })
    expect(await keys(true)).toEqual([])
  })

  it('commits nothing if a first, keyed or undecoded JSON value is truncated', async () => {
    const { name, keys } = await newTopic('cut')
    const produce = (text: string, ...flags: string[]) => cli(['produce', name, '--atomic', '-q', ...flags], text)
    for (const [text, ...flags] of [
      ['{"a":[{"b":'],
      ['c1:{"a":1}\nc2:{"a', '--key-separator', ':'],
      ['c1:{"a":1}\nc2:', '--key-separator', ':'],
      ['c1\t\nc2\t[1,tr', '--key-separator', '\\t', '--tombstone'],
      ['{"a":"ü', '--encoding', 'bytes'],
    ])
      expect(await produce(text as string, ...flags), text).toMatchObject({ code: 2, stderr: expect.stringContaining('is truncated') })
    expect(await keys(true)).toEqual([])
    expect(await produce('c1:{"a":1}', '--key-separator', ':')).toMatchObject({ code: 0, stderr: '' })
    const warned = { code: 0, stderr: expect.stringContaining('may be truncated') }
    expect(await produce('[2027-01-31] started')).toMatchObject(warned)
    expect(await produce('c1:{}\nc2:', '--key-separator', ':', '--tombstone')).toMatchObject(warned)
    expect(await produce('{"a":', '-')).toMatchObject(warned)
  })

  it('commits other input without a final line ending, and warns unless it ends with complete JSON', async () => {
    const { name, keys } = await newTopic('unterminated')
    const produce = (text: string) => cli(['produce', name, '--atomic', '-q'], text)
    for (const text of ['a\n[info] b', '{"a":1}\n12'])
      expect(await produce(text)).toMatchObject({ code: 0, stderr: expect.stringMatching(/^warning: .*may be truncated/) })
    for (const text of ['{"a":1}\n{"a":2}', 'a\rb\r']) expect(await produce(text)).toMatchObject({ code: 0, stderr: '' })
    expect(await keys()).toHaveLength(8)
  })

  it('rejects options that a transaction cannot honour', async () => {
    expect(await cli(['produce', 'any', '--atomic', '--acks', 'leader'])).toMatchObject({
      code: 2,
      stderr: expect.stringContaining('--atomic and --acks leader cannot be combined'),
    })
  })
})
