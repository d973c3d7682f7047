import { expect, it, onTestFinished } from 'vitest'
import { SchemaThreads, THREAD_LIMITS, type ThreadLimits } from '../../../broker/schemas/threads.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import type { SchemaSource } from '../../../schemas/format.ts'

const avro = (text: string): SchemaSource => ({ type: 'AVRO', text, dependencies: [] })
const SMALL = avro('"int"')
const fields = Array.from({ length: 9000 }, (_, at) => ({
  name: `f${at}`,
  type: { type: 'record', name: `R${at}`, fields: [{ name: 'a', type: 'int' }] },
}))
const LARGE = avro(JSON.stringify({ type: 'record', name: 'Large', fields }))

/** No timer fires, except the next one after `expireNext`. */
function start(limits: Partial<ThreadLimits> = {}) {
  let expiringMs: number | undefined
  const after: Timers['after'] = (delayMs, run) => {
    if (delayMs === expiringMs) {
      expiringMs = undefined
      queueMicrotask(run)
    }
    return { cancel: () => {} }
  }
  const threads = new SchemaThreads({ after } as Timers, { ...THREAD_LIMITS, ...limits })
  onTestFinished(() => threads.close(new TidemarkError('SHUTTING_DOWN')))
  return { threads, expireNext: (delayMs: number) => void (expiringMs = delayMs) }
}

const refusal = (limit: string) => ({ code: 'INVALID_SCHEMA', message: expect.stringContaining(limit) })

it('refuses a schema that is too large, deep or slow, and still serves the waiting tasks', async () => {
  const { threads, expireNext } = start()
  await expect(threads.prepare(avro(' '.repeat(2 ** 21)))).rejects.toMatchObject(refusal('limit of 1048576'))
  await expect(threads.prepare(avro('['.repeat(1000)))).rejects.toMatchObject(refusal('256 levels'))
  expireNext(THREAD_LIMITS.taskMs)
  expect(await Promise.allSettled([threads.prepare(LARGE), threads.prepare(SMALL)])).toMatchObject([
    { reason: refusal('time limit of 10000 ms') },
    { value: { text: '"int"' } },
  ])
})

it('refuses a schema that exhausts the heap, and starts a new thread', async () => {
  const { threads } = start({ heapMiB: 24 })
  await expect(threads.incompatibilities(LARGE, LARGE)).rejects.toMatchObject(refusal('memory limit of 24 MiB'))
  expect(await threads.prepare(SMALL)).toMatchObject({ text: '"int"' })
})

it('drops its decoders with an idle thread, and fails its tasks at shutdown', async () => {
  const { threads, expireNext } = start()
  const batch = { digests: ['int', 'int'], lengths: [1, 0], bytes: Buffer.of(4), progress: new Int32Array(1) }
  await threads.compile('int', SMALL, 1)
  expireNext(THREAD_LIMITS.idleMs)
  expect(await threads.decode(batch)).toMatchObject(['2', { code: 'SERIALIZATION_FAILED' }])
  expect(await threads.decode(batch)).toEqual([])
  const task = threads.prepare(LARGE)
  threads.close(new TidemarkError('SHUTTING_DOWN'))
  await expect(task).rejects.toMatchObject({ code: 'SHUTTING_DOWN' })
})
