import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { type Finished, finished, NO_CONTEXTS, runCli, startCli, untilPrinted } from './support.ts'
import { useNode } from './node.ts'

const { cli, env, json, createTopic, node } = useNode()

describe('cluster config', () => {
  it('validates, sets, shows and resets a default', async () => {
    const change = ['cluster', 'config', '-c', 'log.retention.ms=30d']
    const builtIn = { key: 'retention.ms', value: '7d', source: 'default' }
    expect(await cli([...change, '--dry-run'])).toMatchObject({ code: 0, stdout: '' })
    expect(await json('cluster', 'config')).toContainEqual(builtIn)
    expect(await json(...change)).toEqual([{ key: 'retention.ms', value: '30d', source: 'cluster' }])
    expect(await cli([...change, '--node', '1'])).toMatchObject({ code: 2, stderr: expect.stringContaining('for node 1 alone') })
    expect(await json('cluster', 'config', '--reset', 'retention.ms', '--yes')).toEqual([])
  })

  it('requires confirmation for a change that deletes records, and shows the parsed value', async () => {
    const asks = async (change: readonly string[], effect: string): Promise<void> =>
      expect(await cli(['cluster', 'config', ...change])).toMatchObject({ code: 2, stderr: expect.stringContaining(`delete ${effect}`) })
    await asks(['-c', 'log.retention.ms=30'], 'records older than 30ms in every topic')
    await asks(['-c', 'retention.bytes=1GiB'], 'the oldest records beyond 1GiB')
    await asks(['-c', 'cleanup.policy=compact'], 'all but the newest record')
    expect(await json('cluster', 'config', '-c', 'retention.ms=unlimited', '-c', 'cleanup.policy=')).toHaveLength(2)
    await asks(['--reset', 'log.retention.ms'], 'records older than 7d')
    await json('cluster', 'config', '--reset', 'retention.ms', '--yes')
    await asks(['--reset', 'cleanup.policy'], 'records older than 7d')
    expect(await json('cluster', 'config', '--reset', 'cleanup.policy', '--yes')).toEqual([])
  })

  it('is listed by `topic config` as the source of an inherited setting', async () => {
    await json('topic', 'create', 'inheriting', '-c', 'segment.ms=1d')
    await json('cluster', 'config', '-c', 'retention.ms=30d', '-c', 'segment.ms=2d')
    const settings = await json('topic', 'config', 'inheriting')
    await json('cluster', 'config', '--reset', 'retention.ms', '--reset', 'segment.ms', '--yes')
    expect(settings).toContainEqual({ key: 'segment.ms', value: '1d', source: 'topic' })
    expect(settings).toContainEqual({ key: 'retention.ms', value: '30d', source: 'cluster' })
    expect(settings).toContainEqual({ key: 'cleanup.policy', value: 'delete', source: 'default' })
    expect(await cli(['topic', 'config', 'missing'])).toMatchObject({ code: 3, stderr: expect.stringContaining('[UNKNOWN_TOPIC]') })
  })
})

describe('topic', () => {
  it('creates, describes, changes, grows, lists and deletes', async () => {
    expect(await json('topic', 'create', 'life', '-p', '2', '-c', 'retention.ms=1d')).toMatchObject([{ topic: 'life', partitions: 2 }])
    expect((await cli(['topic', 'create', 'life'])).stderr).toMatch(/\[TOPIC_ALREADY_EXISTS\]/)
    const repeat = (flags: string) => cli(['topic', 'create', 'life', '--if-not-exists', ...flags.split(' ')])
    const exists = 'topic life already exists; its settings were not changed\n'
    expect(await repeat('-p 2 -r 1 -c retention.ms=24h -c durability=fsync')).toMatchObject({ code: 0, stdout: '', stderr: exists })
    expect(await repeat('-p 9 -r 3 -c cleanup.policy=compact')).toMatchObject({
      code: 0,
      stderr: `${exists}warning: the existing topic differs: partitions is 2, not 9; replicas is 1, not 3; cleanup.policy is delete, not compact\n`,
    })
    expect((await repeat('-c retention.mss=1d')).stderr).toMatch(/\[INVALID_CONFIG\]/)
    expect((await cli(['topic', 'create', 'a/b', '--if-not-exists'])).stderr).toMatch(/\[INVALID_TOPIC_NAME\]/)
    expect(await json('topic', 'alter', 'life', '-c', 'retention.bytes=1GiB', '--reset', 'retention.ms')).toMatchObject([
      { key: 'retention.bytes' },
    ])
    expect(await cli(['topic', 'grow', 'life', '-p', '3'])).toMatchObject({ code: 0, stdout: '', stderr: 'life has 3 partitions\n' })
    expect(await json('topic', 'describe', 'life')).toMatchObject({
      topic: 'life',
      partitions: [{ partition: 0 }, { partition: 1 }, { partition: 2 }],
    })
    expect((await cli(['topic', 'list'])).stdout).toMatch(/^topic +partitions +replicas +configs\n(.*\n)*life +3 +1 +retention\.bytes=/)
    expect(await cli(['topic', 'delete', 'life', '--yes'])).toMatchObject({ code: 0, stderr: 'life deleted\n' })
    expect(await cli(['topic', 'describe', 'life'])).toMatchObject({
      code: 3,
      stdout: '',
      stderr: expect.stringMatching(/\[UNKNOWN_TOPIC\]/),
    })
  })

  it('creates nothing with --dry-run, and rejects invalid names and settings', async () => {
    expect(await json('topic', 'create', 'dry', '--dry-run')).toEqual([{ topic: 'dry', partitions: 1, replicas: 1 }])
    expect(await cli(['topic', 'describe', 'dry'])).toMatchObject({ code: 3 })
    expect(await cli(['topic', 'create', 'bad name'])).toMatchObject({ code: 2, stderr: expect.stringMatching(/\[INVALID_TOPIC_NAME\]/) })
    expect(await cli(['topic', 'create', 'x', '-c', 'retention.mss=1'])).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/did you mean retention\.ms\?/),
    })
  })
})

