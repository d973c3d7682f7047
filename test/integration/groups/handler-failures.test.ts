/** Failed, timed-out and interrupted handlers: their warnings, their attempts, and the order of their keys. */
import { setTimeout as sleep } from 'node:timers/promises'
import { beforeAll, describe, expect, it } from 'vitest'
import { json, type Tidemark, topic } from '../../../client/index.ts'
import { deadLetterTopic } from '../../../protocol/jobs/dead-letters.ts'
import { NEVER_MS } from '../../support/timeouts.ts'
import { captureWarnings } from '../../support/warnings.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let tm: Tidemark
  let topicCount = 0
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    tm = cluster.tm
    return () => cluster.close()
  })

  /** Creates a topic. The key of each record is the first character of its value. */
  async function filled(values: readonly string[], partitions = 1): Promise<string> {
    const name = `t${topicCount++}`
    await tm.admin.createTopic(name, { partitions })
    await tm.producer().send(
      name,
      values.map((value, at) => ({ key: value.slice(0, 1), value, partition: at % partitions })),
    )
    return name
  }

  const read = (name: string) => Array.fromAsync(tm.consumer(name, { start: 'earliest', end: 'now' }))
  const valuesOf = async (name: string): Promise<string[]> => (await read(name)).map(({ value }) => String(value)).sort()
  const statsOf = async (name: string) => (await tm.admin.queues.describe({ topic: name, group: 'g' }))[0]

  async function expectFirstAttempt(name: string): Promise<void> {
    await expect.poll(() => statsOf(name)).toMatchObject({ leased: 0, failed: 0 })
    for await (const job of tm.queue(name, { group: 'g' }).receive()) {
      expect(job.attempt).toBe(1)
      return job.ack()
    }
  }

  it('warns about failed jobs without quoting them, unless onError is set, and stores the cause', async () => {
    const warnings = captureWarnings()
    const name = await filled(['secret', '1'])
    for (const [group, options] of Object.entries({ g: {}, h: { onError() {} } })) {
      const stop = new AbortController()
      const handler = (): never => {
        stop.abort()
        throw new TypeError('fetch failed', { cause: new Error('ECONNREFUSED') })
      }
      await tm.queue(topic(name, { value: json() }), { group }).work(handler, { ...options, retry: { attempts: 1 }, signal: stop.signal })
    }
    expect(warnings).toEqual([
      expect.stringMatching(/^TIDEMARK_JOB_FAILED .* offset 0 was rejected by its codec \(SERIALIZATION_FAILED\)$/),
      expect.stringContaining(`attempt 1 of the job ${name}-0 at offset 1 failed: TypeError: fetch failed: ECONNREFUSED, at `),
    ])
    const headers = async () => (await read(deadLetterTopic(name, 'g'))).flatMap((letter) => [...letter.headers.values()].map(String))
    await expect.poll(headers).toContain('fetch failed: ECONNREFUSED')
  })

  it('warns about enqueued records that fail without onFailure', async () => {
    const warnings = captureWarnings()
    await tm.admin.createTopic('keyed', { configs: { 'cleanup.policy': 'compact' } })
    const producer = tm.producer({})
    await producer.ready({ topic: 'keyed' })
    producer.enqueue('keyed', { value: 'no key' })
    await expect(producer.close()).rejects.toMatchObject({ code: 'INVALID_RECORD' })
    expect(warnings).toEqual([expect.stringMatching(/^TIDEMARK_DELIVERY_FAILED topic keyed: an enqueued record .*INVALID_RECORD/)])
  })

  it.each([{ ordering: 'key' }, { limits: { perKey: 1 } }] as const)(
    'blocks only the key of a timed-out handler with %j',
    async (policy) => {
      const name = await filled(['a1', 'a2'])
      const [timedOut, late, stop] = [Promise.withResolvers<unknown>(), Promise.withResolvers<void>(), new AbortController()]
      const writes: string[] = []
      const working = tm.queue(name, { group: 'g' }).work(
        async ({ value, offset, attempt }) => {
          if (offset === 0n && attempt === 1) await late.promise
          if (writes.push(`${String(value)}.${attempt}`) === 4) stop.abort()
          if (String(value) === 'b') late.resolve()
        },
        { ...policy, timeout: 20, lease: NEVER_MS, retry: { backoff: 0 }, onError: timedOut.resolve, signal: stop.signal },
      )
      expect(await timedOut.promise).toMatchObject({ code: 'STALLED' })
      await tm.producer().send(name, { key: 'b', value: 'b' })
      await working
      expect(writes).toEqual(['b.1', 'a1.1', 'a1.2', 'a2.1'])
    },
  )

  describe('a graceful shutdown', () => {
    const HANDLERS: Record<string, (signal: AbortSignal, stop: AbortSignal) => unknown> = {
      'throws when its signal aborts': (signal) => sleep(NEVER_MS, 0, { signal }),
      'ignores its signal': () => new Promise(() => {}),
      "throws the reason of the application's signal": (_, stop) => stop.throwIfAborted(),
    }

    it.each(Object.entries(HANDLERS))('uses no attempt if the handler %s', async (_, handler) => {
      const warnings = captureWarnings()
      const name = await filled(['a'])
      const stop = new AbortController()
      await tm.queue(name, { group: 'g' }).work(
        (_job, { signal }) => {
          stop.abort(new Error('SIGTERM'))
          return handler(signal, stop.signal)
        },
        { retry: { attempts: 1 }, lease: NEVER_MS, closeTimeout: 10, signal: stop.signal },
      )
      await expectFirstAttempt(name)
      expect(warnings).toEqual([expect.stringMatching(/^TIDEMARK_WORK_INTERRUPTED .* offset 0 .* released/)])
    })

    it.each(['none', 'key'] as const)('of the client releases a running job unless it blocks its key: %s', async (ordering) => {
      captureWarnings()
      const [name, client] = [await filled(['a']), await cluster.connect()]
      const handler = () => new Promise(() => void client.close())
      await client.queue(name, { group: 'g' }).work(handler, { ordering, lease: NEVER_MS, closeTimeout: 10 })
      if (ordering === 'none') await expectFirstAttempt(name)
      else expect(await statsOf(name)).toMatchObject({ leased: 1 })
    })

    it.each(['signal', 'close', 'release', 'break'])('releases a received job, unless the loop may have thrown: %s', async (how) => {
      const warnings = captureWarnings()
      const [name, client, stop] = [await filled(['a']), await cluster.connect(), new AbortController()]
      for await (const job of client.queue(name, { group: 'g' }).receive({ lease: NEVER_MS, signal: stop.signal })) {
        if (how === 'signal') stop.abort()
        if (how === 'close') await client.close()
        if (how === 'release') await job.release()
        break
      }
      await client.close()
      if (how === 'break') expect(warnings).toEqual([expect.stringContaining('it is redelivered when its lease expires')])
      else await expectFirstAttempt(name)
    })

    it.each([false, true])('does not dead-letter the interrupted record of a group (transactional: %s)', async (isTransactional) => {
      const name = await filled(['a', 'b'])
      const stop = new AbortController()
      const options = { group: name, start: 'earliest' } as const
      const member = isTransactional ? tm.consumer(name, { ...options, delivery: 'effectively-once' }) : tm.consumer(name, options)
      const handler = async ({ offset }: { readonly offset: bigint }): Promise<void> => {
        if (offset === 1n) stop.abort()
        await sleep(0, 0, { signal: stop.signal })
      }
      await member.run(handler, { onFailure: 'dead-letter', signal: stop.signal })
      expect(await tm.admin.groups.offsets(name)).toMatchObject([{ offset: 1n }])
    })
  })

  describe('refused output of a consumer group', () => {
    const values = 'abcdefghijkl'.split('')
    const consumerOf = (name: string) => tm.consumer(name, { group: name, start: 'earliest', delivery: 'effectively-once' })

    it('dead-letters its input, and commits all other output once', async () => {
      const warnings = captureWarnings()
      const name = await filled(values, 3)
      await tm.admin.createTopic('compacted', { configs: { 'cleanup.policy': 'compact', 'max.message.bytes': '2048' } })
      const member = consumerOf(name)
      const handled: string[] = []
      const running = member.run(
        async ({ value, offset }, { tx }) => {
          const text = String(value)
          if (offset === 0n) await sleep(1)
          handled.push(text)
          // The client refuses the large record, and the node refuses the one without a key.
          await tx.send('compacted', { key: text === 'e' ? null : text, value: text === 'g' ? 'x'.repeat(4096) : text })
        },
        { onFailure: 'dead-letter', ordering: 'key', concurrency: 4 },
      )
      await expect.poll(() => valuesOf('compacted')).toEqual('abcdfhijkl'.split(''))
      await Promise.all([member.close(), running])
      await expect.poll(() => valuesOf(deadLetterTopic(name, name))).toEqual(['e', 'g'])
      expect(handled.sort()).toEqual(values)
      expect(warnings).toContainEqual(expect.stringMatching(/^TIDEMARK_DEAD_LETTER .*-0 at offset 2: .*RECORD_TOO_LARGE/))
    })

    it.each([
      { onFailure: 'stop', code: 'UNKNOWN_PARTITION', refused: undefined },
      { onFailure: 'dead-letter', code: 'UNKNOWN_TOPIC', refused: 'missing' },
    ] as const)('stops at its input and names it after $code with onFailure $onFailure', async ({ onFailure, code, refused }) => {
      const [name, output] = [await filled(values), await filled([])]
      const running = consumerOf(name).run(
        ({ value, offset }, { tx }) => (offset === 2n ? tx.send(refused ?? output, { value, partition: 9 }) : tx.send(output, { value })),
        { onFailure },
      )
      await expect(running).rejects.toMatchObject({ code, topic: name, partition: 0, offset: 2n })
      await expect.poll(() => valuesOf(output)).toEqual(['a', 'b'])
    })
  })
})
