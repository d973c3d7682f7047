/** The behavior of a handler, which is the same in every kind of worker. */
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { describe, expect, it, onTestFinished } from 'vitest'
import { type JobHandler, json, type Queue, TidemarkError, type WorkOptions } from '../../../client/index.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { sharedCluster, start } from './support.ts'

const root = new URL('../../../', import.meta.url).href

/** Evaluates the value of each job. */
const SOURCE = `
import events from 'node:events'
import net from 'node:net'
import { JsonNumber } from '${root}client/lossless-json.ts'
import { RateLimited } from '${root}client/queue/rate-limited.ts'
import { Reject } from '${root}client/queue/reject.ts'
import { TidemarkError } from '${root}protocol/errors.ts'
export default (job, { signal }) => eval(String(job.value))`
const MODULE = new URL(`data:text/javascript,${encodeURIComponent(SOURCE)}`)
const { default: handler } = (await import(MODULE.href)) as { default: JobHandler<Buffer, Buffer> }

type Jobs = Queue<Buffer, Buffer, unknown>

/** A job that connects to a server, waits for its signal, and sends the code of the reason in an asynchronous cleanup. */
async function abortable() {
  const server = createServer().listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const started = once(server, 'connection')
  const code = `const socket = net.connect(${(server.address() as AddressInfo).port}, '127.0.0.1')
    events.once(signal, 'abort').then(() => new Promise((resolve) => setImmediate(() =>
      socket.end(signal.reason instanceof TidemarkError ? signal.reason.code : 'unknown', resolve))))`
  return { code, started, reason: started.then(async ([socket]) => (await (socket as Socket).toArray()).join('')) }
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const { cluster, fill, totals } = sharedCluster(deploy)
  const WORKERS: Record<string, (jobs: Jobs, options: WorkOptions) => Promise<void>> = {
    plain: (jobs, options) => jobs.work(handler, options),
    batch: (jobs, options) =>
      jobs.workBatch((batch, context) => Promise.all(batch.map((job) => handler(job, context))), { ...options, size: 1 }),
    thread: (jobs, options) => jobs.work(MODULE, options),
    priority: async (jobs, options) => cluster().tm.work([(await newQueue()).jobs, jobs], handler, options),
  }
  let topicCount = 0

  async function newQueue() {
    const topic = `jobs-${++topicCount}`
    await fill(topic, [])
    return { topic, jobs: cluster().tm.queue(topic, { group: 'g', results: json<unknown>({ lossless: true }) }) }
  }

  describe.each(Object.entries(WORKERS))('a %s worker', (_, work) => {
    async function serve(options: WorkOptions = {}) {
      const { topic, jobs } = await newQueue()
      const errors: unknown[] = []
      const stop = start((signal) => work(jobs, { retry: { attempts: 1 }, onError: (error) => errors.push(error), ...options, signal }))
      return { topic, jobs, errors, stop, run: async (code: string) => jobs.result(await jobs.add(code)) }
    }

    it('passes the job, and stores results and progress as JSON', async () => {
      const { topic, jobs, run } = await serve({ closeTimeout: 0 })
      for (const [code, result] of [
        ['[job.topic, job.attempt, typeof job.id, job.after, signal.aborted]', [topic, 1, 'string', [], false]],
        ["({ link: new URL('https://example.com/a'), method() {} })", { link: 'https://example.com/a' }],
        ['new (class { #cents = 5; toJSON() { return [this.#cents] } })()', [5]],
        ["[new Date(0), 2n ** 64n, new JsonNumber('1e0'), () => {}]", ['1970-01-01T00:00:00.000Z', 2n ** 64n, { text: '1e0' }, null]],
        ["new JsonNumber('7')", 7],
      ] as const)
        expect(await run(code)).toEqual(result)
      for (const code of ['NaN', 'const a = []; a.push(a); a', '[new Map()]', "[new Error('a')]", '[new Headers()]', '[new Date(NaN)]'])
        await expect(run(code)).rejects.toThrow('SERIALIZATION_FAILED')
      const id = await jobs.add("job.progress([new URL('https://example.com/b'), 2n ** 64n]); events.once(signal, 'abort')")
      await expect.poll(() => jobs.status(id)).toMatchObject({ progress: ['https://example.com/b', 2n ** 64n] })
    })

    it('reports errors with their type, stack and causes', async () => {
      const { errors, run } = await serve()
      for (const [code, type, reason] of [
        ["new TypeError('a', { cause: new Error('b') })", TypeError, 'a: b'],
        ["new AggregateError([new Error('d')], 'c')", AggregateError, 'c: d'],
        ["new DOMException('late', 'TimeoutError')", Error, 'late'],
        ["new TidemarkError('BUSY', 'full')", TidemarkError, 'full'],
        ["new Reject('invalid')", Error, 'invalid'],
      ] as const) {
        await expect(run(`(function charge() { throw ${code} })()`)).rejects.toThrow(reason)
        expect(errors.at(-1)).toBeInstanceOf(type)
        expect((errors.at(-1) as Error).stack).toContain('at charge ')
      }
      await expect(run('throw { status: 500 }')).rejects.toThrow('{ status: 500 }')
      expect(errors.at(-1)).toEqual({ status: 500 })
    })

    it('retries an error, dead-letters a Reject, and pauses after RateLimited', async () => {
      const { topic, jobs, run } = await serve({ retry: { attempts: 3, backoff: 0 } })
      expect(await run("if (job.attempt < 3) throw new Error('again'); job.attempt")).toBe(3)
      await expect(run("throw new Reject('attempt ' + job.attempt)")).rejects.toThrow('attempt 1')
      await jobs.add("throw new RateLimited('1h')")
      await expect.poll(() => totals(topic)).toMatchObject({ failed: 3, deadLettered: 1, ready: 1, warnings: ['QUEUE_RATE_LIMITED'] })
    })

    it('aborts the signal after the timeout', async () => {
      const [{ run }, { code, reason }] = await Promise.all([serve({ timeout: 100 }), abortable()])
      await expect(run(code)).rejects.toThrow('timed out')
      expect(await reason).toBe('STALLED')
    })

    it('aborts the signal of a cancelled job, and after closeTimeout', async () => {
      const [{ topic, jobs, errors, stop }, cancelled, closed] = await Promise.all([serve({ closeTimeout: 0 }), abortable(), abortable()])
      // The response to a progress report notifies the worker of the cancellation.
      const id = await jobs.add(`const timer = setInterval(job.progress, 50, 0); ${cancelled.code}.finally(() => clearInterval(timer))`)
      await cancelled.started
      await jobs.cancel(id)
      expect(await cancelled.reason).toBe('JOB_CANCELLED')
      await jobs.add(closed.code)
      await closed.started
      await stop()
      expect(await closed.reason).toBe('CLOSED')
      await expect.poll(() => totals(topic)).toMatchObject({ cancelled: 1, ready: 1, leased: 0 })
      expect(errors).toEqual([])
    })
  })
})