describe('inspection', () => {
  it('shows offsets', async () => {
    const topic = await createTopic('looked-at', 2)
    await cli(['produce', topic, '-p', '1'], 'a\nb\n')
    expect(await json('offsets', topic)).toMatchObject([
      { partition: 0, earliest: 0, latest: 0, records: 0 },
      { partition: 1, earliest: 0, latest: 2, highWatermark: 2, records: 2 },
    ])
  })

  it('shows cluster status and health', async () => {
    expect(await json('cluster', 'status')).toMatchObject({
      clusterId: node().clusterId,
      nodes: [{ nodeId: 1, port: node().port, alive: true }],
    })
    expect(await cli(['cluster', 'health', '--wait', '1m', '-o', 'json'])).toMatchObject({
      code: 0,
      stdout: expect.stringMatching(/"healthy"/),
    })
  })

  it('lists topic names for completion', async () => {
    await createTopic('completed')
    expect((await cli(['complete', '--', 'topic', 'describe'])).stdout.split('\n')).toContain('completed')
  })
})

describe('bench', () => {
  it.each(['produce', 'consume', 'e2e'])('%s creates its own topic and deletes it afterwards', async (kind) => {
    const few = kind === 'e2e' ? ['--duration', '300ms', '--rate', '500'] : ['--records', '2000']
    const row = (await json('bench', kind, ...few, '--topic', `bench-${kind}`)) as { records: number }
    expect(row.records).toBe(kind === 'e2e' ? 150 : 2000)
    expect(await cli(['topic', 'describe', `bench-${kind}`])).toMatchObject({ code: 3 })
  })

  it('exits with status 130 when interrupted while sending', async () => {
    const topic = 'bench-interrupted'
    const bench = startCli(['bench', 'e2e', '--duration', '1h', '--topic', topic], { env: env() })
    const ended = finished(bench)
    const { admin } = await node().connect()
    const isFilled = (): Promise<boolean> =>
      admin.offsets(topic).then(
        (offsets) => offsets.some(({ highWatermark }) => highWatermark > 0n),
        () => false,
      )
    while (!(await isFilled())) await new Promise((resolve) => setImmediate(resolve))
    bench.kill('SIGINT')
    expect(await ended).toMatchObject({ code: 130, stdout: '' })
  })

  it('consume --keep reads an existing topic, and fills a missing one first', async () => {
    const topic = await createTopic('bench-kept')
    await cli(['produce', topic], 'a\nb\n')
    expect(await json('bench', 'consume', '--keep', '--topic', topic)).toMatchObject({ records: 2 })
    expect(await json('bench', 'consume', '--keep', '--topic', 'bench-new', '--records', '500')).toMatchObject({ records: 500 })
    expect(await json('bench', 'consume', '--keep', '--topic', 'bench-new', '--records', '7')).toMatchObject({ records: 500 })
  })
})

describe('dev and log', () => {
  it('dev keeps its data across restarts and shuts down cleanly, and log verify accepts the data', async () => {
    const cwd = mkdtempSync(join(tmpdir(), 'tidemark-dev-'))
    try {
      writeFileSync(join(cwd, 'tidemark.yaml'), 'listen: 127.0.0.1:0\n')
      const first = await startDev(cwd)
      const at = (address: string): { readonly env: Record<string, string> } => ({ env: { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: address } })
      await runCli(['topic', 'create', 'kept'], at(first.address))
      await runCli(['produce', 'kept'], { ...at(first.address), input: 'a\nb\n' })
      expect(await first.stop()).toMatchObject({ code: 0, stderr: '' })
      const second = await startDev(cwd)
      expect((await runCli(['consume', 'kept', '-e'], at(second.address))).stdout).toBe('a\nb\n')
      expect(await second.stop()).toMatchObject({ code: 0 })
      expect(await runCli(['log', 'verify', 'tidemark-data'], { cwd })).toMatchObject({ code: 0 })
    } finally {
      rmSync(cwd, { recursive: true, force: true })
    }
  })
})

interface Dev {
  readonly address: string
  stop(): Promise<Finished>
}

async function startDev(cwd: string): Promise<Dev> {
  const child = startCli(['dev'], { cwd, env: NO_CONTEXTS })
  const ended = finished(child)
  const welcome = await untilPrinted(child, /Metrics/)
  expect(welcome.match(/^ {2}\S.*(topic create|produce|consume) hello/gm)).toHaveLength(3)
  return {
    address: /runs at (\S+);/.exec(welcome)?.[1] ?? '',
    stop() {
      child.kill('SIGTERM')
      return ended
    },
  }
}
