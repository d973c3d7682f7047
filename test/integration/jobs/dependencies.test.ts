/** Jobs that wait for other jobs. */
import { describe, expect, it, vi } from 'vitest'
import { MetadataCatchUp } from '../../../broker/membership/metadata-catch-up.ts'
import { Reject } from '../../../client/index.ts'
import { formatJobId, parseJobId } from '../../../protocol/jobs/job-ids.ts'
import { captureWarnings } from '../../support/warnings.ts'
import { SECURED_CLUSTER, TOPOLOGIES, shareCluster } from '../topologies.ts'
import { endOffsetOf, failureOf, fromAllNodes, newQueue, queueSettings, startWorker, textQueue, times } from './job-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)
  const pair = async (name: string) =>
    [await newQueue(shared(), `${name}-parts`, { partitions: 3 }), await newQueue(shared(), `${name}-joins`)] as const

  it('starts a job after its dependencies, with their results, and delays no other job', async () => {
    const [parts, joins] = await pair('basic')
    const after = await Promise.all(['a', 'b', 'c'].map((value) => parts.add(value, { key: value })))
    const id = await joins.add('join', { after })
    expect(await joins.status(id)).toMatchObject({ state: 'waiting', waitingFor: after })
    const joiner = startWorker(joins, {}, async (job) => (await job.resultsOf(parts)).join())
    const gate = Promise.withResolvers<void>()
    startWorker(parts, { concurrency: 3 }, ({ value }) => value === 'b' && gate.promise)
    await expect.poll(() => joins.status(id)).toMatchObject({ attempts: 0, waitingFor: [after[1]] })
    await joins.result(await joins.add('other'))
    expect(joiner.started).toEqual(['other'])
    gate.resolve()
    expect(await joins.result(id)).toBe('A,B,C')
  })

  it('joins 10,000 jobs that one transaction has added', async () => {
    const [parts, joins] = await pair('wide')
    const id = await shared().tm.transaction(async (tx) =>
      tx.add(joins, 'join', { after: await Promise.all(times(10_000, (at) => tx.add(parts, `p${at}`))) }),
    )
    const worker = startWorker(parts, { concurrency: 100 })
    startWorker(joins, {}, async (job) => `${worker.started.length} ${(await job.resultsOf(parts)).join()}`)
    expect(await joins.result(id)).toBe(`10000 ${times(10_000, (at) => `P${at}`).join()}`)
  })

  it('refuses dependencies in 10,000 unknown topics after a few requests to the controller', async () => {
    const [parts, joins] = await pair('unknown-topics')
    const known = parseJobId(await parts.add('part'))
    const after = times(10_000, (at) => formatJobId({ ...known, topic: `missing-${at}` }))
    using sync = vi.spyOn(MetadataCatchUp.prototype, 'sync')
    expect(await failureOf(joins.add('join', { after }))).toContain('missing-')
    expect(sync.mock.calls.length).toBeLessThan(100)
  })

  it.each(['failed', 'cancelled', 'purged', 'deleted'])('fails the jobs behind a %s dependency, unless they run anyway', async (fate) => {
    const { admin } = shared().tm
    const [parts, joins] = await pair(fate)
    const part = await parts.add('part')
    const child = await joins.add('child', { after: [part] })
    const grandchild = await joins.add('grandchild', { after: [child] })
    const cleanup = await joins.add('cleanup', { after: [part], ifDependencyFails: 'run' })
    const worker = startWorker(joins, {}, ({ after }) => after.join())
    if (fate === 'failed') startWorker(parts, {}, () => Promise.reject(new Reject('secret')))
    if (fate === 'cancelled') await parts.cancel(part)
    if (fate === 'purged') await admin.queues.purge({ topic: 'purged-parts', group: 'g' })
    if (fate === 'deleted') await admin.deleteTopic('deleted-parts')
    expect(await failureOf(joins.result(grandchild))).toContain(`its dependency ${child} did not complete`)
    const reason = `its dependency ${part} did not complete${fate === 'failed' ? ': secret' : ''}`
    expect(await joins.status(child)).toMatchObject({ state: 'failed', attempts: 0, reason })
    expect(await joins.result(cleanup)).toBe(part)
    expect(worker.started).toEqual(['cleanup'])
  })

  it('refuses to delete a queue for which jobs are waiting', async () => {
    const { queues } = shared().tm.admin
    const [parts, joins] = await pair('needed')
    const name = { topic: 'needed-parts', group: 'g' }
    await queues.reset(name, 'earliest')
    const id = await joins.add('join', { after: [await parts.add('part')] })
    startWorker(joins)
    await joins.result(await joins.add('other'))
    expect(await failureOf(queues.delete(name))).toMatch(/^NON_EMPTY_GROUP.*depend/)
    await joins.cancel(id)
    await queues.delete(name)
  })

  it.each(['key', 'latest'] as const)('runs a chain of jobs with one key under ordering: %s', async (ordering) => {
    const queue = await newQueue(shared(), `chain-${ordering}`)
    const first = await queue.add('a', { key: 'k', delay: ordering === 'key' ? 300 : 0 })
    // Unlike `add`, a transaction writes its jobs ahead of a delayed dependency.
    const last = await shared().tm.transaction(async (tx) =>
      tx.add(queue, 'c', { key: 'k', after: [await tx.add(queue, 'b', { key: 'k', after: [first] })] }),
    )
    const worker = startWorker(queue, { ordering, concurrency: 4 })
    await queue.result(last)
    expect(worker.started).toEqual(['a', 'b', 'c'])
  })

  it('does not run an unblocked job beside a job of its key that has overtaken it', async () => {
    const [parts, joins] = await pair('turn')
    const after = [await parts.add('part')]
    const [old, witness] = [await joins.add('old', { key: 'k', after }), await joins.add('witness', { after })]
    await joins.add('young', { key: 'k' })
    const gate = Promise.withResolvers<void>()
    const worker = startWorker(joins, { ordering: 'key', concurrency: 4 }, ({ value }) => value === 'young' && gate.promise)
    await expect.poll(() => worker.started).toEqual(['young'])
    startWorker(parts)
    await joins.result(witness)
    expect(worker.started).toEqual(['young', 'witness'])
    gate.resolve()
    await joins.result(old)
  })

  it('does not let the dependents of a delayed job fill the queue before it', async () => {
    const queue = await newQueue(await deploy({ settings: queueSettings({ unfinished: 5 }) }), 'crowd')
    const worker = startWorker(queue)
    const after = [await queue.add('first', { delay: 1500 })]
    await Promise.all(times(30, async (at) => queue.result(await queue.add(String(at), { after }))))
    expect(worker.started).toEqual(['first', ...times(30, String)])
  })

  it('keeps an early result beyond its retention until the dependent job has finished', async () => {
    const cluster = await deploy({ settings: { retentionCheckMs: 100 } })
    const { tm } = cluster
    const [parts, control, joins] = [await newQueue(cluster, 'parts'), await newQueue(cluster, 'control'), await newQueue(cluster, 'joins')]
    const part = await parts.add('early')
    const id = await joins.add('join', { after: [part] })
    const unneeded = await control.add('unneeded')
    for (const [name, queue] of Object.entries({ parts, control })) {
      startWorker(queue)
      await expect.poll(() => endOffsetOf(tm, `${name}.g.results`)).toBe(1)
      await tm.admin.alterConfigs(`${name}.g.results`, { set: { 'retention.ms': name === 'parts' ? '1s' : '2s' } })
    }
    await expect.poll(() => control.status(unneeded)).toMatchObject({ state: 'expired' })
    startWorker(joins, {}, async (job) => (await job.resultsOf(parts)).join())
    expect(await joins.result(id)).toBe('EARLY')
    await expect.poll(() => parts.status(part)).toMatchObject({ state: 'expired' })
    expect(await failureOf(joins.add('late', { after: [part] }))).toMatch(/^RESULT_EXPIRED/)
  })

  it('releases the results that a deleted queue has held, and holds them for its next jobs', async () => {
    const cluster = await deploy({ settings: { retentionCheckMs: 100 } })
    const { tm } = cluster
    const [kept, freed, joins] = [await newQueue(cluster, 'kept'), await newQueue(cluster, 'freed'), await newQueue(cluster, 'joins')]
    const [needed, unneeded] = [await kept.add('needed'), await freed.add('unneeded')]
    await joins.cancel(await joins.add('old', { after: [needed, unneeded] }), { onWarning() {} })
    await tm.admin.queues.delete({ topic: 'joins', group: 'g' })
    await joins.add('new', { after: [needed] })
    for (const [name, queue] of Object.entries({ kept, freed })) {
      startWorker(queue)
      await expect.poll(() => endOffsetOf(tm, `${name}.g.results`)).toBe(1)
      await tm.admin.alterConfigs(`${name}.g.results`, { set: { 'retention.ms': name === 'kept' ? '1s' : '2s' } })
    }
    await expect.poll(() => freed.status(unneeded)).toMatchObject({ state: 'expired' })
    expect(await kept.result(needed)).toBe('NEEDED')
  })
})

