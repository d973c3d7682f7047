/** State, timers and time in processors, their errors, and their state files. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { json, type ProcessorHandlers, type Tidemark, topic } from '../../../client/index.ts'
import { isFrom, join as joinTopics, lookup, sessions, tumbling } from '../../../client/streams/index.ts'
import { startTidemark } from '../../../testing/index.ts'
import { Bucket } from '../archive/archive-support.ts'
import { failureOf, fromAllNodes, times } from '../jobs/job-support.ts'
import { recordsOf } from '../outbox/support.ts'
import { OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'

const HOUR_MS = 3_600_000
let count = 0

type Handlers = ProcessorHandlers<string, number, unknown>

/** The value of an input record is its event time. */
async function open(tm: Tidemark, partitions = 1) {
  const name = `p${count++}`
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-state-'))
  const [In, Out] = [topic(name, { key: 'string', value: json<number>() }), topic(`${name}.out`, { key: 'string', value: json() })]
  for (const one of [In, Out]) await tm.admin.createTopic(one, { partitions })
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const read = (from: string, client = tm) => recordsOf(client, from)
  const start = (handlers: Handlers, options: object = {}, client = tm) => {
    const processor = client.processor(In, { group: name, directory, time: ({ value }) => value, grace: 0, idle: '1h', ...options })
    onTestFinished(() => processor.close())
    return { processor, failure: failureOf(processor.run(handlers)) }
  }
  /** Counts the records of each key, and sends each count. */
  const counter: Handlers = {
    record({ key }, { state, tx }) {
      state.set(Number(state.get() ?? 0) + 1)
      return tx.send(Out, { key, value: state.get() })
    },
    tombstone: (_, { state }) => state.delete(),
  }
  const send = (key: string, value: number | null = 1, client = tm) => client.producer().send(In, { key, value })
  const until = (records: readonly string[], client = tm) => expect.poll(() => read(Out.name, client)).toEqual(records)
  const counts = { initial: () => 0, add: (sum: number) => sum + 1, to: Out }
  return { name, directory, In, Out, read, start, counter, send, until, counts }
}

