/** `add` and the string ids of immediate, delayed and transactional jobs. */
import { describe, expect, it } from 'vitest'
import { TOPOLOGIES, shareCluster } from '../topologies.ts'
import { endOffsetOf, failureOf, newQueue, startWorker, textQueue, times } from './job-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)

  it('returns URL-safe ids that another client and the worker can use', async () => {
    const cluster = shared()
    await cluster.createTopic('kinds', { partitions: 3 })
    const queue = textQueue(cluster.tm, 'kinds', 'crew/ü.1~')
    const ids = [await queue.add('a'), await queue.add('b', { delay: 300 }), await cluster.tm.transaction((tx) => tx.add(queue, 'c'))]
    for (const id of ids) expect(encodeURIComponent(id)).toBe(id)
    expect(await queue.status(ids[2] as string)).toMatchObject({ state: 'waiting' })
    startWorker(queue, {}, ({ id }) => id)
    const other = textQueue(await cluster.connect(), 'kinds', 'crew/ü.1~')
    expect(await Promise.all(ids.map((id) => other.result(id)))).toEqual(ids)
  })

  it('keeps the order of jobs that are added without awaiting, and adds them before the client closes', async () => {
    const queue = await newQueue(shared(), 'order')
    const tm = await shared().connect()
    const own = textQueue(tm, 'order')
    const adding = times(300, (at) => own.add(String(at), at < 150 ? {} : { delay: 200 }))
    await tm.close()
    const worker = startWorker(queue)
    await Promise.all(adding.map(async (id) => queue.result(await id)))
    // If a write takes longer than the delay, the two kinds are interleaved.
    const { immediate = [], delayed = [] } = Object.groupBy(worker.started, (value) => (Number(value) < 150 ? 'immediate' : 'delayed'))
    expect([...immediate, ...delayed]).toEqual(times(300, String))
  })

  it('lets a handler replace the progress method of its job', async () => {
    const queue = await newQueue(shared(), 'wrapped')
    const progress = (): void => {}
    startWorker(queue, {}, (job) => String(Object.assign(job, { progress }).progress === progress))
    expect(await queue.result(await queue.add('a'))).toBe('true')
  })

  it('cancels a job before it is due, and only in its own group', async () => {
    const queue = await newQueue(shared(), 'cancel')
    const far = await queue.add('far', { delay: '1d' })
    expect(await queue.status(far)).toMatchObject({ state: 'delayed' })
    const [near, kept] = await Promise.all([queue.add('near', { delay: 1500 }), queue.add('kept', { delay: 1500 })])
    expect(await Promise.all([queue.cancel(far), queue.cancel(near)])).toEqual([true, true])
    const [worker, other] = [startWorker(queue), startWorker(textQueue(shared().tm, 'cancel', 'other'))]
    await queue.result(kept)
    expect(worker.started).toEqual(['kept'])
    for (const id of [far, near]) expect(await failureOf(queue.result(id))).toMatch(/^JOB_CANCELLED/)
    expect(await queue.cancel(kept)).toBe(false)
    await expect.poll(() => other.started).toEqual(['near', 'kept'])
  })

  it('keeps the id of a job that is cancelled by its offset before the queue has read it', async () => {
    const queue = await newQueue(shared(), 'ahead')
    const id = await shared().tm.transaction((tx) => tx.add(queue, 'cancelled'))
    expect(await queue.cancel({ partition: 0, offset: 0 })).toBe(true)
    const worker = startWorker(queue)
    await queue.result(await queue.add('next'))
    expect(await queue.status(id)).toMatchObject({ state: 'cancelled' })
    await queue.result(await queue.add('cleanup', { after: [id], ifDependencyFails: 'run' }))
    expect(worker.started).toEqual(['next', 'cleanup'])
  })

  it('finds each of many jobs with the same due time', async () => {
    const queue = await newQueue(shared(), 'burst', { partitions: 2 })
    const deliverAt = Date.now() + 1000
    const ids = await Promise.all(times(1500, (at) => queue.add(`j${at}`, { deliverAt })))
    expect((await queue.status(ids[1499] as string)).state).toMatch(/delayed|waiting/)
    startWorker(queue, { concurrency: 50 })
    expect(await Promise.all(ids.map((id) => queue.result(id)))).toEqual(times(1500, (at) => `J${at}`))
  })

  it('never applies an id to the job that has its offset in a recreated topic', async () => {
    const cluster = shared()
    const first = await newQueue(cluster, 'again')
    const old = [await first.add('old'), await first.add('old', { delay: '1h' })]
    await cluster.admin.admin.deleteTopic('again')
    const queue = await newQueue(cluster, 'again')
    await cluster.untilInSync()
    const id = await queue.add('new')
    for (const one of old) expect(await failureOf(queue.cancel(one))).toMatch(/^UNKNOWN_JOB/)
    startWorker(queue)
    expect(await queue.result(id)).toBe('NEW')
    expect(await failureOf(queue.result(old[0] as string))).toMatch(/^UNKNOWN_JOB/)
  })

  it('knows no job of an aborted transaction, and finds one behind an open transaction', async () => {
    const { tm } = shared()
    const queue = await newQueue(shared(), 'aborted')
    let [aborted, behind] = ['', '']
    const failure = tm.transaction(
      async (tx) => {
        aborted = await tx.add(queue, 'aborted')
        await expect.poll(() => queue.status(aborted)).toMatchObject({ state: 'waiting' })
        behind = await tm.transaction((inner) => inner.add(queue, 'behind'))
        expect(await queue.status(behind)).toMatchObject({ state: 'waiting' })
        throw new Error('abort')
      },
      { bufferBytes: 1 },
    )
    await expect(failure).rejects.toThrow(/^abort$/)
    expect(await failureOf(queue.result(aborted))).toMatch(/^UNKNOWN_JOB/)
    startWorker(queue)
    expect(await queue.result(behind)).toBe('BEHIND')
  })

  it('records the completion of a job whose worker reports no results', async () => {
    const queue = await newQueue(shared(), 'silent')
    const plain = shared().tm.queue('silent', { group: 'g' })
    const id = await plain.add('a')
    for await (const job of plain.receive()) {
      await job.ack()
      break
    }
    expect(await plain.result(id)).toBeUndefined()
    expect(await failureOf(queue.result(id))).toMatch(/^RESULT_NOT_RECORDED.*reports no results/)
  })

  it('refuses invalid input, and writes nothing', async () => {
    const { tm } = shared()
    const queue = await newQueue(shared(), 'invalid')
    const unknown = 'j~invalid~g~0~aAAAAAAAAAAAA~0'
    const cases: [object, RegExp][] = [
      [{ after: ['j~17'] }, /"j~17" is not a job id/],
      [{ after: [Promise.resolve(unknown)] }, /a promise is not a job id/],
      [{ after: unknown }, /must be a list/],
      [{ after: [unknown] }, /^UNKNOWN_JOB/],
      [{ after: ['j~invalid~g~0~d0zzzzzzzzAAAAAAAAAAAA'] }, /^UNKNOWN_JOB/],
      [{ after: [unknown.replace('invalid', 'missing')] }, /^UNKNOWN_JOB/],
      [{ after: times(10_001, () => unknown) }, /10001 jobs, at most 10000/],
      [{ delay: '1h', expires: '5m' }, /would expire at .* but cannot start before/],
      [{ expires: Date.now() }, /a number is a duration/],
      [{ dedupe: '' }, /dedupe must be a string/],
      [{ dedup: 'a' }, /did you mean dedupe/],
    ]
    for (const [options, message] of cases) expect(await failureOf(queue.add('a', options))).toMatch(message)
    expect(await failureOf(Reflect.apply(queue.add.bind(queue), queue, ['name', {}, {}]))).toMatch(/jobs have no name/)
    expect(await failureOf(queue.status(unknown.replace('~g~', '~h~')))).toMatch(/^USAGE.*not in the queue of group g/)
    const partly = tm.transaction(async (tx) => {
      await tx.add(queue, 'valid')
      void tx.add(queue, 'a', { after: [unknown] })
    })
    expect(await failureOf(partly)).toMatch(/^UNKNOWN_JOB/)
    expect(await endOffsetOf(tm, 'invalid')).toBe(0)
  })

  it('finds outcomes after the records are deleted and the nodes have restarted', async () => {
    const cluster = await deploy({ onDisk: true })
    const { tm } = cluster
    const queue = await newQueue(cluster, 'deleted')
    const ids = await Promise.all([queue.add('a'), queue.add('b', { delay: 50 }), tm.transaction((tx) => tx.add(queue, 'c'))])
    const worker = startWorker(queue)
    await expect.poll(() => endOffsetOf(tm, 'deleted.g.results')).toBe(3)
    await worker.stop()
    await tm.admin.deleteRecords('deleted', 0, 3)
    await cluster.restart()
    expect(await Promise.all(ids.map((id) => queue.result(id)))).toEqual(['A', 'B', 'C'])
  })
})