it('reveals nothing about a queue that the submitter or the worker may not read', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  const [hidden, joins] = [await newQueue(cluster, 'hidden'), await newQueue(cluster, 'joins')]
  const { token } = await cluster.createUser('guest', [
    { operation: 'all', topic: 'joins' },
    { operation: 'all', group: 'g' },
  ])
  const guest = textQueue(await cluster.connect({ auth: { token } }), 'joins')
  startWorker(hidden)
  const secret = await hidden.add('secret')
  await hidden.result(secret)
  const refusal = await failureOf(guest.add('probe', { after: [secret] }))
  expect(refusal).toMatch(/^TOPIC_AUTHORIZATION_FAILED/)
  expect(await failureOf(guest.add('probe', { after: [secret.replace(/~0$/, '~99')] }))).toBe(refusal)
  const id = await joins.add('join', { after: [secret] })
  expect((await joins.status(id)).waitingFor).toBeUndefined()
  expect((await guest.status(id)).waitingFor).toEqual([secret])
  const warnings = captureWarnings()
  const worker = startWorker(guest)
  await expect.poll(() => warnings).toEqual([expect.stringMatching(/User:guest needs read on topic hidden and describe on group g/)])
  expect(await guest.status(id)).toMatchObject({ state: 'waiting', attempts: 0, waitingFor: [secret] })
  expect(worker.started).toEqual([])
  const health = await fromAllNodes(cluster, '/healthz')
  expect(health).toMatch(/queue-dependencies for queue g of joins-0.*offset 0/)
  expect(health).not.toContain('hidden')

  // A cancellation or a grant lets the partition continue.
  const [plain, later] = [await joins.add('plain'), await joins.add('later', { after: [secret] })]
  await joins.cancel(id)
  await joins.result(plain)
  expect(await joins.status(id)).toMatchObject({ state: 'cancelled' })
  expect(worker.started).toEqual(['plain'])
  await cluster.admin.admin.rules.add([{ user: 'guest', operation: 'read', topic: 'hidden' }])
  expect(await guest.result(later)).toBe('LATER')
  expect(await fromAllNodes(cluster, '/healthz')).not.toContain('queue-dependencies')
})

it('stores no outcomes for a worker that is denied the results topic', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  await (await newQueue(cluster, 'jobs')).add('a')
  await cluster.admin.admin.rules.add([{ user: 'app', operation: 'write', topic: 'jobs.g.results', denied: true }])
  await cluster.untilInSync()
  expect(await failureOf(cluster.tm.queue('jobs', { group: 'g' }).work(() => {}))).toMatch(/^TOPIC_AUTHORIZATION_FAILED/)
})