const windowOf = (key: string, start: number, end: number, value: number): string => `${key}=${JSON.stringify({ start, end, value })}`

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const shared = shareCluster(deploy)

  it('counts each record once, across members and a damaged state file', async () => {
    const { name, directory, In, Out, start, counter, read } = await open(shared().tm, 3)
    const send = () =>
      shared()
        .tm.producer()
        .send(
          In,
          times(100, (at) => ({ key: `${at % 5}`, value: 1 })),
        )
    const until = (total: number) =>
      expect.poll(async () => (await read(Out.name)).sort()).toEqual(times(total, (at) => `${at % 5}=${Math.floor(at / 5) + 1}`).sort())
    const first = start(counter).processor
    await send()
    await until(100)
    const second = start(counter).processor
    await send()
    await expect.poll(() => [first, second].map((one) => one.partitions().length).sort((a, b) => a - b)).toEqual([1, 2])
    await until(200)
    await Promise.all([first.close(), second.close()])
    for (const partition of '012') writeFileSync(join(directory, `${name}.state`, `${partition}.sqlite`), 'not a database'.repeat(1000))
    start(counter)
    await send()
    await until(300)
  })

  it('closes the last window of an idle input, and sets a late record aside', async () => {
    const { name, start, send, until, read, counts } = await open(shared().tm)
    for (const at of [1000, 1050, 1150, 1010]) await send('a', at)
    const { processor } = start(tumbling(100, counts), { idle: 100 })
    await until([windowOf('a', 1000, 1100, 2), windowOf('a', 1100, 1200, 1)])
    expect(await read(`${name}.late`)).toEqual(['a=1010'])
    expect(processor.partitions()).toMatchObject([{ partition: 0, late: 1, restoring: undefined }])
    expect(await fromAllNodes(shared(), '/metrics')).toContain(`tidemark_processor_late_records{group="${name}",partition="0"} 1`)
  })

  it("is not made late by one key's clock, and merges two sessions with a record that comes last", async () => {
    const { name, start, send, read, Out, counts } = await open(shared().tm)
    const now = Date.now()
    for (const [key, at] of [
      ['a', now - 30],
      ['fast', now + 1000 * HOUR_MS],
      ['a', now - 10],
      ['a', now - 20],
    ] as const)
      await send(key, at)
    start(sessions(10, { ...counts, merge: (a, b) => a + b }), { idle: 100, grace: 3000 })
    await expect.poll(() => read(Out.name)).toEqual([windowOf('a', now - 30, now - 10, 3)])
    expect(await read(`${name}.late`)).toEqual([])
  })

  it('commits the records before one that fails, and names a record without a valid time', async () => {
    const { name, start, send, counter, until } = await open(shared().tm)
    for (const value of [1, 2, 3, 4, -1]) await send('a', value)
    const failing: Handlers = {
      async record(message, context) {
        await counter.record(message, context)
        if (message.value === 3) throw Object.assign(new Error('three'), { code: 'OWN' })
      },
    }
    using emitted = vi.spyOn(process, 'emitWarning')
    expect(await start(failing).failure).toBe('OWN: three')
    expect(emitted.mock.calls.map(([message]) => String(message)).join()).toContain(
      `processor ${name}: it stops at the record ${name}-0 at offset 2`,
    )
    await until(['a=1', 'a=2'])
    expect(await start(counter).failure).toContain(`INVALID_TIMESTAMP: the record ${name}-0 at offset 4 has no valid time: it is -1`)
    await until(['a=1', 'a=2', 'a=3', 'a=4'])
  })

  it('refuses inputs that do not match, and stops when its input grows', async () => {
    const { tm } = shared()
    const { name, In, directory, start, send, counter, until } = await open(tm)
    const other = (await open(tm, 2)).In
    expect(await failureOf(tm.processor([In, other], { group: name, directory }).run(counter))).toContain(`${other.name} has 2 partitions`)
    const { failure } = start(counter)
    await send('a')
    await until(['a=1'])
    await tm.admin.growTopic(name, 2)
    await send('a')
    expect(await failure).toContain('has 2 partitions, but the state in')
    await until(['a=1'])
  })

  it('stops at a key in the wrong partition, instead of splitting its state', async () => {
    const { In, start, counter } = await open(shared().tm, 2)
    await shared()
      .tm.producer()
      .send(
        In,
        times(2, (partition) => ({ key: 'a', value: 1, partition })),
      )
    expect(await start(counter).failure).toMatch(/^INVALID_RECORD.*is not in the partition that murmur2 gives its key/)
  })

  it('passes event times on, and waits for every partition that feeds it a backlog', async () => {
    const { tm } = shared()
    const [first, second] = [await open(tm, 4), await open(tm)]
    const baseMs = (Math.floor(Date.now() / HOUR_MS) - 48) * HOUR_MS
    await tm.producer().send(
      first.In,
      times(600, (at) => ({ key: `${at % 20}`, value: baseMs + at * 18_000 })),
    )
    const regroup: Handlers = { record: (_, { tx }) => tx.send(second.In, { key: 'all', value: 0 }) }
    second.start(tumbling('1h', second.counts), { time: undefined, grace: '1m', idle: '2s' })
    first.start(regroup)
    await second.until(times(2, (hour) => windowOf('all', baseMs + hour * HOUR_MS, baseMs + (hour + 1) * HOUR_MS, 200)))
    expect(await second.read(`${second.name}.late`)).toEqual([])
    const [result] = await Array.fromAsync(tm.consumer(second.Out, { start: 'earliest', end: 'now' }))
    expect(result!.timestamp).toBe(baseMs + HOUR_MS - 1)
  })

  it('closes the windows of a routed backlog under constant traffic, and after a restart', async () => {
    const { tm } = shared()
    const [source, { name, In, start, counts, read, Out }] = [await open(tm, 4), await open(tm)]
    const baseMs = (Math.floor(Date.now() / HOUR_MS) - 48) * HOUR_MS
    const sendAt = (atMs: number[]) =>
      tm.producer().send(
        source.In,
        atMs.map((value, at) => ({ key: `${at % 20}`, value })),
      )
    await sendAt(times(600, (at) => baseMs + at * 18_000))
    await tm.admin.routes.create(`${name}.route`, { from: source.name, to: In.name, start: 'earliest' })
    const { processor } = start(tumbling('1h', counts), { grace: '1m' })
    await expect.poll(async () => (await tm.admin.groups.offsets(name))[0]?.offset).toBeGreaterThanOrEqual(600n)
    await processor.close()
    start(tumbling('1h', counts), { grace: '1m', idle: '2s' })
    const counted = async () => (await read(Out.name)).reduce((sum, text) => sum + JSON.parse(text.split('=')[1]!).value, 0)
    await expect.poll(counted).toBe(400)
    await expect.poll(() => sendAt(times(20, () => baseMs + 5 * HOUR_MS)).then(counted)).toBe(600)
    expect(await read(`${name}.late`)).toEqual([])
    await tm.admin.routes.delete(`${name}.route`)
  })

  it('refuses offsets that do not belong to its state, and starts over once both are reset', async () => {
    const { tm } = shared()
    const { name, start, send, counter, until } = await open(tm)
    const runUntil = async (records: readonly string[]): Promise<void> => {
      const { processor } = start(counter)
      await until(records)
      await processor.close()
    }
    await send('a')
    await runUntil(['a=1'])
    await tm.admin.groups.resetOffsets(name, 'earliest')
    const refusing: Handlers = { record: () => Promise.reject(new Error('a record was processed again')) }
    expect(await start(refusing).failure).toContain('its state includes the records up to 1; reset it to 1')
    await send('a')
    await tm.admin.groups.resetOffsets(name, 'latest')
    await send('a')
    await runUntil(['a=1', 'a=2'])
    await tm.admin.deleteTopic(`${name}.state`)
    expect(await start(counter).failure).toContain('lacks the state for offset 3')
    await tm.admin.groups.resetOffsets(name, 'earliest')
    await runUntil(['a=1', 'a=2', 'a=1', 'a=2', 'a=3'])
    await send('a')
    await tm.admin.deleteRecords(name, 0, 'all')
    expect(await start(counter).failure).toMatch(/^OFFSET_OUT_OF_RANGE/)
  })

  it.runIf(isSecured)('needs only the documented permissions, and stops without a trace when one is revoked', async () => {
    const { name, Out, start, send, counter, until } = await open(shared().tm)
    const { token } = await shared().createUser(name, [
      { operation: 'read', topic: name },
      { operation: 'read', group: name },
      { operation: 'write', topic: Out.name },
      ...(['create', 'read', 'write'] as const).map((operation) => ({ operation, topic: `${name}.state` })),
      ...(['create', 'write'] as const).map((operation) => ({ operation, topic: `${name}.late` })),
    ])
    const { failure } = start(counter, {}, await shared().connect({ auth: { token } }))
    await send('a')
    await until(['a=1'])
    await shared().admin.admin.rules.remove([{ user: name, resource: { topic: Out.name } }])
    await shared().untilInSync()
    await send('a')
    expect(await failure).toMatch(/^TOPIC_AUTHORIZATION_FAILED/)
    start(counter)
    await until(['a=1', 'a=2'])
  })

  it('merges its inputs by time, and reads a table', async () => {
    const { tm } = shared()
    const [{ name, In, Out, directory, send, until }, other] = [await open(tm), await open(tm)]
    for (const at of [1, 4, 5]) await send('a', at)
    for (const at of [2, 3, 6]) await other.send('b', at)
    await tm.admin.createTopic(`${name}.names`, { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
    await using names = await tm.table(topic(`${name}.names`, { key: 'string', value: 'string' }))
    await names.set('own', 'Ada')
    await using processor = tm.processor([In, other.In], { group: name, directory, time: ({ value }) => value })
    void processor.run(
      lookup(names, { key: (message) => (isFrom(message, In) ? 'own' : 'other'), value: (at, row) => `${at}${row ?? ''}`, to: Out }),
    )
    await until(['a="1Ada"', 'b="2"', 'b="3"', 'a="4Ada"', 'a="5Ada"', 'b="6"'])
  })
})

