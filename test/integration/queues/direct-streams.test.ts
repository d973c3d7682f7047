/** Workers and waits for results use direct streams. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Quotas } from '../../../broker/access/quotas.ts'
import { AdvanceDelivery } from '../../../broker/queues/leader/advance-delivery.ts'
import { json, type Tidemark } from '../../../client/index.ts'
import { CALL_STREAM_CODEC, CallStream, STREAMED_WAIT_MS_MAX } from '../../../protocol/grpc/call-stream.ts'
import { DirectStream } from '../../../protocol/grpc/direct-client.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CHANNEL_OPTIONS, watchRulesOf } from '../../../protocol/grpc/grpc-dial.ts'
import { TlsClient } from '../../../runtime/tls-client.ts'
import { startTidemark } from '../../../testing/index.ts'
import { authority } from '../tls-support.ts'
import { TOPOLOGIES } from '../topologies.ts'

/** Starts workers whose result is the job's number, after they have awaited `before`. */
function startWorkers(tm: Tidemark, count: number, before: () => unknown = () => {}) {
  const queue = tm.queue('jobs', { group: 'g', results: json<number>() })
  const stop = new AbortController()
  const handler = async ({ value }: { value: Buffer | null }): Promise<number> => {
    await before()
    return Number(value)
  }
  const working = Promise.allSettled(Array.from({ length: count }, () => queue.work(handler, { signal: stop.signal })))
  onTestFinished(async () => {
    stop.abort()
    await working
  })
  const producer = tm.producer()
  return { working, run: async (number: number) => queue.result(await producer.send('jobs', { value: String(number) })) }
}

/** A node's calls name the original caller. */
const isFromClient = (call: readonly unknown[]): boolean => call[3] === undefined

function spyOnStreams() {
  const [sends, calls] = [vi.spyOn(DirectStream.prototype, 'send'), vi.spyOn(CallStream.prototype, 'call')]
  onTestFinished(() => void vi.restoreAllMocks())
  return {
    calls,
    streamsWith: (field: string) => new Set(sends.mock.contexts.filter((_, at) => field in (sends.mock.calls[at]?.[0] ?? {}))).size,
  }
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('carries the requests of four workers, and leaves room for the producer', async () => {
    const cluster = await deploy()
    await cluster.createTopic('jobs', { partitions: 1 })
    const { calls, streamsWith } = spyOnStreams()
    const { run } = startWorkers(cluster.tm, 12)
    await expect.poll(() => streamsWith('settlements')).toBe(4)
    for (let number = 0; calls.mock.calls.filter(isFromClient).length < 3; number++) expect(await run(number)).toBe(number)
    const numbers = Array.from({ length: 200 }, (_, at) => at)
    expect(await Promise.all(numbers.map(run))).toEqual(numbers)
    expect([streamsWith('settlements'), streamsWith('acks')]).toEqual([4, 1])
  })

  it('delivers consecutive jobs under advance leases, and forwards waits on a stream with the quota of their caller', async () => {
    const cluster = await deploy()
    await cluster.createTopic('jobs', { partitions: 1 })
    const { calls } = spyOnStreams()
    const takes = vi.spyOn(AdvanceDelivery.prototype, 'take')
    const { run } = startWorkers(cluster.tm, 1)
    for (let number = 0; !takes.mock.results.some(({ value }) => value !== undefined); number++) expect(await run(number)).toBe(number)
    if (!cluster.isSecured) return
    const counts = vi.spyOn(Quotas.prototype, 'count')
    while (!calls.mock.calls.some((call) => !isFromClient(call) && call[0].path.endsWith('DescribeJobs'))) await run(0)
    await run(0)
    expect(new Set(counts.mock.calls.flatMap(([kind, { access }]) => (kind === 'consumer_byte_rate' ? access.principal : [])))).toEqual(
      new Set(['User:app']),
    )

    const refusal = await new Promise((resolve) => {
      const stream = new DirectStream({
        method: 'NodeCallStream',
        address: cluster.entry.address,
        clientId: '',
        authorization: cluster.user?.headers.authorization,
        tls: new TlsClient({ ca: authority.cert }),
        codec: CALL_STREAM_CODEC,
        watch: watchRulesOf(CHANNEL_OPTIONS),
        maxBytes: 1024,
        events: { message: resolve, closed: resolve },
        onUnsupported: resolve,
        unreachable: (details) => new TidemarkError('UNAVAILABLE', details),
      })
      stream.send({ correlationId: 1, path: '', request: Buffer.alloc(0) })
    })
    expect(refusal).toMatchObject({ code: 'CLUSTER_AUTHORIZATION_FAILED' })
  })

  it('returns the result of a job that outlasts the streamed poll, and stops a worker whose token is revoked', async () => {
    const cluster = await deploy()
    await cluster.createTopic('jobs', { partitions: 1 })
    const { calls } = spyOnStreams()
    let isSlow = false
    const first = () => calls.mock.calls.findIndex(isFromClient)
    const { run, working } = startWorkers(
      cluster.tm,
      1,
      () => isSlow && vi.waitUntil(() => calls.mock.settledResults[first()]?.type === 'fulfilled', 30_000),
    )
    while (!calls.mock.calls.some(isFromClient)) await run(0)
    calls.mockClear()
    isSlow = true
    expect(await run(7)).toBe(7)
    expect(calls.mock.calls[first()]?.[1]).toMatchObject({ maxWaitMs: STREAMED_WAIT_MS_MAX })
    expect(calls.mock.settledResults[first()]?.value).toEqual({ jobs: [] })
    if (!cluster.isSecured) return
    await cluster.admin.admin.users.deleteToken('app', 'test')
    expect(await working).toMatchObject([{ reason: { code: 'UNAUTHENTICATED' } }])
  })
})

it('lets a program that only looks up jobs exit without closing its connection', async () => {
  await using node = await startTidemark()
  const program = `
    const { connect } = await import('${new URL('../../../client/index.ts', import.meta.url).href}')
    const queue = (await connect(${node.port})).queue('missing', { group: 'g' })
    for (let count = 0; count < 20; count++) await queue.status({ partition: 0, offset: 0 }).catch(() => {})
    console.log('done')`
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], { timeout: 60_000 })
  expect(stdout).toBe('done\n')
})
