/** Results, progress and cancellation of jobs through the library. */
import { setTimeout } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { ResultsTopic } from '../../../broker/queues/results/results-topic.ts'
import { json, Reject } from '../../../client/index.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { RESULT_BYTES_MAX } from '../../../protocol/jobs/job-results.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { aborted, newQueue, shareCluster } from './support.ts'
import { NEVER } from '../../support/timeouts.ts'

describe.each(TOPOLOGIES)('$name', (topology) => {
  const cluster = shareCluster(topology)

  it('returns each result, whether it is requested before the job runs or after it is archived', async () => {
    const { queue, send, work, archivedCount } = await newQueue(cluster(), 2)
    const numbers = Array.from({ length: 1200 }, (_, at) => at)
    const receipts = await Promise.all(numbers.map((number) => send(`${number}`, `key-${number}`)))
    const early = Promise.all(receipts.map((receipt) => queue.result(receipt)))
    expect(await queue.status(receipts[0]!)).toMatchObject({ state: 'waiting', attempts: 0, result: undefined })
    work(({ value }) => ({ double: 2 * Number(value) }), { concurrency: 50 })
    const expected = numbers.map((number) => ({ double: 2 * number }))
    expect(await early).toEqual(expected)
    await expect.poll(archivedCount).toBe(numbers.length)
    expect(await Promise.all(receipts.map((receipt) => queue.result(receipt)))).toEqual(expected)
    expect(await queue.status(receipts[7]!)).toMatchObject({ state: 'completed', attempts: 1, finishedAt: expect.any(Number) })
  })

  it('reports progress, retries and the reason of a failure', async () => {
    const { queue, send, work } = await newQueue(cluster())
    const [slow, bad, flaky] = [await send('slow'), await send('bad'), await send('flaky')]
    const finish = Promise.withResolvers<void>()
    work(
      async (job) => {
        if (String(job.value) === 'bad') throw new Reject('no such video')
        if (String(job.value) === 'flaky') throw new Error('try again')
        for (let step = 1; step <= 100; step++) job.progress({ step })
        await finish.promise
      },
      { concurrency: 3, retry: { backoff: '1h' } },
    )
    const seen: unknown[] = []
    const result = queue.result(slow, { onProgress: (progress) => seen.push(progress) })
    await expect.poll(() => seen).toEqual([{ step: 100 }])
    expect(await queue.status(slow)).toMatchObject({ state: 'running', progress: { step: 100 } })
    finish.resolve()
    expect(await result).toBeUndefined()
    await expect(queue.result(bad)).rejects.toMatchObject({ code: 'JOB_FAILED', message: expect.stringContaining('no such video') })
    await expect.poll(() => queue.status(flaky)).toMatchObject({ state: 'delayed', attempts: 1 })
    await expect(queue.result(flaky, { timeout: 20 })).rejects.toMatchObject({ code: 'REQUEST_TIMED_OUT' })
    await expect(queue.result(flaky, { signal: AbortSignal.abort() })).rejects.toMatchObject({ code: 'CANCELLED' })
  })

  it('ends a wait when the topic is deleted, and reports a deleted record before the queue exists', async () => {
    const { queue, topic, send } = await newQueue(cluster())
    const [deleted, waiting] = [await send('deleted'), await send('waiting')]
    await cluster().admin.admin.deleteRecords(topic, 0, 1n)
    await expect(queue.result(deleted)).rejects.toMatchObject({ code: 'RESULT_NOT_RECORDED' })
    const failure = queue.result(waiting).catch((error: unknown) => error)
    await queue.status(waiting)
    await cluster().admin.admin.deleteTopic(topic)
    await cluster().createTopic(topic, { partitions: 1 })
    expect(await failure).toMatchObject({ code: 'UNKNOWN_TOPIC' })
  })

  it('cancels waiting and running jobs, and keeps the key blocked until the handler has returned', async () => {
    const { queue, topic, send, work } = await newQueue(cluster())
    const [early, running, blocked, last] = [await send('early'), await send('running', 'k'), await send('x', 'k'), await send('last', 'k')]
    expect(await queue.cancel(early)).toBe(true)
    const events: string[] = []
    const errors: unknown[] = []
    work(
      async ({ value }, { signal }) => {
        events.push(`start ${String(value)}`)
        if (String(value) !== 'running') return 'done'
        events.push(((await aborted(signal)) as { code: string }).code)
        // Outlast the lease, which the worker must keep extending.
        await setTimeout(2500)
        events.push('stopped')
        return 'too late'
      },
      { concurrency: 4, ordering: 'key', lease: '2s', onError: (error) => errors.push(error) },
    )
    await expect.poll(() => events).toEqual(['start running'])
    const waiting = queue.result(running).catch((error: unknown) => error)
    expect([await queue.cancel(blocked), await queue.cancel(running), await queue.cancel(running)]).toEqual([true, true, true])
    expect(await waiting).toMatchObject({ code: 'JOB_CANCELLED' })
    expect(await queue.result(last)).toBe('done')
    expect(events).toEqual(['start running', 'JOB_CANCELLED', 'stopped', 'start last'])
    expect(errors).toEqual([])
    expect(await queue.cancel(last)).toBe(false)
    for (const job of [early, running, blocked]) expect((await queue.status(job)).state).toBe('cancelled')
    expect(await cluster().tm.admin.queues.describe({ topic })).toMatchObject([{ cancelled: 3, completed: 1, failed: 0, startOffset: 4n }])
  })

  it('stores results up to the size limit, and fails a job whose result is larger without a retry', async () => {
    const { topic, send, archivedCount } = await newQueue(cluster())
    const queue = cluster().tm.queue(topic, { group: 'g', results: 'bytes' })
    const receipts = await Promise.all(Array.from({ length: 6 }, (_, at) => send(`${at}`)))
    const stop = new AbortController()
    const resultOf = (number: number): Buffer => Buffer.alloc(RESULT_BYTES_MAX + Number(number === 5), number)
    const working = queue.work(({ value }) => resultOf(Number(value)), { concurrency: 10, signal: stop.signal })
    const check = async (): Promise<void> => {
      const results = await Promise.all(receipts.slice(0, 5).map((receipt) => queue.result(receipt)))
      expect(results.map((result, at) => result.equals(resultOf(at)))).toEqual(Array(5).fill(true))
    }
    await check()
    await expect.poll(archivedCount).toBe(6)
    await check()
    expect(await queue.status(receipts[5]!)).toMatchObject({
      state: 'failed',
      attempts: 1,
      reason: 'RESULT_TOO_LARGE: the result has 1048577 bytes, at most 1048576 are allowed',
    })
    stop.abort()
    await working
  })

  it('writes each result once if the archiver is interrupted after its append', async () => {
    const { queue, topic, send, work, archivedCount } = await newQueue(cluster())
    const { write } = ResultsTopic.prototype
    const { topicId } = await cluster().admin.admin.describeTopic(topic)
    let writeCount = 0
    const spy = vi.spyOn(ResultsTopic.prototype, 'write').mockImplementation(async function (this: ResultsTopic, ...call) {
      const results = await write.apply(this, call)
      if (call[1].topicId === topicId && ++writeCount === 1) throw new TidemarkError('UNAVAILABLE', 'connection lost')
      return results
    })
    onTestFinished(() => spy.mockRestore())
    work(({ value }) => String(value))
    const first = await send('first')
    await expect.poll(() => writeCount).toBeGreaterThan(0)
    const second = await send('second')
    await expect.poll(() => writeCount).toBeGreaterThan(2)
    expect(await archivedCount()).toBe(2)
    expect([await queue.result(first), await queue.result(second)]).toEqual(['first', 'second'])
  })

  it('reports a result as expired once its record or its topic is deleted, and continues in a new topic', async () => {
    const { queue, send, work, resultsTopic, archivedCount } = await newQueue(cluster())
    const { admin } = cluster().admin
    work(({ value }) => String(value))
    const first = await send('first')
    await expect.poll(archivedCount).toBe(1)
    await admin.deleteRecords(resultsTopic, 0, 1n)
    await expect.poll(() => queue.result(first).catch(({ code }) => code)).toBe('RESULT_EXPIRED')
    const second = await send('second')
    await expect.poll(archivedCount).toBe(2)
    expect(await queue.result(second)).toBe('second')
    await admin.deleteTopic(resultsTopic)
    const third = await send('third')
    await expect.poll(archivedCount).toBeGreaterThan(0)
    expect(await queue.result(third)).toBe('third')
    expect([(await queue.status(first)).state, (await queue.status(second)).state]).toEqual(['expired', 'expired'])
  })

  it('keeps results readable, and warns, while the results topic refuses them', async () => {
    const { queue, topic, send, work, resultsTopic, archivedCount } = await newQueue(cluster())
    const { admin } = cluster().admin
    await admin.createTopic(resultsTopic, { configs: { 'max.message.bytes': '1KiB' } })
    const warnings = async () => (await admin.queues.describe({ topic })).flatMap((one) => one.warnings.map(({ code }) => code))
    work(() => 'x'.repeat(5000))
    const receipt = await send('job')
    await expect.poll(warnings).toEqual(['QUEUE_RESULTS_BLOCKED'])
    expect(await queue.result(receipt)).toHaveLength(5000)
    await admin.alterConfigs(resultsTopic, { set: { 'max.message.bytes': '1MiB' } })
    await expect.poll(archivedCount).toBe(1)
    await expect.poll(warnings).toEqual([])
  })

  it.skipIf(topology.isSecured)('stops leasing while 16 MiB of results are not archived, and loses none', async () => {
    const { topic, send, resultsTopic } = await newQueue(cluster())
    const { admin } = cluster().admin
    await admin.createTopic(resultsTopic, { configs: { 'max.message.bytes': '1KiB' } })
    const queue = cluster().tm.queue(topic, { group: 'g', results: 'bytes' })
    const receipts = await Promise.all(Array.from({ length: 18 }, (_, at) => send(`${at}`)))
    const jobs = queue.receive()
    const run = async (count: number): Promise<void> => {
      for (let at = 0; at < count; at++) {
        const { value: job } = await jobs.next()
        await job?.ack(Buffer.alloc(RESULT_BYTES_MAX, Number(job.offset)))
      }
    }
    await run(16)
    const receive = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"group":"g","wait":"300ms"}' }
    // The response to the last acknowledgement has already leased one more job.
    await run(1)
    expect(await (await cluster().fetch(`/queues/${topic}/receive`, receive)).json()).toEqual({ jobs: [] })
    await admin.alterConfigs(resultsTopic, { set: { 'max.message.bytes': '2MiB' } })
    await run(1)
    const results = await Promise.all(receipts.map((receipt) => queue.result(receipt)))
    expect(results.map((result) => [result.length, result.at(-1)])).toEqual(receipts.map((_, at) => [RESULT_BYTES_MAX, at]))
  })

  it('stores the result of a transactional worker, and none for a transaction that aborts', async () => {
    const { queue, topic, send } = await newQueue(cluster())
    const { tm } = cluster()
    await cluster().createTopic(`${topic}-out`)
    const receipt = await send('job')
    for await (const job of queue.receive()) {
      const aborting = tm.transaction(async (tx) => {
        tx.ack(job)
        await tx.send('no-such-topic!', { value: 'x' })
      })
      await expect(aborting).rejects.toThrow()
      expect((await queue.status(receipt)).state).toBe('running')
      await job.retry()
      break
    }
    const stop = new AbortController()
    const working = queue.work(
      async ({ attempt }, { tx }) => {
        await tx.send(`${topic}-out`, { value: 'out' })
        return { attempt }
      },
      { delivery: 'effectively-once', signal: stop.signal },
    )
    expect(await queue.result(receipt)).toEqual({ attempt: 2 })
    stop.abort()
    await working
  })

  it('serves the jobs of a partition that is added later', async () => {
    const { queue, topic, send, work, archivedCount } = await newQueue(cluster())
    const stop = work(({ partition }) => partition)
    expect(await queue.result(await send('before'))).toBe(0)
    await expect.poll(archivedCount).toBe(1)
    await stop()
    await cluster().tm.admin.growTopic(topic, 2)
    const receipt = await cluster().tm.producer().send(topic, { value: 'after', partition: 1 })
    const result = queue.result(receipt)
    work(({ partition }) => partition)
    expect(await result).toBe(1)
    await expect.poll(archivedCount).toBe(2)
    expect(await queue.result(receipt)).toBe(1)
  })

  it('reports superseded and filtered jobs to their waiters', async () => {
    const { topic, send } = await newQueue(cluster())
    const queue = cluster().tm.queue(topic, { group: 'g', results: 'string', filter: 'key=k' })
    const receipts = [await send('old', 'k'), await send('other', 'x'), await send('new', 'k'), await send('withdrawn', 'k')]
    await queue.cancel(receipts[3]!)
    const outcomes = Promise.all(receipts.map((receipt) => queue.result(receipt).catch(({ code }) => code)))
    const stop = new AbortController()
    const working = queue.work(({ value }) => String(value), { ordering: 'latest', signal: stop.signal })
    expect(await Promise.race([outcomes, working])).toEqual(['JOB_SUPERSEDED', 'RESULT_NOT_RECORDED', 'new', 'JOB_CANCELLED'])
    stop.abort()
    await working
  })

  it('a cancellation before the first worker does not change where the queue starts', async () => {
    const { topic, send } = await newQueue(cluster())
    const { tm } = cluster()
    const queue = tm.queue(topic, { group: 'g', start: 'latest' })
    const [old, cancelled] = [await send('old'), await send('cancelled')]
    await queue.cancel(cancelled)
    const first = queue.receive().next()
    await expect(queue.result(old)).rejects.toMatchObject({ code: 'RESULT_NOT_RECORDED' })
    await send('new')
    const { value: job } = await first
    expect(String(job?.value)).toBe('new')
    await job?.ack()
    expect((await queue.status(cancelled)).state).toBe('cancelled')
  })

  it('names the cause of each misuse', async () => {
    const { queue, topic, send } = await newQueue(cluster())
    const { tm } = cluster()
    const receipt = await send('job')
    const codeOf = (promise: Promise<unknown>) => promise.catch(({ code }) => code)
    const beyond = { partition: 0, offset: 1 }
    for (const call of [queue.status(beyond), queue.result(beyond), queue.cancel(beyond)].map(codeOf))
      expect(await call).toBe('UNKNOWN_JOB')
    expect(await codeOf(queue.status({ partition: 5, offset: 0 }))).toBe('UNKNOWN_PARTITION')
    expect(await codeOf(tm.queue('missing', { group: 'g' }).result(beyond))).toBe('UNKNOWN_TOPIC')
    await expect(queue.result({ ...receipt, partition: -1, offset: -1n })).rejects.toThrow(/delayed/)
    await expect(queue.result({ ...receipt, topic: 'other' })).rejects.toThrow(/receipt is for topic other/)
    expect(() => tm.queue(topic, { group: 'g', results: true as never })).toThrow(/must be a codec/)
    for await (const job of tm.queue(topic, { group: 'plain' }).receive()) {
      expect(() => job.progress(1)).toThrow(/requires the results option/)
      await job.ack()
      break
    }
    expect(await codeOf(tm.queue(topic, { group: 'plain', results: json() }).result(receipt))).toBe('RESULT_NOT_RECORDED')
    for await (const job of queue.receive()) {
      expect(() => job.progress('x'.repeat(4096))).toThrow(/at most 4096/)
      expect(await codeOf(job.ack('x'.repeat(RESULT_BYTES_MAX)))).toBe('RESULT_TOO_LARGE')
      await job.ack('fits')
      break
    }
    expect(await queue.result(receipt)).toBe('fits')
  })

  it.runIf(topology.isSecured)('checks permissions, and ends a wait when they are revoked', async () => {
    const { topic, send } = await newQueue(cluster())
    const receipt = await send('job')
    const canRead = { operation: 'read', topic } as const
    const { name, token, headers } = await cluster().createUser('submitter', [canRead, { operation: 'describe', group: 'g' }])
    const queue = (await cluster().connect({ auth: { token } })).queue(topic, { group: 'g' })
    const waiting = queue.result(receipt).catch((error: unknown) => error)
    // The library repeats its long poll, so it would notice the revocation even if the node did not end the wait.
    const parked = cluster().fetch(`/queues/${topic}/result?group=g&partition=0&offset=0&wait=${NEVER}`, { headers })
    await expect(queue.cancel(receipt)).rejects.toMatchObject({ code: 'GROUP_AUTHORIZATION_FAILED' })
    expect((await queue.status(receipt)).state).toBe('waiting')
    await cluster().admin.admin.rules.remove([{ ...canRead, user: name }])
    expect(await waiting).toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
    expect(await (await parked).json()).toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
  })
})
