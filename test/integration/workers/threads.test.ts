/** Handlers in threads. `test/e2e/toolchains.ts` runs them from the packages. */
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { json, topic as typedTopic, type WorkOptions } from '../../../client/index.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { sharedCluster, start } from './support.ts'

const at = (offset: number) => ({ partition: 0, offset: BigInt(offset) })
const moduleOf = (code: string): URL => new URL(`data:text/javascript,${encodeURIComponent(code)}`)
const clientFile = (name: string): string => new URL(`../../../client/queue/${name}.ts`, import.meta.url).href

/** Evaluates the value of each job. */
const HANDLER = moduleOf(`
import { once } from 'node:events'
import { connect } from 'node:net'
import { threadId } from 'node:worker_threads'
import { RateLimited } from '${clientFile('rate-limited')}'
import { Reject } from '${clientFile('reject')}'
export default (job) => eval(job.value.toString())`)

/** A job that connects to a server and then runs `code`. The connection closes when its thread ends. */
async function observed(code: string) {
  const server = createServer().listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const connected = once(server, 'connection').then(([socket]) => (socket as Socket).resume())
  const job = `const socket = connect(${(server.address() as AddressInfo).port}, '127.0.0.1'); once(socket, 'connect').then(() => { ${code} })`
  return { job, connected, ended: connected.then((socket) => once(socket, 'close')) }
}

