/** Queues as participants of transactions, through the gRPC API and the client library. */
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { Router } from '../../../broker/records/router.ts'
import type { ReceivedJob, Tidemark, TransactionalJobHandler, WorkOptions } from '../../../client/index.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { JobOrder, JobOutcome, QueuesService, WorkRequest, type WorkResponse } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { postJson, receive } from '../forwarding/support.ts'
import { targetOf } from '../grpc-support.ts'
import { done, type PartialWorkRequest, StreamWorker } from '../queues/worker-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { InterceptedClient } from './intercepted-client.ts'
import { committedValues, rawCall, RawTransaction, retried } from './support.ts'
import { NEVER_MS } from '../../support/timeouts.ts'

const group = 'workers'
const offsetsOf = ({ jobs }: WorkResponse): number[] => jobs.map(({ offset }) => offset)

/** Creates the topic with one job per value, all with the same key, and the topic `TOPIC-out`. */
async function createJobs(cluster: Deployment, topic: string, values: readonly string[]): Promise<void> {
  await Promise.all([topic, `${topic}-out`].map((name) => cluster.createTopic(name, { partitions: 1 })))
  const records = values.map((value) => ({ key: 'key', value }))
  if (records.length > 0) await cluster.tm.producer().send(topic, records)
}

/** Opens a work stream to the leader, and returns the function that sends a request on it. */
async function rawWorker(cluster: Deployment, topic: string, name: string) {
  const worker = new StreamWorker(targetOf(cluster, await cluster.leaderOf(topic)), name)
  onTestFinished(() => worker.close())
  return (request: PartialWorkRequest) => worker.ask({ group, topic, ...request })
}

/** The settlements that acknowledge the jobs in the open transaction, to which this adds the queue. */
function acksIn(tx: RawTransaction, topic: string, leased: WorkResponse): PartialWorkRequest {
  const transaction = { producerId: tx.producerId, epoch: tx.epoch }
  tx.participants.push({ group, topic, topicId: '', partitions: [0], delayedBatches: [], runs: [] })
  return { settlements: done(leased).map((one) => ({ ...one, outcome: JobOutcome.DONE_IN_TRANSACTION, transaction })) }
}