describe('one node', () => {
  const shared = shareCluster(OPEN_NODE.deploy)

  it('joins the records behind one from the future', async () => {
    const [{ name, In, Out, directory, send, until }, other] = [await open(shared().tm), await open(shared().tm)]
    await send('fast', Date.now() + 1000 * HOUR_MS)
    const pairs: string[] = []
    for (const key of 'abc') {
      const at = Date.now()
      await Promise.all([send(key, at), other.send(key, at)])
      pairs.push(`${key}=0`)
      await expect.poll(() => Date.now()).toBeGreaterThan(at + 600)
    }
    await using processor = shared().tm.processor([In, other.In], { group: name, directory, grace: 500, time: ({ value }) => value })
    void processor.run(joinTopics(In, other.In, { within: 1, value: (left, right) => left - right, to: Out }))
    await until(pairs)
  })

  it.each<[string, Handlers['record'], string]>([
    ['a timer throws', (_, { timers }) => timers.set(0), 'OWN: timer'],
    ['state is too large', (_, { state }) => state.set('x'.repeat(1_200_000)), 'RECORD_TOO_LARGE: the state of key "b" has 1200002 bytes'],
  ])('commits the earlier records if %s', async (_, record, message) => {
    const { start, send, counter, until } = await open(shared().tm)
    for (const key of 'aab') await send(key)
    const timer = () => Promise.reject(Object.assign(new Error('timer'), { code: 'OWN' }))
    const { failure } = start({ timer, record: (one, context) => (one.key === 'a' ? counter.record(one, context) : record(one, context)) })
    expect(await failure).toContain(message)
    await until(['a=1', 'a=2'])
  })

  it('refuses a missing group, a join without one of its topics, and a duration as the time of a timer', async () => {
    const { tm } = shared()
    const [{ In, Out, start, send }, other] = [await open(tm), await open(tm)]
    expect(() => tm.processor(In, {} as never)).toThrow(expect.objectContaining({ code: 'INVALID_GROUP_ID' }))
    const joined = joinTopics(In, other.In, { within: 1, unmatched: true, value: (left) => left, to: Out })
    expect(await start(joined).failure).toContain(`USAGE: the join needs topic ${other.name}`)
    await send('a', Date.now())
    expect(await start({ record: (_, { timers }) => timers.set(HOUR_MS), timer() {} }).failure).toContain('looks like a duration')
  })

  it('names the record of a handler that does not return', async () => {
    const { name, start, send } = await open(shared().tm)
    await send('a')
    const { failure } = start({ record: () => new Promise(() => {}) }, { stallTimeout: '1s' })
    expect(await failure).toContain(`STALLED: the handler of the record ${name}-0 at offset 0`)
  })
})