/** Returns a function that returns the text of the process warnings since this call. */
function recordWarnings(): () => string {
  const spy = vi.spyOn(process, 'emitWarning')
  onTestFinished(() => spy.mockRestore())
  return () => spy.mock.calls.map(([warning]) => String(warning)).join()
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const { cluster, fill, send, queue, totals } = sharedCluster(deploy)

  async function run(topic: string, values: string[], options: WorkOptions = {}) {
    await fill(topic, values)
    const jobs = cluster().tm.queue(topic, { group: 'g', results: json<unknown>() })
    const errors: unknown[] = []
    const stop = start((signal) =>
      jobs.work(HANDLER, { retry: { attempts: 1 }, onError: (error) => errors.push(error), ...options, signal }),
    )
    return { jobs, errors, stop }
  }

  it('passes the job and its result, and reuses the thread', async () => {
    const { jobs } = await run('plain', ['threadId', 'threadId', '[job.topic, typeof job.offset, job.attempt, job.headers.size]'])
    expect(await jobs.result(at(0))).toBeGreaterThan(0)
    expect(await jobs.result(at(1))).toBe(await jobs.result(at(0)))
    expect(await jobs.result(at(2))).toEqual(['plain', 'bigint', 1, 0])
    const first = await jobs.add('1')
    const id = await jobs.add('[job.id, job.after.length]', { after: [first] })
    expect(await jobs.result(id)).toEqual([id, 1])
  })

  it('passes errors, Reject and RateLimited', async () => {
    const thrown = [
      "Object.assign(new TypeError('a', { cause: new Error('b') }), { code: 'E' })",
      "new Reject('c')",
      "new RateLimited('1h')",
    ]
    const { errors } = await run(
      'errors',
      thrown.map((error) => `throw ${error}`),
      { retry: { backoff: '1h' } },
    )
    await expect.poll(() => totals('errors')).toMatchObject({ failed: 2, deadLettered: 1, ready: 1, warnings: ['QUEUE_RATE_LIMITED'] })
    expect(errors).toMatchObject([{ name: 'TypeError', message: 'a', code: 'E', cause: { message: 'b' } }, { name: 'Reject' }])
  })

  it('fails only the job that crashes its thread or has an invalid output', async () => {
    const failures = {
      'process.exit(3)': 'exited with status 3',
      "new Promise(() => queueMicrotask(() => { throw new Error('uncaught') }))": 'uncaught',
      '() => {}': 'cannot be copied',
      "job.progress('x'.repeat(5000))": 'progress',
    }
    const { jobs } = await run('crashes', [...Object.keys(failures), '1'])
    for (const [offset, message] of Object.values(failures).entries()) await expect(jobs.result(at(offset))).rejects.toThrow(message)
    expect(await jobs.result(at(4))).toBe(1)
  })

  it('keeps the stack of an uncaught exception', async () => {
    const { jobs, errors } = await run('stack', ["new Promise(() => queueMicrotask(function charge() { throw new Error('uncaught') }))"])
    await expect(jobs.result(at(0))).rejects.toThrow('uncaught')
    expect((errors[0] as Error).stack).toContain('at charge ')
  })

  it.each([
    ['fails', "throw new Error('no database')", 'no database'],
    ['exits', 'process.exit(4)', 'status 4'],
    ['hangs', 'await new Promise(() => {})', 'not loaded'],
  ])('replaces a thread whose import %s, without failing a job', async (topic, code, warning) => {
    onTestFinished(() => void vi.unstubAllEnvs())
    const warnings = recordWarnings()
    await fill(topic, ['1'])
    const jobs = cluster().tm.queue(topic, { group: 'g', results: json<unknown>() })
    const module = moduleOf(`if (process.env.OUTAGE) ${code}; export default (job) => eval(job.value.toString())`)
    start((signal) => jobs.work(module, { lease: '3s', retry: { attempts: 1 }, onError() {}, signal }))
    await jobs.result(at(0))
    vi.stubEnv('OUTAGE', 'true')
    await send(topic, ['process.exit(1)', 'job.attempt'])
    await expect.poll(warnings).toContain(warning)
    vi.unstubAllEnvs()
    expect(await jobs.result(at(2))).toBe(1)
  })

  it('warns if the first import hangs', async () => {
    const warnings = recordWarnings()
    start((signal) => queue('unused').work(moduleOf('await new Promise(() => {})'), { lease: '1s', signal }))
    await expect.poll(warnings).toContain('not loaded')
  })

  it('fails a job whose value or result has a class instance, which the other thread cannot get', async () => {
    const results = ['new (class Amount { format() {} })()', 'new Map([[new (class Cents { count = 1 })(), new Date(0)]])']
    await fill('custom', ['https://example.com', ...results])
    const codec = { encode: () => Buffer.from(''), decode: (bytes: Buffer): unknown => [URL.parse(String(bytes)) ?? String(bytes)] }
    const jobs = cluster().tm.queue(typedTopic('custom', { value: codec }), { group: 'g', results: codec })
    start((signal) => jobs.work(moduleOf('export default (job) => ({ total: eval(job.value[0]) })'), { onError() {}, signal }))
    for (const [offset, name] of ['URL', 'Amount'].entries())
      await expect(jobs.result(at(offset))).rejects.toThrow(new RegExp(`SERIALIZATION_FAILED.*class ${name}`))
    await jobs.result(at(2))
  })

  it('passes the exact numbers of lossless JSON', async () => {
    await fill('exact', ['{"price":19.90}'])
    const jobs = cluster().tm.queue(typedTopic('exact', { value: json<unknown>({ lossless: true }) }), { group: 'g', results: 'string' })
    start((signal) => jobs.work(moduleOf('export default ({ value }) => value.price + JSON.stringify(value)'), { signal }))
    expect(await jobs.result(at(0))).toBe('19.90{"price":19.90}')
  })

  it('replaces a thread that has crashed while it was idle, without failing a job', async () => {
    const { job, connected, ended } = await observed("socket.on('data', () => process.exit(1)); return 1")
    const { jobs } = await run('idle', [job])
    await jobs.result(at(0))
    await connected.then((socket) => socket.write('exit'))
    await ended
    await send('idle', ['2'])
    expect(await jobs.result(at(1))).toBe(2)
  })

  it('terminates a blocked thread after the timeout, and passes its permit on', async () => {
    const { job, ended } = await observed('for (;;);')
    const { jobs } = await run('timeout', [job, '1'], { timeout: '1s', lease: '1h', limits: { concurrency: 1 } })
    await ended
    await expect(jobs.result(at(0))).rejects.toThrow('timed out')
    expect(await jobs.result(at(1))).toBe(1)
  })

  it('runs other jobs beside a blocked thread, reports its progress, and terminates it when its job is cancelled', async () => {
    const { job, ended } = await observed('job.progress(0.5); for (;;);')
    const { jobs, errors } = await run('cancel', [job, '1'], { concurrency: 2, lease: '6s' })
    expect(await jobs.result(at(1))).toBe(1)
    await expect.poll(() => jobs.status(at(0))).toMatchObject({ progress: 0.5 })
    await jobs.cancel(at(0))
    await ended
    await expect.poll(() => totals('cancel')).toMatchObject({ cancelled: 1, leased: 0 })
    expect(errors).toEqual([])
  })

  it('terminates a blocked thread after closeTimeout, and releases its job', async () => {
    const { job, connected, ended } = await observed('for (;;);')
    const { stop } = await run('close', [job], { closeTimeout: 0 })
    await connected
    await stop()
    await ended
    await expect.poll(() => totals('close')).toMatchObject({ ready: 1, failed: 0 })
  })

  it('refuses a module without a handler before it leases a job, and stops while a module is loading', async () => {
    await fill('invalid', ['1'])
    for (const [url, message] of [
      [new URL('./missing.js', import.meta.url), 'Cannot find module'],
      [moduleOf('export const a = 1'), 'is not a function'],
      [moduleOf('process.exit(2)'), 'exited with status 2'],
      ['./handler.js', 'URL object'],
    ] as const)
      await expect(queue('invalid').work(url as URL)).rejects.toMatchObject({ code: 'USAGE', message: expect.stringContaining(message) })
    await expect(queue('invalid').work(HANDLER, { delivery: 'effectively-once' })).rejects.toThrow('does not support')
    const { job, connected, ended } = await observed('for (;;);')
    const blocked = moduleOf(`import { once } from 'node:events'; import { connect } from 'node:net'; ${job}; await new Promise(() => {})`)
    const stop = start((signal) => queue('invalid').work(blocked, { signal }))
    await connected
    await stop()
    await ended
    expect(await cluster().tm.admin.queues.describe({ topic: 'invalid' })).toEqual([])
  })
})