/** Starts an effectively-once worker. It is stopped by `stop`, or after the test. */
function startWorker(tm: Tidemark, topic: string, handler: TransactionalJobHandler<Buffer, Buffer>, options: WorkOptions = {}) {
  const abort = new AbortController()
  const errors: string[] = []
  const running = tm.queue(topic, { group }).work(handler, {
    onError: (error, { value }) => errors.push(`${String(value)}: ${(error as { code?: string }).code ?? String(error)}`),
    ...options,
    delivery: 'effectively-once',
    signal: abort.signal,
  })
  const stop = (): Promise<void> => {
    abort.abort()
    return running
  }
  onTestFinished(stop)
  return { errors, stop }
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: { transactions: { timeoutMaxMs: 900_000, statePartitions: 2 } } })
    return () => cluster.close()
  })
  const stats = async (topic: string) => (await cluster.tm.admin.queues.describe({ topic, group }))[0]
  const output = async (topic: string): Promise<string[]> => (await committedValues(cluster.tm, `${topic}-out`)).sort()

  it('makes jobs only of committed records, and wakes a parked worker when the transaction ends', async () => {
    await createJobs(cluster, 'reads', [])
    const ask = await rawWorker(cluster, 'reads', 'a')
    const tx = await RawTransaction.begin(cluster)
    await tx.send('reads', ['aborted', 'aborted'])
    await tx.abort()
    const offset = await tx.send('reads', ['committed'])
    await cluster.tm.producer().send('reads', { value: 'behind' })
    expect(await ask({ maxJobs: 10 })).toMatchObject({ error: undefined, jobs: [] })
    const parked = ask({ maxJobs: 10, maxWaitMs: NEVER_MS })
    await tx.commit()
    const leased = await parked
    expect(offsetsOf(leased)).toEqual([offset, offset + 1])
    expect(await ask({ settlements: done(leased), maxJobs: 10 })).toMatchObject({ lost: [], jobs: [] })
    expect(await stats('reads')).toMatchObject({ ready: 0, leased: 0, completed: 2, compacted: 0 })
  })

  it('holds a job and its key until the commit, against other settlements, a purge, a reset and deleted records', async () => {
    await createJobs(cluster, 'held', ['first'])
    const [ask, other] = await Promise.all([rawWorker(cluster, 'held', 'a'), rawWorker(cluster, 'held', 'b')])
    const wanted = { maxJobs: 1, order: JobOrder.KEY, maxWaitMs: 30_000 }
    const leased = await ask(wanted)
    const tx = await RawTransaction.begin(cluster)
    const acks = acksIn(tx, 'held', leased)
    expect(await other(acks)).toMatchObject({ lost: [{ offset: 0, blocked: false }] })
    for (const request of [acks, acks]) expect(await ask(request)).toMatchObject({ error: undefined, lost: [] })
    expect(await ask({ settlements: done(leased), leaving: true })).toMatchObject({ lost: [{ offset: 0, blocked: true }] })
    const { admin } = cluster.admin
    const queue = { topic: 'held', group }
    await admin.queues.purge(queue)
    await expect(admin.queues.reset(queue, 'earliest')).rejects.toMatchObject({ code: 'NON_EMPTY_GROUP' })
    await expect(admin.queues.delete(queue)).rejects.toMatchObject({ code: 'NON_EMPTY_GROUP' })
    await admin.deleteRecords('held', 0, 'all')
    await cluster.tm.producer().send('held', { key: 'key', value: 'second' })
    expect(await other({ ...wanted, maxWaitMs: 0 })).toMatchObject({ jobs: [] })
    const parked = other(wanted)
    await tx.commit()
    expect(await stats('held')).toMatchObject({ completed: 1, expired: 0, purged: 0 })
    expect(offsetsOf(await parked)).toEqual([1])
    expect(await ask(acks)).toMatchObject({ lost: [{ offset: 0, blocked: false }] })
  })

  it('resolves an acknowledgement that arrives after its abort, and redelivers the job', async () => {
    await createJobs(cluster, 'late', ['job'])
    const ask = await rawWorker(cluster, 'late', 'a')
    const tx = await RawTransaction.begin(cluster)
    const leased = await ask({ maxJobs: 1, maxWaitMs: 30_000, leaseMs: NEVER_MS })
    const { settlements = [] } = acksIn(tx, 'late', leased)
    const stateSize = async (): Promise<bigint> =>
      (await cluster.admin.admin.offsets(QUEUE_STATE_TOPIC)).reduce((sum, { highWatermark }) => sum + highWatermark, 0n)
    const before = await stateSize()
    await tx.abort()
    expect(await stateSize(), 'a marker that changes nothing still commits a write').toBeGreaterThan(before)
    const shorten = { offset: 0, attempt: 1, outcome: JobOutcome.EXTEND, afterMs: 1000 }
    expect(await ask({ settlements: [...settlements, shorten] })).toMatchObject({ lost: [] })
    expect(await ask({ maxJobs: 1, maxWaitMs: NEVER_MS })).toMatchObject({ jobs: [{ offset: 0, attempt: 2 }] })
    const [valid] = settlements
    const invalid = [
      { transaction: undefined },
      { attempt: 0 },
      { transaction: { producerId: 1, epoch: -1 } },
      { outcome: JobOutcome.DONE },
    ]
    for (const change of invalid) expect((await ask({ settlements: [{ ...valid, ...change }] })).error?.message).toMatch(/transaction/)
  })

  it('commits the output of handlers with their jobs, and discards that of a handler that throws or times out', async () => {
    const values = Array.from({ length: 40 }, (_, at) => String(at).padStart(2, '0'))
    await createJobs(cluster, 'work', [...values, 'throws', 'hangs', 'silent'])
    const { errors, stop } = startWorker(
      cluster.tm,
      'work',
      async ({ value, attempt }, { tx }) => {
        const text = String(value)
        if (text !== 'silent') await tx.send('work-out', { value: attempt === 1 ? text : `${text} again` })
        if (text === 'throws' && attempt === 1) throw new Error('no')
        if (text === 'hangs' && attempt === 1) await new Promise(() => {})
      },
      { concurrency: 10, retry: { backoff: 0 }, timeout: 3000 },
    )
    await expect.poll(() => stats('work')).toMatchObject({ completed: 43, leased: 0 })
    await stop()
    expect(await output('work')).toEqual([...values, 'hangs again', 'throws again'])
    expect(errors.sort()).toEqual(['hangs: STALLED', 'throws: Error: no'])
    const next = await cluster.tm.producer().send('work-out', { value: 'end' })
    expect(Number(next.offset) - 42, 'the number of markers').toBeLessThan(20)
  })

  it('commits the other jobs of a transaction when one has lost its lease and the output of another is refused', async () => {
    const values = ['lost', 'refused', 'a', 'b', 'c']
    await createJobs(cluster, 'shared', values)
    const released = Promise.withResolvers<void>()
    const runs: string[] = []
    const { errors, stop } = startWorker(
      cluster.tm,
      'shared',
      async ({ value, attempt }, { tx }) => {
        const text = String(value)
        runs.push(text)
        await tx.send('shared-out', { value: `${text} ${attempt}` })
        if (text === 'refused' && attempt === 1) await tx.send('missing', { value: text })
        await released.promise
      },
      { concurrency: 5, retry: { backoff: 0 } },
    )
    await expect.poll(() => runs.length).toBe(5)
    // End one lease on the node without the worker's knowledge.
    const [{ worker } = { worker: '' }] = await cluster.tm.admin.queues.peek({ topic: 'shared', group }, 0)
    const ask = await rawWorker(cluster, 'shared', worker)
    expect(await ask({ settlements: [{ offset: 0, attempt: 1, outcome: JobOutcome.RETRY }] })).toMatchObject({ lost: [] })
    released.resolve()
    await expect.poll(() => stats('shared')).toMatchObject({ completed: 5 })
    await stop()
    expect(await output('shared')).toEqual(['a 1', 'b 1', 'c 1', 'lost 2', 'refused 2'])
    expect(runs.sort()).toEqual(['a', 'b', 'c', 'lost', 'lost', 'refused', 'refused'])
    expect(errors.sort()).toEqual(['lost: INVALID_RECORD_STATE', 'refused: UNKNOWN_TOPIC'])
  })

  it('fails all jobs with output for a missing topic at once, instead of trying each in its own transaction', async () => {
    await createJobs(cluster, 'all-refused', Array<string>(40).fill('job'))
    const watched = new InterceptedClient(cluster)
    const released = Promise.withResolvers<void>()
    let startedCount = 0
    const handler: TransactionalJobHandler<Buffer, Buffer> = async ({ offset }, { tx }) => {
      await tx.send(offset % 2n === 0n ? 'missing' : 'all-refused-out', { value: 'result' })
      if (++startedCount === 40) released.resolve()
      await released.promise
    }
    const { errors, stop } = startWorker(watched.tm, 'all-refused', handler, { concurrency: 40, retry: { backoff: '1h' } })
    await expect.poll(() => stats('all-refused')).toMatchObject({ completed: 20, leased: 0 })
    await stop()
    expect(errors.filter((error) => error === 'job: UNKNOWN_TOPIC')).toHaveLength(20)
    expect(watched.steps.filter((step) => step === 'abort').length).toBeLessThan(10)
  })

  it.each(['PRODUCER_FENCED', 'INVALID_PRODUCER_EPOCH'] as const)(
    'sends the output again after %s, without failing the job',
    async (code) => {
      await createJobs(cluster, code, ['job'])
      const watched = new InterceptedClient(cluster)
      watched.intercept = ({ commit }, send) =>
        commit === true && !watched.steps.includes('abort') ? Promise.reject(new TidemarkError(code)) : send()
      const { errors, stop } = startWorker(watched.tm, code, ({ attempt }, { tx }) =>
        tx.send(`${code}-out`, { value: `attempt ${attempt}` }),
      )
      await expect.poll(() => stats(code)).toMatchObject({ completed: 1 })
      await stop()
      expect(await output(code)).toEqual(['attempt 1'])
      expect(errors).toEqual([`job: ${code}`])
    },
  )

  it('commits the jobs that finish while the worker stops', async () => {
    await createJobs(cluster, 'stops', ['job'])
    const [started, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    const { stop } = startWorker(cluster.tm, 'stops', async ({ value }, { tx }) => {
      started.resolve()
      await released.promise
      void tx.send('stops-out', { value })
    })
    await started.promise
    const stopped = stop()
    released.resolve()
    await stopped
    expect([await output('stops'), await stats('stops')]).toMatchObject([['job'], { completed: 1 }])
  })

  it('acknowledges a received job with tx.ack, again after an abort, and only once', async () => {
    await createJobs(cluster, 'loop', ['job'])
    const { tm } = cluster
    const finish = (job: ReceivedJob<Buffer, Buffer>, topic: string, client = tm): Promise<void> =>
      client.transaction(async (tx) => {
        await tx.send(topic, { value: job.value })
        tx.ack(job)
      })
    for await (const job of tm.queue('loop', { group }).receive()) {
      await expect(finish(job, 'loop-out', await cluster.connect())).rejects.toMatchObject({ code: 'USAGE' })
      await expect(finish(job, 'missing')).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC', outcome: 'failed' })
      const results = await Promise.allSettled([finish(job, 'loop-out'), finish(job, 'loop-out')])
      expect(results.filter(({ status }) => status === 'rejected')).toMatchObject([{ reason: { code: 'INVALID_RECORD_STATE' } }])
      await expect(job.ack()).rejects.toMatchObject({ code: 'INVALID_RECORD_STATE' })
      break
    }
    expect([await output('loop'), await stats('loop')]).toMatchObject([['job'], { completed: 1, failed: 0 }])
  })

  describe('POST /transactions', () => {
    const post = (body: unknown, headers?: Record<string, string>) => postJson(cluster, '/transactions', body, headers)
    const receipts = async (topic: string): Promise<string[]> =>
      (await receive(cluster, topic, { max: 10, wait: '20s' })).body.jobs.map(({ receipt }) => receipt)

    it('writes to several topics, with exact JSON, keyed partitions and several batches', async () => {
      await createJobs(cluster, 'post', [])
      await cluster.createTopic('keyed', { partitions: 5 })
      const plain = await postJson(cluster, '/topics/keyed/records', { key: 'c1', value: 'plain' })
      const body = '{"records": [{"topic": "keyed", "key": "c1", "value": 1}, {"topic": "post-out", "value": {"id": 1541815603606036481}}]}'
      const response = await cluster.fetch('/transactions', { method: 'POST', headers: { 'content-type': 'application/json' }, body })
      expect(await response.json()).toEqual({
        records: [
          { topic: 'keyed', partition: plain.body.partition, offset: 1 },
          { topic: 'post-out', partition: 0, offset: 0 },
        ],
        settled: 0,
      })
      expect(await output('post')).toEqual(['{"id":1541815603606036481}'])
      const large = ['a', 'b', 'c'].map((letter) => ({ topic: 'post', value: letter.repeat(600_000) }))
      expect(await post({ records: large })).toMatchObject({
        status: 200,
        body: { records: [{ offset: 0 }, { offset: 1 }, { offset: 2 }] },
      })
      expect((await committedValues(cluster.tm, 'post')).map(([letter]) => letter)).toEqual(['a', 'b', 'c'])
    })

    it('acknowledges jobs of several queues with the records, and changes nothing if a lease has ended', async () => {
      await Promise.all([createJobs(cluster, 'in1', ['a', 'b']), createJobs(cluster, 'in2', ['c'])])
      const [[a, b], [c]] = await Promise.all([receipts('in1'), receipts('in2')])
      const result = (value: string, ...given: unknown[]) => post({ records: [{ topic: 'in1-out', value }], receipts: given })
      expect(await result('a', a)).toMatchObject({ status: 200, body: { settled: 1 } })
      const refused = { code: 'INVALID_RECORD_STATE', outcome: 'failed', late: [a] }
      expect(await result('all', a, b, c)).toMatchObject({ status: 409, body: refused })
      const twice = await Promise.all([result('b', b), result('b', b)])
      expect(twice.filter(({ status }) => status === 200)).toHaveLength(1)
      await cluster.tm.producer().send('in1', { value: 'd' })
      expect(await result('cd', c, ...(await receipts('in1')))).toMatchObject({ status: 200, body: { settled: 2 } })
      expect(await output('in1')).toEqual(['a', 'b', 'cd'])
      expect([await stats('in1'), await stats('in2')]).toMatchObject([{ completed: 3 }, { completed: 1 }])
    })

    it('refuses to settle a job that an open transaction has acknowledged', async () => {
      await createJobs(cluster, 'busy', ['job'])
      const [receipt] = await receipts('busy')
      const [{ worker } = { worker: '' }] = await cluster.tm.admin.queues.peek({ topic: 'busy', group }, 0)
      const tx = await RawTransaction.begin(cluster)
      const ask = await rawWorker(cluster, 'busy', worker)
      await ask(acksIn(tx, 'busy', { jobs: [{ offset: 0, attempt: 1 }] } as WorkResponse))
      const blocked = { status: 503, body: { code: 'CONCURRENT_TRANSACTIONS', settled: 0, late: [], failed: [receipt] } }
      expect(await postJson(cluster, '/queues/busy/ack', { receipt })).toMatchObject(blocked)
      await tx.abort()
      expect(await post({ receipts: [receipt] })).toEqual({ status: 200, body: { records: [], settled: 1 } })
    })

    it('writes nothing if the request is invalid or unauthorized', async () => {
      await createJobs(cluster, 'bad', ['job'])
      const good = { topic: 'bad-out', value: 1 }
      const records: [record: unknown, status: number, text: string][] = [
        [{ value: 1 }, 400, 'needs a topic'],
        [{ ...good, delay: '1m' }, 400, 'delayed records'],
        [{ ...good, vaule: 1 }, 400, 'did you mean value'],
        [{ ...good, partition: 9 }, 404, 'no partition 9'],
        [{ ...good, topic: 'missing' }, 404, 'missing'],
        [{ ...good, value: 'x'.repeat(5_000_000) }, 413, 'max.message.bytes'],
      ]
      const refusal = (status: number, text: string, index?: number) => ({
        status,
        body: { outcome: 'failed', message: expect.stringContaining(text), ...(index !== undefined && { index }) },
      })
      for (const [record, status, text] of records) expect(await post({ records: [good, record] })).toMatchObject(refusal(status, text, 1))
      const bodies: [body: unknown, text: string][] = [
        [[good], 'JSON object'],
        [{}, 'records or receipts is required'],
        [{ records: [good], receipt: 'x' }, 'unknown field "receipt"'],
        [{ records: [good], receipts: ['x'] }, 'invalid receipt'],
        [{ records: [good], receipts: Array(1001).fill('x') }, 'at most 1000'],
      ]
      for (const [body, text] of bodies) expect(await post(body)).toMatchObject(refusal(400, text))
      if (cluster.isSecured) {
        const { headers } = await cluster.createUser('writer', [{ operation: 'write', topic: 'bad-out' }])
        expect(await post({ records: [good, { ...good, topic: 'bad' }] }, headers)).toMatchObject(refusal(403, 'bad', 1))
        expect(await post({ records: [good], receipts: await receipts('bad') }, headers)).toMatchObject(refusal(403, group))
        expect(await post({ records: [{ ...good, topic: 'bad-out' }] }, headers)).toMatchObject({ body: { records: [{ offset: 0 }] } })
      } else expect(await post({ records: [good] })).toMatchObject({ body: { records: [{ offset: 0 }] } })
    })

    it.each(['Transactions/InitTransactions', 'append', 'Transactions/EndTransaction'])(
      'retries %s after a first attempt that has outlasted a failover',
      async (step) => {
        const topic = `slow-${step.replace('/', '-')}`
        await createJobs(cluster, topic, [])
        // A new user has no producer yet.
        const { headers } = cluster.isSecured ? await cluster.createUser(topic, [{ operation: 'write', topic: '*' }]) : { headers: {} }
        const { callLeader, toLeader, retry } = Router.prototype
        let hasFailed = false
        const failOnce = (name: string): void => {
          if (name !== step || hasFailed) return
          hasFailed = true
          throw new TidemarkError('NOT_LEADER', 'the leader has moved', { outcome: 'failed' })
        }
        // The retry period of the first attempt is already over when that attempt fails.
        using _retries = vi.spyOn(Router.prototype, 'retry').mockImplementation(function (this: Router, caller, retryMs, ...rest) {
          return retry.call(this, caller, hasFailed ? retryMs : 0, ...rest)
        })
        using _calls = vi.spyOn(Router.prototype, 'callLeader').mockImplementation(async function (this: Router, ...call) {
          failOnce(call[2])
          return callLeader.apply(this, call)
        })
        using _appends = vi.spyOn(Router.prototype, 'toLeader').mockImplementation(async function (this: Router, ...call) {
          if (call[1].topic === `${topic}-out`) failOnce('append')
          return toLeader.apply(this, call)
        })
        const reply = await postJson(cluster, '/transactions', { records: [{ topic: `${topic}-out`, value: 1 }] }, headers)
        expect(reply).toMatchObject({ status: 200 })
        expect(await output(topic)).toEqual(['1'])
      },
    )

    it('serves a burst of requests with a bounded number of producers', async () => {
      await createJobs(cluster, 'burst', [])
      const producerIds = async (): Promise<number> => (await cluster.admin.admin.transactions.list({ all: true })).transactions.length
      const before = await producerIds()
      const replies = await Promise.all(Array.from({ length: 100 }, (_, value) => post({ records: [{ topic: 'burst-out', value }] })))
      expect(replies.filter(({ status }) => status !== 200)).toEqual([])
      expect(new Set(await output('burst')).size).toBe(100)
      expect((await producerIds()) - before).toBeLessThanOrEqual(64)
    })
  })
})