it('fires timers and closes windows when the clock of a test node is advanced', async () => {
  await using node = await startTidemark()
  await using tm = await node.connect()
  const { start, send, until, counts } = await open(tm)
  const now = Date.now()
  start(tumbling('1h', counts), { grace: '1h' })
  await send('a', now)
  await node.advanceTime('3h')
  await until([windowOf('a', now - (now % HOUR_MS), now - (now % HOUR_MS) + HOUR_MS, 1)])
})

it('does not trust a stale state file whose tombstones were compacted away', async () => {
  const { tm } = await OPEN_NODE.deploy({ settings: { compactionCheckMs: 50, retentionCheckMs: 50 } })
  const { name, directory, start, send, counter, until, read } = await open(tm)
  const configs = { 'cleanup.policy': 'compact', 'delete.retention.ms': '1', 'segment.ms': '1', 'min.cleanable.dirty.ratio': '0.01' }
  await tm.admin.createTopic(`${name}.state`, { partitions: 1, configs })
  const first = start(counter).processor
  await send('a')
  await until(['a=1'])
  await first.close()
  const second = start(counter, { directory: join(directory, 'other') }).processor
  await send('a', null)
  let sent = 0
  const hasKeyA = async () => {
    await send('b')
    sent++
    return (await read(`${name}.state`)).some((record) => record.startsWith('YQ v='))
  }
  await expect.poll(hasKeyA, { interval: 100 }).toBe(false)
  await until(['a=1', ...times(sent, (at) => `b=${at + 1}`)])
  await second.close()
  start(counter)
  await send('a')
  await until(['a=1', ...times(sent, (at) => `b=${at + 1}`), 'a=1'])
})

it('continues from a restore point, although its state file is newer', async () => {
  const options = new Bucket().options()
  const original = await OPEN_NODE.deploy(options)
  const { directory, start, send, counter, until } = await open(original.tm)
  const { processor } = start(counter)
  await send('a')
  await until(['a=1'])
  const { takenAt } = await original.tm.admin.archive.createPoint()
  await send('a')
  await until(['a=1', 'a=2'])
  await processor.close()
  await original.close()
  const { tm } = await OPEN_NODE.deploy(options)
  await tm.admin.archive.restoreCluster({ until: takenAt })
  // Another member goes on first, so the changelog again has as many commits as the file.
  const other = start(counter, { directory: join(directory, 'other') }, tm).processor
  await send('b', 1, tm)
  await until(['a=1', 'b=1'], tm)
  await other.close()
  start(counter, {}, tm)
  await send('a', 1, tm)
  await until(['a=1', 'b=1', 'a=2'], tm)
})
