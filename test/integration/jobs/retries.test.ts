/** Retrying and redriving failed jobs under their ids. */
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { DeadLetterWriter } from '../../../broker/queues/dead-letters/writer.ts'
import { ResultHolds } from '../../../broker/queues/dependencies/result-holds.ts'
import { JobRetries } from '../../../broker/queues/retries/job-retries.ts'
import { TidemarkError } from '../../../client/index.ts'
import { SECURED_CLUSTER, TOPOLOGIES, shareCluster } from '../topologies.ts'
import { endOffsetOf, failureOf, lettersOf, newQueue, startFailingWorker, startWorker, textQueue, times } from './job-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)
  const letters = (name: string) => lettersOf(shared().tm, name)
  const redrive = (topic: string) => shared().tm.admin.queues.deadLetters.redrive({ topic, group: 'g' })
  const failedJob = async (name: string, options = {}) => {
    const queue = await newQueue(shared(), name)
    const worker = startFailingWorker(queue, ['a'])
    const id = await queue.add('a', options)
    await expect.poll(() => letters(name)).toEqual(['a'])
    worker.failing.clear()
    return { queue, worker, id }
  }

  it('runs a job once for concurrent retries, resolves its letter, and writes no record', async () => {
    const { queue, worker, id } = await failedJob('once', { delay: 50, dedupe: 'x' })
    const duplicate = await queue.add('duplicate', { dedupe: 'x' })
    await failureOf(queue.result(duplicate))
    expect(await Promise.all(times(20, (at) => queue.retry(at % 2 === 0 ? id : duplicate)))).toContain(true)
    expect([await queue.result(id), await queue.result(duplicate), await queue.retry(id)]).toEqual(['A', 'A', false])
    expect([worker.started, await letters('once'), await endOffsetOf(shared().tm, 'once')]).toEqual([['a', 'a'], [], 2])
  })

  it('gives a retried job all attempts again, and retries a named failure only once', async () => {
    const queue = await newQueue(shared(), 'again')
    startFailingWorker(queue, ['a'], { retry: { attempts: 2, backoff: 0 } })
    const id = await queue.add('a')
    await failureOf(queue.result(id))
    const body = JSON.stringify({ id, finishedAt: (await queue.status(id)).finishedAt })
    const retry = async () =>
      (await shared().fetch('/queues/again/retry-job', { method: 'POST', headers: { 'content-type': 'application/json' }, body })).json()
    expect(await retry()).toMatchObject({ applied: true })
    await failureOf(queue.result(id))
    expect(await retry()).toMatchObject({ applied: false, state: 'failed', attempts: 4 })
    await expect.poll(() => letters('again')).toEqual(['a'])
  })

  it('names the original error in a flow, and resumes the jobs that have no other failed dependency', async () => {
    const [pay, ship] = [await newQueue(shared(), 'pay', { partitions: 3 }), await newQueue(shared(), 'ship', { partitions: 3 })]
    const payer = startFailingWorker(pay, ['a', 'b'])
    const shipper = startWorker(ship, {}, async (job) => (await job.resultsOf(pay)).join())
    const [a, b] = [await pay.add('a'), await pay.add('b')]
    const child = await ship.add('child', { after: [a] })
    const [grandchild, both] = [await ship.add('grandchild', { after: [child] }), await ship.add('both', { after: [a, b] })]
    expect(await failureOf(ship.result(grandchild))).toContain(`did not complete, because ${a} has failed: the bank refuses a`)
    expect(await ship.status(grandchild)).toMatchObject({ causedBy: a })
    await Promise.all([failureOf(ship.result(both)), failureOf(pay.result(b))])
    payer.failing.clear()
    await pay.retry(a)
    await ship.result(grandchild)
    expect(await failureOf(ship.result(both))).toContain('the bank refuses b')
    await pay.retry(b)
    // Nobody requests its status.
    await expect.poll(() => shipper.started).toEqual(['child', 'grandchild', 'both'])
    expect(await ship.result(both)).toBe('A,B')
    await expect.poll(() => letters('ship')).toEqual([])
  })

  it('resumes 3,000 jobs, except one that was cancelled and one whose letter was dropped', async () => {
    const { queue, id } = await failedJob('root')
    const leaves = await newQueue(shared(), 'leaves', { partitions: 2 })
    const ids = await Promise.all(times(3000, (at) => leaves.add(`${at}`, { key: `${at}`, after: [id] })))
    const worker = startWorker(leaves, { concurrency: 100 })
    await expect.poll(async () => (await letters('leaves')).length).toBe(3000)
    await leaves.cancel(ids[0] as string)
    await shared().tm.admin.queues.deadLetters.drop({ topic: 'leaves', group: 'g' }, { key: '1' })
    await queue.retry(id)
    const outcomes = await Promise.all(ids.map((one) => leaves.result(one).catch(({ code }) => code)))
    expect(outcomes).toEqual(times(3000, (at) => (at < 2 ? 'JOB_FAILED' : `${at}`)))
    expect(worker.started).toHaveLength(2998)
    await expect.poll(() => letters('leaves')).toEqual(['0'])
  })

  it('does not start a job that tolerates failures while a retried dependency is unfinished', async () => {
    const { queue, worker, id } = await failedJob('tolerated')
    await worker.stop()
    const [slow, cleanups] = [await newQueue(shared(), 'slow'), await newQueue(shared(), 'cleanups')]
    const other = await slow.add('other')
    const cleanup = await cleanups.add('cleanup', { after: [id, other], ifDependencyFails: 'run' })
    const cleaner = startWorker(cleanups)
    await cleanups.result(await cleanups.add('saw the failure', { after: [id], ifDependencyFails: 'run' }))
    await queue.retry(id)
    startWorker(slow)
    await cleanups.result(await cleanups.add('saw the other', { after: [other] }))
    expect(cleaner.started).not.toContain('cleanup')
    startWorker(queue)
    await cleanups.result(cleanup)
  })

  it('makes a retried job that tolerates failures wait for a dependency that was retried too', async () => {
    const { queue, worker, id } = await failedJob('first')
    await worker.stop()
    const cleanup = await failedJob('second', { after: [id], ifDependencyFails: 'run' })
    await queue.retry(id)
    await cleanup.queue.retry(cleanup.id)
    await cleanup.queue.result(await cleanup.queue.add('later'))
    expect(cleanup.worker.started).toEqual(['a', 'later'])
    startWorker(queue)
    expect(await cleanup.queue.result(cleanup.id)).toBe('A')
  })

  it('keeps the expiry time of a job that resumes, but not of one that is retried itself', async () => {
    const { queue, id } = await failedJob('expiring')
    const offer = await queue.add('offer', { after: [id], expires: '2s' })
    await failureOf(queue.result(offer))
    await queue.result(await queue.add('after the expiry', { delay: 2200 }))
    await queue.retry(id)
    expect(await failureOf(queue.result(offer))).toContain('overdue')
    expect([await queue.retry(offer), await queue.result(offer)]).toEqual([true, 'OFFER'])
  })

  it('resolves both letters of a job that was dead-lettered twice', async () => {
    const { queue, worker } = await failedJob('twice')
    using copy = vi.spyOn(DeadLetterWriter.prototype, 'copy')
    copy.mockImplementationOnce(async function (this: DeadLetterWriter, dead) {
      // A coordinator of an earlier version does not store its batches.
      await this.copy(dead, { async begin() {}, async written() {}, refused() {} })
      throw new TidemarkError('UNAVAILABLE', 'the response was lost')
    })
    worker.failing.add('b')
    const id = await queue.add('b')
    await expect.poll(() => letters('twice')).toEqual(['a', 'b', 'b'])
    worker.failing.clear()
    expect([await queue.retry(id), await queue.result(id), await letters('twice')]).toEqual([true, 'B', ['a']])
  })

  it('makes the id follow a redriven job, also twice, so that its flow can be redriven', async () => {
    const { queue, worker, id } = await failedJob('redriven')
    const next = await newQueue(shared(), 'redriven-next')
    const follower = startWorker(next, {}, async (job) => (await job.resultsOf(queue)).join())
    const child = await next.add('child', { after: [id] })
    await expect.poll(() => letters('redriven-next')).toEqual(['child'])
    worker.failing.add('a')
    await redrive('redriven')
    await expect.poll(() => letters('redriven')).toEqual(['a'])
    worker.failing.clear()
    await redrive('redriven')
    expect([await queue.result(id), (await queue.status(id)).duplicateOf]).toEqual(['A', { partition: 0, offset: 2 }])
    expect(await next.status(child)).toMatchObject({ state: 'failed' })
    await redrive('redriven-next')
    expect([await next.result(child), follower.started]).toEqual(['A', ['child']])
  })

  it('runs each job once if retries race with a redrive', async () => {
    const queue = await newQueue(shared(), 'race', { partitions: 2 })
    const values = times(40, String)
    const worker = startFailingWorker(queue, values, { concurrency: 10 })
    const ids = await Promise.all(values.map((value) => queue.add(value, { key: value })))
    await expect.poll(async () => (await letters('race')).length).toBe(40)
    worker.failing.clear()
    await Promise.all([...ids.map((id) => queue.retry(id)), queue.retry(ids[0] as string).then(() => redrive('race'))])
    expect(await Promise.all(ids.map((id) => queue.result(id)))).toEqual(values)
    for (const partition of [0, 1]) await queue.result(await queue.add('end', { partition }))
    expect(worker.started).toHaveLength(82)
  })

  it('does not redrive a job whose retry was interrupted before its letter was resolved', async () => {
    const { queue, id } = await failedJob('interrupted')
    using revival = vi.spyOn(JobRetries.prototype, 'requestRevival')
    revival.mockImplementationOnce(async function (this: JobRetries, failed) {
      await this.requestRevival(failed)
      throw new TidemarkError('INVALID_REQUEST', 'the response was lost')
    })
    expect(await failureOf(queue.retry(id))).toContain('the response was lost')
    expect([await queue.result(id), (await redrive('interrupted')).count]).toEqual(['A', 0])
  })

  it('refuses a retry after retention or a drop, and keeps the letter for a redrive', async () => {
    const { admin } = shared().tm
    const [deleted, dropped] = [await failedJob('deleted'), await failedJob('dropped')]
    await admin.deleteRecords('deleted', 0, 'all')
    expect(await failureOf(deleted.queue.retry(deleted.id))).toMatch(/^JOB_FAILED.*removed its record; redrive/)
    await redrive('deleted')
    expect(await deleted.queue.result(deleted.id)).toBe('A')
    await admin.queues.deadLetters.drop({ topic: 'dropped', group: 'g' })
    expect(await failureOf(dropped.queue.retry(dropped.id))).toMatch(/^JOB_FAILED.*dropped/)
  })

  it('retries a record without an id, with a letter in a chosen topic, after the topic has grown', async () => {
    await shared().createTopic('failures')
    const queue = await newQueue(shared(), 'plain', { configs: { 'jobs.dead.letter.topic': 'failures' } })
    const worker = startFailingWorker(queue, ['a'])
    const receipt = await shared().tm.producer().send('plain', { value: 'a' })
    await failureOf(queue.result(receipt))
    await shared().tm.admin.growTopic('plain', 3)
    worker.failing.clear()
    expect([await queue.retry(receipt), await queue.result(receipt), await letters('plain')]).toEqual([true, 'A', []])
  })

  it('makes a retried job wait for the running job of its key', async () => {
    const queue = await newQueue(shared(), 'keyed')
    const gate = Promise.withResolvers<void>()
    const worker = startWorker(queue, { ordering: 'key', concurrency: 4, retry: { attempts: 1 } }, ({ value, attempt }) =>
      value === 'a' && attempt === 1 ? Promise.reject(new Error('down')) : value === 'b' && gate.promise,
    )
    const [a, , c] = await Promise.all(['a', 'b', 'c'].map((value) => queue.add(value, { key: 'k' })))
    await expect.poll(() => worker.started).toEqual(['a', 'b'])
    await queue.retry(a as string)
    await queue.result(await queue.add('other'))
    gate.resolve()
    await queue.result(c as string)
    expect(worker.started).toEqual(['a', 'b', 'other', 'a', 'c'])
  })

  it.each(['retry', 'redrive'])("does not undo a newer job under ordering: 'latest' with a %s", async (how) => {
    const name = `latest-${how}`
    const queue = await newQueue(shared(), name)
    const worker = startFailingWorker(queue, ['old', 'current'], { ordering: 'latest', concurrency: 100 })
    const [old, current] = [await queue.add('old', { key: 'a' }), await queue.add('current', { key: 'b', dedupe: 'b' })]
    await expect.poll(async () => (await letters(name)).length).toBe(2)
    await shared()
      .tm.producer()
      .send(
        name,
        times(2500, () => ({ key: 'filler', value: 'filler' })),
      )
    await queue.add('duplicate', { key: 'b', dedupe: 'b' })
    await queue.result(await queue.add('new', { key: 'a' }))
    worker.failing.clear()
    await (how === 'retry' ? Promise.all([queue.retry(old), queue.retry(current)]) : redrive(name))
    expect(await failureOf(queue.result(old))).toMatch(/^JOB_SUPERSEDED/)
    expect(await queue.result(current)).toBe('CURRENT')
  })

  it('keeps the stack traces of 3,000 simultaneous failures, in outcomes and letters, and bounds a long one', async () => {
    const queue = await newQueue(shared(), 'stacks')
    const ids = await Promise.all(times(3000, (at) => queue.add(`${at}`)))
    await shared().tm.admin.createTopic('stacks.g.dead', { partitions: 1 })
    const worker = startFailingWorker(queue, times(3000, String), { concurrency: 1000 })
    await expect.poll(() => endOffsetOf(shared().admin, 'stacks.g.results')).toBe(3000)
    expect((await queue.status(ids[2999] as string)).stack).toMatch(/^Error: the bank refuses 2999\n +at chargeCard/)
    for await (const { value, headers } of shared().tm.consumer('stacks.g.dead', { start: 'earliest', end: 'now' }))
      expect(String(headers.get('tidemark-dead-stack'))).toContain(`refuses ${String(value)}\n    at chargeCard`)
    await worker.stop()
    const long = await queue.add('long')
    for await (const job of queue.receive()) {
      await job.reject(new Error('x'.repeat(9000), { cause: Object.assign(new Error('inner'), { stack: '€'.repeat(9000) }) }))
      break
    }
    const { stack = '' } = await queue.status(long)
    expect(stack).toMatch(/^Error: x{500}\n +at .*Caused by: €+.?\n.*truncated/s)
    expect(Buffer.byteLength(stack)).toBeLessThanOrEqual(4096)
  })
})