it('keeps a pending acknowledgement, and gives each job one result, while every leader and coordinator fails over', async () => {
  const cluster = await SECURED_CLUSTER.deploy({
    failover: true,
    settings: { transactions: { timeoutMaxMs: 900_000, statePartitions: 2 } },
  })
  await Promise.all([createJobs(cluster, 'pending', ['job']), createJobs(cluster, 'flow', [])])
  const ask = await rawWorker(cluster, 'pending', 'a')
  const tx = await RawTransaction.begin(cluster)
  await tx.send('pending-out', ['result'])
  const { settlements = [] } = acksIn(tx, 'pending', await ask({ maxJobs: 1, maxWaitMs: 30_000 }))
  await ask({ settlements: [...settlements, { offset: 0, attempt: 1, outcome: JobOutcome.EXTEND, afterMs: 1000 }] })
  const runs: string[] = []
  const { stop } = startWorker(cluster.tm, 'flow', ({ value }, { tx: own }) => {
    runs.push(String(value))
    return own.send('flow-out', { value })
  })
  const sent: string[] = []
  const whileRestarting = async (restart: Promise<unknown>, via: Deployment['entry']): Promise<void> => {
    const ended = new AbortController()
    const restarted = restart.finally(() => ended.abort())
    const fetcher = { fetch: (path: string, init = {}) => fetch(cluster.url(path, via), init) }
    while (!ended.signal.aborted) {
      const value = String(sent.length)
      const reply = await postJson(fetcher, '/transactions', { records: [{ topic: 'flow', value }] }, cluster.user?.headers)
      expect(reply).toMatchObject({ status: 200 })
      sent.push(value)
    }
    await restarted
  }
  for (const [at, node] of cluster.nodes.entries()) {
    const restart = node.stop().then(() => cluster.start(node))
    await whileRestarting(restart, cluster.nodes[(at + 1) % 3] as Deployment['entry'])
    const replicaCounts = async () => (await cluster.admin.admin.describeTopic(QUEUE_STATE_TOPIC)).partitions.map(({ isr }) => isr.length)
    await expect.poll(async () => Math.min(...(await replicaCounts()))).toBe(3)
  }
  const request = fromPartial(WorkRequest, { group, topic: 'pending', worker: 'b', maxJobs: 1 })
  const node = await cluster.leaderOf('pending')
  expect(await retried(() => rawCall(cluster, QueuesService.work, request, { node }))).toMatchObject({ jobs: [] })
  await tx.commit()
  const stats = async (topic: string) => (await cluster.tm.admin.queues.describe({ topic }))[0]
  await expect.poll(() => stats('pending')).toMatchObject({ completed: 1, failed: 0 })
  await expect.poll(() => stats('flow')).toMatchObject({ completed: sent.length })
  await stop()
  sent.sort()
  await expect.poll(async () => (await committedValues(cluster.tm, 'flow-out')).sort()).toEqual(sent)
  expect(runs.sort()).toEqual(sent)
})
