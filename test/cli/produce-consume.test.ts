import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { beforeAll, describe, expect, it } from 'vitest'
import { startTidemark } from '../../testing/index.ts'
import { useNode } from './node.ts'
import { finished, runCli, startCli, untilPrinted } from './support.ts'

const { cli, createTopic, env, node } = useNode()

beforeAll(async () => {
  await createTopic('ten')
  await cli(['produce', 'ten'], '0\n1\n2\n3\n4\n5\n6\n7\n8\n9\n')
}, 60_000)

describe('produce and consume', () => {
  it('preserve keys, headers, unusual characters and bytes', async () => {
    const topic = await createTopic('unchanged')
    const sent = await cli(['produce', topic, '--key-separator', '=', '-H', 'source=test'], 'k1=v1\nk2=a=b\n=\u2028\r\nk3=ü')
    expect(sent).toMatchObject({ code: 0, stdout: '', stderr: expect.stringMatching(/^4 records sent to unchanged in [\d.]+ s\n$/) })
    expect((await cli(['consume', topic, '-e', '-f', '%p %o %k|%v|%h\\n'])).stdout).toBe(
      '0 0 k1|v1|source=test\n0 1 k2|a=b|source=test\n0 2 |\u2028|source=test\n0 3 k3|ü|source=test\n',
    )
    const [last] = (await cli(['consume', topic, '--offset', '-1', '-e', '-o', 'jsonl'])).stdout.split('\n')
    expect(JSON.parse(last ?? '')).toMatchObject({ topic, partition: 0, offset: 3, key: 'k3', value: 'ü', headers: { source: 'test' } })
  })

  it('delay records', async () => {
    const topic = await createTopic('delayed')
    expect(await cli(['produce', topic, '--delay', '100ms'], 'soon')).toMatchObject({ code: 0 })
    // Wait for the delivery. If the second command starts after its due time, its record is written at once and could arrive first.
    await cli(['consume', topic, '--offset', 'start', '-n', '1'])
    const atMs = Date.now() + 1000
    expect(await cli(['produce', topic, '--deliver-at', new Date(atMs).toISOString()], 'later')).toMatchObject({ code: 0 })
    expect((await cli(['consume', topic, '--offset', 'start', '-n', '2'])).stdout).toBe('soon\nlater\n')
    expect(await cli(['produce', topic, '--delay', '15'], 'x')).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/--delay is 15, without a unit/),
    })
  })

  it('preserve binary values', async () => {
    const topic = await createTopic('binary')
    const line = Buffer.from([0xff, 0x00, 0x80, 0x0a])
    await cli(['produce', topic, '--encoding', 'bytes'], line)
    const consumer = startCli(['consume', topic, '-e'], { env: env() })
    expect(await buffer(consumer.stdout as Readable)).toEqual(line)
  })

  it('read Windows text files, and report an ambiguous encoding', async () => {
    const topic = await createTopic('windows')
    await cli(['produce', topic, '--key-separator', ':'], '\uFEFFc1:grün\r\n\r\n')
    await cli(['produce', topic, '--key-separator', ':'], Buffer.from('\uFEFFc2:rot\r\n', 'utf16le'))
    expect((await cli(['consume', topic, '-e', '-f', '%k=%v\\n'])).stdout).toBe('c1=grün\nc2=rot\n')
    const unmarked = Buffer.from('c3:blau\r\n', 'utf16le')
    expect(await cli(['produce', topic], unmarked)).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/standard input contains NUL bytes.*--encoding .*utf-16le.*\[USAGE\]/),
    })
    await cli(['produce', topic, '--encoding', 'utf-16le'], unmarked)
    expect((await cli(['consume', topic, '--offset', '-1', '-e'])).stdout).toBe('c3:blau\n')
  })

  it('send whole files unchanged, and tombstones', async () => {
    const topic = await createTopic('whole')
    const directory = mkdtempSync(join(tmpdir(), 'tidemark-whole-'))
    try {
      const content = Buffer.from('\uFEFFone\r\ntwo\n\0')
      writeFileSync(join(directory, 'a.bin'), content)
      const sent = await cli(['produce', topic, join(directory, 'a.bin'), '-', '-k', 'file'], 'from\na pipe\n')
      expect(sent).toMatchObject({ code: 0, stderr: expect.stringMatching(/^2 records sent/) })
      await cli(['produce', topic, '--key-separator', ':', '--tombstone'], 'file:\n')
      const printed = (await cli(['consume', topic, '-e', '--json'])).stdout.trimEnd().split('\n')
      expect(printed.map((line) => JSON.parse(line) as unknown)).toMatchObject([
        { topic, partition: 0, offset: 0, key: 'file', value: content.toString(), headers: {} },
        { offset: 1, key: 'file', value: 'from\na pipe\n' },
        { offset: 2, key: 'file', value: null },
      ])
      expect(await cli(['produce', topic, join(directory, 'none')])).toMatchObject({
        code: 2,
        stderr: expect.stringContaining('cannot be read'),
      })
      expect(await cli(['produce', topic, 'a', '--key-separator', ':'])).toMatchObject({
        code: 2,
        stderr: expect.stringMatching(/apply only to line input/),
      })
    } finally {
      rmSync(directory, { recursive: true })
    }
  })

  it('read every topic that matches --regex, and with a group also topics that are created later', async () => {
    for (const topic of ['eu-orders', 'us-orders', 'bills']) await cli(['produce', await createTopic(topic)], `of ${topic}\n`)
    const found = await cli(['consume', '--regex', '^(eu|us)-', '-e', '-f', '%t %v\\n'])
    expect(found.stdout.split('\n').toSorted()).toEqual(['', 'eu-orders of eu-orders', 'us-orders of us-orders'])
    expect(await cli(['consume', '--regex', 'nothing', '-e'])).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(/no topic matches nothing/),
    })
    expect(await cli(['consume', '--regex', '(', '-e'])).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/regular expression.*\[USAGE\]/),
    })
    expect(await cli(['consume', '*-orders', '-e'])).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/is not a topic name; pass --regex/),
    })

    const member = startCli(['consume', '--regex', 'orders$', '-g', 'all', '--offset', 'start', '-f', '%t %v\\n'], { env: env() })
    const ended = finished(member)
    await untilPrinted(member, /us-orders of us-orders[^]*eu-orders|eu-orders of eu-orders[^]*us-orders/)
    const arrived = untilPrinted(member, /late-orders of late-orders/)
    await cli(['produce', await createTopic('late-orders')], 'of late-orders\n')
    await arrived
    member.kill('SIGINT')
    expect((await ended).code).toBe(130)
  })

  it('stream a hundred thousand lines, in order', async () => {
    const topic = await createTopic('many')
    const lines = Array.from({ length: 100_000 }, (_, number) => `line ${number}\n`).join('')
    expect(await cli(['produce', topic, '--compression', 'zstd', '-q'], lines)).toEqual({ code: 0, stdout: '', stderr: '' })
    expect((await cli(['consume', topic, '-e'])).stdout === lines).toBe(true)
  })

  it.each([
    [
      ['--offset', 'start', '-n', '2'],
      [0, 1],
    ],
    [
      ['--offset', '3:5'],
      [3, 4],
    ],
    [
      ['--offset', '+8', '-e'],
      [8, 9],
    ],
    [
      ['--offset', '-2', '-e'],
      [8, 9],
    ],
    [
      ['--offset', ':2'],
      [0, 1],
    ],
    [['--offset', '50', '-e'], []],
    [
      ['--offset', '8:50', '-e'],
      [8, 9],
    ],
    [['--offset', '@-1h:end', '-n', '1'], [0]],
    [['-e', '-n', '0'], []],
  ])('read %j', async (args, offsets) => {
    const { code, stdout } = await cli(['consume', 'ten', ...args])
    expect({ code, offsets: stdout.split('\n').slice(0, -1).map(Number) }).toEqual({ code: 0, offsets })
  })

  it('read from a date, interpret it as UTC in any time zone, and print the resulting time', async () => {
    const topic = await createTopic('dated')
    await cli(['topic', 'alter', topic, '-c', 'retention.ms=unlimited'])
    const tm = await node().connect()
    for (const at of ['2024-12-14T23:30:00Z', '2024-12-15T00:30:00Z', '2024-12-15T05:30:00Z'])
      await tm.producer().send(topic, { value: at, timestamp: Date.parse(at) })
    const inNewYork = { env: { ...env(), TZ: 'America/New_York' } }
    const read = (offset: string) => runCli(['consume', topic, '--offset', offset, '-e'], inNewYork)
    const expected = { code: 0, stdout: '2024-12-15T00:30:00Z\n2024-12-15T05:30:00Z\n', stderr: 'reading from 2024-12-15T00:00:00.000Z\n' }
    expect(await read('@2024-12-15')).toEqual(expected)
    expect(await read('@2024-12-15T00:00:00')).toEqual(expected)
    expect(await read('@2024-11-31')).toMatchObject({ code: 2, stderr: expect.stringMatching(/"2024-11-31" does not exist.*\[USAGE\]/) })
  })

  it('print exactly the records of a time range, even if some arrived late', async () => {
    const topic = await createTopic('late')
    const timeOf = (minute: number): number => Date.now() - 3_600_000 + minute * 60_000
    const [from, to] = [timeOf(20), timeOf(40)]
    const records = [timeOf(10), timeOf(30), timeOf(12), to, from].map((timestamp, at) => ({ value: `${at}`, timestamp }))
    await (await node().connect()).producer().send(topic, records)
    expect((await cli(['consume', topic, '--offset', `@${from}:${to}`])).stdout).toBe('1\n4\n')
    expect((await cli(['consume', topic, '--offset', `@${from}`, '-e'])).stdout).toBe('1\n3\n4\n')
  })

  it('read only the requested partitions, and report unknown ones', async () => {
    const topic = await createTopic('parts', 3)
    for (const partition of ['0', '1', '2']) await cli(['produce', topic, '-p', partition], `in ${partition}\n`)
    expect((await cli(['consume', topic, '-p', '1,1', '-e'])).stdout).toBe('in 1\n')
    await cli(['produce', topic, '-p', '1'], 'more\nand more\n')
    expect((await cli(['consume', topic, '--offset', '2', '-n', '1'])).stdout).toBe('and more\n')
    expect((await cli(['consume', topic, '--offset', '0:1'])).stdout.split('\n').toSorted()).toEqual(['', 'in 0', 'in 1', 'in 2'])
    expect(await cli(['consume', topic, '-p', '7', '-e'])).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(/\[UNKNOWN_PARTITION\]/),
    })
    expect(await cli(['produce', topic, '-p', '7'], 'x\n')).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(/\[UNKNOWN_PARTITION\]/),
    })
  })

  it('send the lines before an invalid line, and report its number', async () => {
    const topic = await createTopic('half')
    expect(await cli(['produce', topic, '--key-separator', ':'], 'a:1\nb\n')).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/line 2 has no key separator ":": "b"/),
    })
    expect((await cli(['consume', topic, '-e'])).stdout).toBe('1\n')
  })

  it('exit at the first rejected record, even if the input is still open', async () => {
    const topic = await createTopic('refusing')
    await cli(['produce', topic], 'before\n')
    await cli(['topic', 'alter', topic, '-c', 'cleanup.policy=compact'])
    const producer = startCli(['produce', topic], { env: env() })
    const ended = finished(producer)
    producer.stdin?.write('without a key\n')
    expect(await ended).toEqual({ code: 1, stdout: '', stderr: expect.stringMatching(/^error: .*\[INVALID_RECORD\].*\n$/) })
    expect((await cli(['consume', topic, '-e'])).stdout).toBe('before\n')
  })

  it('exit with the status that matches the error', async () => {
    const topic = await createTopic('small')
    await cli(['topic', 'alter', topic, '-c', 'max.message.bytes=2KiB'])
    expect(await cli(['produce', topic], `${'x'.repeat(5000)}\n`)).toMatchObject({
      code: 1,
      stderr: expect.stringMatching(/\[RECORD_TOO_LARGE\]/),
    })
    expect(await cli(['produce', 'nowhere'], 'x\n')).toMatchObject({ code: 3, stderr: expect.stringMatching(/\[UNKNOWN_TOPIC\]/) })
    expect(await cli(['produce', topic, '-f', '/nonexistent/file'])).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/cannot be read.*\[USAGE\]/),
    })
  })

  it('follow new records until interrupted, then exit with status 130', async () => {
    const topic = await createTopic('follow')
    await cli(['produce', topic], 'old\n')
    const consumer = startCli(['consume', topic, '--offset', 'start'], { env: env() })
    const ended = finished(consumer)
    await untilPrinted(consumer, /old/)
    const arrived = untilPrinted(consumer, /new/)
    await cli(['produce', topic], 'new\n')
    await arrived
    consumer.kill('SIGINT')
    expect(await ended).toEqual({ code: 130, stdout: 'old\nnew\n', stderr: '' })
  })

  it('exit silently when standard output is closed', async () => {
    const topic = await createTopic('pipe')
    await cli(['produce', topic], `${'x'.repeat(1000)}\n`.repeat(5000))
    const consumer = startCli(['consume', topic, '--offset', 'start'], { env: env() })
    const ended = finished(consumer)
    consumer.stdout?.once('data', () => consumer.stdout?.destroy())
    expect(await ended).toMatchObject({ code: 0, stderr: '' })
  })
})

it('produce and consume create topics when automatic topic creation is enabled', async () => {
  await using creating = await startTidemark({ config: { autoCreateTopics: true } })
  const options = { env: { ...env(), TIDEMARK_BOOTSTRAP: creating.address } }
  expect(await runCli(['produce', 'written'], { ...options, input: 'x\n' })).toMatchObject({ code: 0 })
  expect(await runCli(['consume', 'written', '-e'], options)).toMatchObject({ code: 0, stdout: 'x\n' })
  expect(await runCli(['consume', 'read', '--offset', '@-1h', '-e'], options)).toMatchObject({ code: 0, stdout: '' })
  const member = startCli(['consume', 'grouped', '-g', 'g', '--offset', 'start', '-n', '1'], options)
  const ended = finished(member)
  const { admin } = await creating.connect()
  const isThere = async (): Promise<boolean> => (await admin.listTopics()).some(({ name }) => name === 'grouped')
  while (member.exitCode === null && !(await isThere())) await new Promise((resolve) => setTimeout(resolve, 100))
  await runCli(['produce', 'grouped'], { ...options, input: 'y\n' })
  expect(await ended).toMatchObject({ code: 0, stdout: 'y\n' })
})