it('shows the original error only to callers that may read its queue, and resumes a job after a restart', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  const [hidden, joins] = [await newQueue(cluster, 'hidden'), await newQueue(cluster, 'joins')]
  const { token } = await cluster.createUser('guest', [
    { operation: 'all', topic: 'joins' },
    { operation: 'all', group: 'g' },
  ])
  const guest = await cluster.connect({ auth: { token } })
  const worker = startFailingWorker(hidden, ['secret'])
  startWorker(joins)
  const secret = await hidden.add('secret')
  const id = await joins.add('join', { after: [secret] })
  expect(await failureOf(joins.result(id))).toContain('refuses secret')
  expect(await failureOf(textQueue(guest, 'joins').result(id))).toMatch(/did not complete$/)
  expect(await failureOf(textQueue(guest, 'hidden').retry(secret))).toMatch(/^TOPIC_AUTHORIZATION_FAILED/)
  await cluster.restart()
  worker.failing.clear()
  await hidden.retry(secret)
  await expect.poll(() => joins.status(id)).toMatchObject({ result: 'JOIN' })
})

it.each(TOPOLOGIES)('holds the record of a job that is retried during a retention pass: $name', async ({ deploy }) => {
  const cluster = await deploy({ settings: { retentionCheckMs: 100 } })
  const { admin } = cluster.tm
  const queue = await newQueue(cluster, 'held')
  const worker = startFailingWorker(queue, ['a'])
  const id = await queue.add('a')
  await expect.poll(() => admin.queues.describe({ topic: 'held' })).toMatchObject([{ deadLettered: 1 }])
  await admin.groups.pause('g')
  // A pass makes this call between listing the queues and deleting segments.
  const retried = Promise.withResolvers<void>()
  let passCount = 0
  const spy = vi.spyOn(ResultHolds.prototype, 'limitOf').mockImplementation(async ({ topic, highWatermark }) => {
    if (topic === 'held' && ++passCount === 1) await retried.promise
    return highWatermark
  })
  onTestFinished(() => spy.mockRestore())
  await admin.alterConfigs('held', { set: { 'retention.ms': '1' } })
  await expect.poll(() => passCount).toBe(1)
  expect(await queue.retry(id).finally(retried.resolve)).toBe(true)
  await vi.waitUntil(async () => passCount > 1 || (await queue.status(id)).state !== 'waiting', 20_000)
  worker.failing.clear()
  await admin.groups.resume('g')
  expect(await queue.result(id)).toBe('A')
})
