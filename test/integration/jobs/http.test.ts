/** Adding jobs over HTTP, and naming them by their ids. */
import { describe, expect, it } from 'vitest'
import { formatJobId, parseJobId } from '../../../protocol/jobs/job-ids.ts'
import { Bucket } from '../archive/archive-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES, shareCluster } from '../topologies.ts'
import { endOffsetOf, newQueue, startWorker, textQueue, times } from './job-support.ts'

interface Reply {
  readonly status: number
  readonly id: string
  readonly jobs: readonly { readonly id: string; readonly receipt: string }[]
}

function httpQueue(cluster: Deployment, topic: string, headers = {}) {
  const replyOf = async (response: Response) => ({ ...((await response.json()) as Reply), status: response.status })
  const post = (action: string, body: object | string) =>
    cluster
      .fetch(`/queues/${topic}/${action}`, {
        method: 'POST',
        headers: { 'content-type': 'application/json', ...headers },
        body: typeof body === 'string' ? body : JSON.stringify(body),
      })
      .then(replyOf)
  const add = (body: object) => post('add', { group: 'g', ...body })
  const addAll = async (jobs: readonly object[]) => (await add({ jobs })).jobs.map(({ id }) => id)
  return { post, add, addAll, get: (path: string) => cluster.fetch(`/queues/${topic}/${path}`, { headers }).then(replyOf) }
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)

  it('runs a dependent job and skips a duplicate, using only HTTP', async () => {
    await newQueue(shared(), 'flow')
    const { add, addAll, get, post } = httpQueue(shared(), 'flow')
    const [first, duplicate] = await addAll(times(2, (value) => ({ value, dedupe: 'x', after: null, expires: '1h' })))
    const { id } = await add({ value: 'join', after: [first] })
    const receive = async () => (await post('receive', { group: 'g', max: 5, wait: '30s', results: true })).jobs
    const jobs = await receive()
    expect(jobs).toMatchObject([{ id: first, value: '0' }])
    expect(await get(`status?id=${id}`)).toEqual({ status: 200, state: 'waiting', attempts: 0, waitingFor: [first] })
    expect(await get('result?group=g&partition=0&offset=2')).toMatchObject({ status: 202, waitingFor: [first] })
    await post('ack', { receipt: jobs[0]?.receipt, result: { url: 'a' } })
    expect(await get(`result?id=${duplicate}&wait=30s`)).toEqual({ status: 200, url: 'a' })
    expect(await get(`status?id=${duplicate}`)).toMatchObject({ state: 'completed', duplicateOf: { partition: 0, offset: 0 } })
    expect(await receive()).toMatchObject([{ id, after: [first] }])
    expect(await post('cancel', { id })).toMatchObject({ state: 'cancelled' })
    expect(await get(`result?id=${id}`)).toMatchObject({ status: 409, code: 'JOB_CANCELLED', message: expect.stringContaining(id) })
  })

  it('returns working ids for a mix of delayed and immediate jobs, in the partitions that the library chooses', async () => {
    const queue = await newQueue(shared(), 'mixed', { partitions: 4 })
    const { add, addAll, get, post } = httpQueue(shared(), 'mixed')
    const options = times(6, (at) => [
      { key: `${at}` },
      { key: `${at}`, delay: 1 },
      { dedupe: `${at}` },
      { partition: 3, delay: 50 },
    ]).flat()
    const ids = await addAll([...options, ...times(8, () => ({ delay: 50 }))].map((one, value) => ({ ...one, value })))
    const own = await Promise.all(options.map((one) => queue.add('own', one)))
    expect(ids.slice(0, own.length).map((id) => parseJobId(id).partition)).toEqual(own.map((id) => parseJobId(id).partition))
    startWorker(queue)
    expect(await Promise.all(ids.map((id) => queue.result(id, { onWarning() {} })))).toEqual(ids.map((_, at) => `${at}`))

    const late = await add({ value: 'late', delay: '1h' })
    const later = await add({ value: 'later', after: [late.id] })
    expect(await get(`status?id=${late.id}`)).toMatchObject({ state: 'delayed' })
    expect(await get(`status?id=${later.id}`)).toMatchObject({ state: 'waiting', waitingFor: [late.id] })
    expect(await post('cancel', { id: late.id })).toMatchObject({ state: 'cancelled' })
  })

  it('keeps the digits of a value, and adds the trace context', async () => {
    await newQueue(shared(), 'exact')
    const traceparent = `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`
    await httpQueue(shared(), 'exact', { traceparent }).post('add', '{"group":"g","jobs":[{"value":[12345678901234567890]}]}')
    const text = await (await shared().fetch('/topics/exact/records')).text()
    for (const part of ['[12345678901234567890]', traceparent]) expect(text).toContain(part)
  })

  it('writes nothing if one job is invalid, and names the job and the cause', async () => {
    await newQueue(shared(), 'invalid')
    const { add, get } = httpQueue(shared(), 'invalid')
    const unknown = formatJobId({ topic: 'invalid', group: 'g', partition: 0, token: 'a'.repeat(13), offset: 7 })
    const refusal = (status: number, cause: string) => ({ status, message: expect.stringContaining(cause) })
    for (const [fields, status, cause] of [
      [{ after: ['j~17'] }, 400, 'not a job id'],
      [{ after: unknown }, 400, 'must be a list'],
      [{ after: [unknown] }, 404, 'does not exist'],
      [{ after: times(10_001, () => unknown) }, 400, 'at most 10000'],
      [{ delay: '2h', expires: '1h' }, 400, 'expire'],
      [{ expires: 'soon' }, 400, 'expires'],
      [{ expires: {} }, 400, 'expires'],
      [{ dedupe: 5 }, 400, 'dedupe'],
      [{ ifDependencyFails: 'skip' }, 400, 'fail or run'],
      [{ timestamp: 1 }, 400, 'unknown field "timestamp"'],
      [{ value: undefined }, 400, 'no value'],
      [{ partition: 9 }, 404, 'no partition 9'],
      [{ value: 'x'.repeat(5_000_000), delay: '1h' }, 413, 'max.message.bytes'],
    ] as const) {
      const reply = await add({ jobs: [{ value: 0 }, { value: 1, delay: '1h' }, { value: 2, ...fields }] })
      expect(reply, cause).toMatchObject({ ...refusal(status, cause), index: 2, written: 0, outcome: 'failed' })
    }
    const many = times(10_001, (offset) => ({ value: 1, after: [formatJobId({ ...parseJobId(unknown), offset })] }))
    expect(await add({ jobs: many })).toMatchObject({ outcome: 'failed', message: expect.stringContaining('10000') })
    expect(await add({ group: null, value: 1 })).toMatchObject(refusal(400, 'group is required'))
    expect(await add({ jobs: [{ value: 1 }], delay: '1h' })).toMatchObject(refusal(400, 'set it in each job'))
    expect(await add({ jobs: [] })).toEqual({ status: 200, jobs: [] })
    expect(await endOffsetOf(shared().tm, 'invalid')).toBe(0)
    expect(await Array.fromAsync(shared().tm.admin.delayed.list('invalid'))).toEqual([])

    expect(await get(`status?id=${unknown}`)).toMatchObject(refusal(404, unknown))
    expect(await get('status?id=j~17')).toMatchObject(refusal(400, 'not a job id'))
    expect(await get(`status?id=${unknown}&offset=1`)).toMatchObject(refusal(400, 'either id'))
    expect(await httpQueue(shared(), 'other').post('cancel', { id: unknown })).toMatchObject(refusal(400, 'belongs to topic invalid'))
  })

  it('keeps ids and deduplication when partitions are added', async () => {
    const queue = await newQueue(shared(), 'grown')
    const { addAll, get } = httpQueue(shared(), 'grown')
    const jobs = times(8, (at) => ({ value: at, key: `${at}`, dedupe: `${at}`, ...(at % 2 === 1 && { delay: 200 }) }))
    const before = await addAll(jobs)
    await shared().tm.admin.growTopic('grown', 3)
    const after = await addAll([{ value: 8, partition: 2, after: before }, ...jobs])
    expect(after.slice(1).some((id) => parseJobId(id).partition > 0)).toBe(true)
    const { started } = startWorker(queue)
    const results = await Promise.all([...before, ...after].map((id) => queue.result(id, { onWarning() {} })))
    expect(results).toEqual([...times(9, String), ...times(8, String)])
    expect(started.toSorted()).toEqual(times(9, String))
    expect(await get(`status?id=${after[0]}`)).toMatchObject({ state: 'completed' })
  })

  it('keeps ids, dependencies and deduplication across a restore, and refuses the id of a lost job', async () => {
    const options = new Bucket().options()
    const original = await deploy(options)
    await newQueue(original, 'restored')
    const before = httpQueue(original, 'restored')
    const first = await before.add({ value: 1, dedupe: 'x' })
    const dependent = await before.add({ value: 2, after: [first.id] })
    const { takenAt } = await original.admin.admin.archive.createPoint()
    const lost = await before.add({ value: 3 })
    await Promise.all([original.tm.close(), original.admin.close()])
    await Promise.all(original.nodes.map((node) => node.discard()))

    const cluster = await deploy(options)
    await cluster.admin.admin.archive.restoreCluster({ until: takenAt })
    const { add, get } = httpQueue(cluster, 'restored')
    const duplicate = await add({ value: 4, dedupe: 'x' })
    const queue = textQueue(cluster.tm, 'restored')
    const { started } = startWorker(queue)
    expect(await Promise.all([first, dependent, duplicate].map(({ id }) => queue.result(id, { onWarning() {} })))).toEqual(['1', '2', '1'])
    expect(started).toEqual(['1', '2'])
    for (const reply of [await get(`status?id=${lost.id}`), await add({ value: 5, after: [lost.id] })])
      expect(reply).toMatchObject({ status: 404, code: 'UNKNOWN_JOB' })
  })

  it('returns the ids of the written jobs if one partition is full', async () => {
    const queue = await newQueue(shared(), 'full', { partitions: 2, configs: { 'backlog.max.records': '1' } })
    const { add } = httpQueue(shared(), 'full')
    await add({ value: 0, partition: 0 })
    const reply = await add({ jobs: times(2, (partition) => ({ value: 1, partition })) })
    expect(reply).toMatchObject({ status: 503, index: 0, written: 1, jobs: [{ error: { code: 'BACKLOG_FULL' } }, {}] })
    expect(await queue.status(reply.jobs[1]?.id as string)).toMatchObject({ state: 'waiting' })
  })

  it('refuses a dependency that the caller may not read', async (context) => {
    if (!shared().isSecured) context.skip('needs ACLs')
    const hidden = await (await newQueue(shared(), 'hidden')).add('a')
    await newQueue(shared(), 'open')
    const { headers } = await shared().createUser('writer', [{ operation: 'write', topic: 'open' }])
    const { add } = httpQueue(shared(), 'open', headers)
    expect(await add({ value: 1, after: [hidden] })).toMatchObject({ status: 403, written: 0 })
    expect(await add({ value: 1, delay: '1h' })).toMatchObject({ status: 200 })
  })
})

it('each id that is returned during a failover names its own job', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  const queue = await newQueue(cluster, 'failover')
  const { add } = httpQueue(cluster, 'failover')
  const leader = await cluster.leaderOf('failover')
  const replies = times(40, (value) => add({ value }))
  await Promise.race(replies)
  await leader.stop()
  replies.push(add({ value: 40 }))
  startWorker(queue)
  const results = await Promise.all(replies.map(async (reply) => queue.result((await reply).id, { onWarning() {} })))
  expect(results).toEqual(times(41, String))
})
