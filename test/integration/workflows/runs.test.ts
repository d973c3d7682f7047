/** What a workflow's function can do. */
import { describe, expect, it } from 'vitest'
import { json, Reject, StepFailed, topic, workflow } from '../../../client/index.ts'
import { startTidemark } from '../../../testing/index.ts'
import { endOffsetOf, failureOf, newQueue, startWorker, times } from '../jobs/job-support.ts'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'
import { type AnyRun, deploy, fail, flowOf, stepsOf, untilState } from './support.ts'

describe.each(TOPOLOGIES)('$name', (topology) => {
  const shared = shareCluster(topology.deploy)

  it('runs steps, an event, a job, a record and a sleep, and replays them on another worker', async () => {
    const { tm } = shared()
    const labels = await newQueue(shared(), 'labels')
    const Shipped = topic('shipped', { key: 'string', value: 'string' })
    await shared().createTopic('shipped', { partitions: 1 })
    const charges: string[] = []
    const work = async (cart: string, run: AnyRun) => {
      const paidAt = await run.step('charge', ({ idempotencyKey }) => charges.push(idempotencyKey) && new Date(0))
      const approval = await run.waitFor('go', { timeout: '1d' })
      const label = await run.call('label', labels, cart)
      await run.send('announce', Shipped, { key: run.id, value: label })
      await run.sleep('pause', 20)
      return { paidAt, type: typeof paidAt, approval, label }
    }
    const { flow, stop } = deploy(tm, 'order', work)
    expect(await Promise.all(times(5, (at) => flow.start(`cart ${at}`, { id: '47/11 ü' })))).toEqual(times(5, () => '47/11 ü'))
    await untilState(flow, '47/11 ü', 'suspended')
    expect(await flow.status('47/11 ü')).toMatchObject({ input: 'cart 0', waitingFor: [{ name: 'go', kind: 'event' }], version: 1 })
    await stop()
    const next = deploy(tm, 'order', work)
    startWorker(labels)
    await flow.signal('47/11 ü', 'go', 7)
    const paidAt = new Date(0).toJSON()
    expect(await flow.result('47/11 ü')).toEqual({ paidAt, type: 'string', approval: { timedOut: false, value: 7 }, label: 'CART 0' })
    expect(await stepsOf(flow, '47/11 ü')).toEqual(['charge', 'go', 'go', 'label', 'announce', 'pause'].map((name) => `${name} completed`))
    expect([charges.length, next.errors]).toEqual([1, []])
    await expect.poll(() => endOffsetOf(tm, 'shipped')).toBe(2)
  })

  it('keeps events in order until they are consumed, and drops duplicates', async () => {
    const flow = flowOf(shared().tm, 'events')
    await flow.signal('a', 'go', 1, { start: { input: 3 }, dedupe: 'one' })
    await flow.signal('a', 'go', 'again', { dedupe: 'one', start: { input: 9 } })
    await flow.signal('a', 'stop', 'other')
    await flow.signal('a', 'go', 2)
    expect(await flow.status('a')).toMatchObject({ state: 'waiting', pendingEvents: ['go', 'stop', 'go'] })
    deploy(shared().tm, 'events', (count, run) => Promise.all(times(count, (at) => run.waitFor('go', { name: `go ${at}`, timeout: 50 }))))
    expect(await flow.result('a')).toEqual([{ timedOut: false, value: 1 }, { timedOut: false, value: 2 }, { timedOut: true }])
    expect(await failureOf(flow.signal('a', 'go', 3))).toMatch(/^RUN_FINISHED: run "a" of workflow events cannot take the event go/)
    expect(await failureOf(flow.signal('b', 'go', 3))).toBe('UNKNOWN_RUN: run "b" of workflow events does not exist')
    for (const call of ['status', 'history', 'result', 'cancel', 'retry'] as const)
      expect(await failureOf(flow[call]('b'))).toMatch(/^UNKNOWN_RUN/)
  })

  it('records the winner of a race, and leaves the event of a loser to the next wait', async () => {
    const { flow } = deploy(shared().tm, 'race', async (_, run) => {
      const first = await run.race('first', { go: run.waitFor('go', { name: 'early' }), stop: run.waitFor('stop') })
      const second = await run.race('second', { go: run.waitFor('go'), late: run.sleep('late', '1d') })
      return [first, second]
    })
    const id = await flow.start(null)
    await untilState(flow, id, 'suspended')
    await shared().tm.transaction(async (tx) => {
      await tx.signal(flow, id, 'stop', 's')
    })
    await flow.signal(id, 'go', 'g')
    expect(await flow.result(id)).toMatchObject([
      { winner: 'stop', value: { value: 's' } },
      { winner: 'go', value: { value: 'g' } },
    ])
  })

  it('counts attempts per step, and resumes a failed run at its failed step', async () => {
    const calls: string[] = []
    let isRepaired = false
    const work = async (_: unknown, run: AnyRun) => {
      for (const name of ['a', 'b'])
        await run.step(
          name,
          ({ attempt }) => calls.push(`${name}${attempt}`) && (attempt < 2 || (name === 'b' && !isRepaired)) && fail('busy'),
        )
      return 'done'
    }
    const { flow } = deploy(shared().tm, 'attempts', work, { retry: { attempts: 3, backoff: 10 } })
    const id = await flow.start(null)
    expect(await failureOf(flow.result(id))).toBe(`JOB_FAILED: run "${id}" of workflow attempts has failed: step b failed: busy`)
    expect(await flow.status(id)).toMatchObject({
      state: 'failed',
      step: 'b',
      canRetry: true,
      stack: expect.stringContaining('runs.test.ts'),
    })
    expect((await flow.history(id))[1]).toMatchObject({ attempts: 3, errors: times(3, (at) => ({ attempt: at + 1, reason: 'busy' })) })
    isRepaired = true
    expect(await flow.retry(id)).toBe(true)
    expect([await flow.result(id), calls.join(), await flow.retry(id)]).toEqual(['done', 'a1,a2,b1,b2,b3,b1,b2', false])
  })

  it('gives the function the same error on a replay, and times a step out', async () => {
    const seen: unknown[] = []
    const work = async (_: unknown, run: AnyRun) => {
      const hang = ({ signal }: { signal: AbortSignal }) => new Promise((resolve) => signal.addEventListener('abort', resolve))
      const error = await run.step('slow', hang, { timeout: 20 }).catch((caught: StepFailed) => caught)
      seen.push(error instanceof StepFailed && [error.step, error.cause.code, error.cause.message])
      await run.waitFor('go')
    }
    const { flow, stop } = deploy(shared().tm, 'caught', work)
    const id = await flow.start(null)
    await untilState(flow, id, 'suspended')
    await stop()
    deploy(shared().tm, 'caught', work)
    await flow.signal(id, 'go', null)
    expect([await flow.result(id), seen]).toEqual([undefined, times(2, () => ['slow', 'STALLED', 'the step timed out after 20ms'])])
  })

  it('undoes the completed steps, newest first, and shows a failed undo until it is retried', async () => {
    const undone: unknown[] = []
    let isRepaired = false
    const { flow } = deploy(shared().tm, 'undo', async (_, run) => {
      for (const name of ['a', 'b', 'c'])
        await run.step(name, () => name.toUpperCase(), {
          undo: (result) => (name === 'b' && !isRepaired ? fail('no refund') : undone.push(result)),
        })
      throw new Reject('not approved')
    })
    const id = await flow.start(null)
    expect(await failureOf(flow.result(id))).toContain(
      'could not be undone: step undo:b failed: no refund; it was undone because not approved',
    )
    expect([undone, await flow.status(id)]).toMatchObject([['C'], { state: 'undo-failed', canRetry: true }])
    isRepaired = true
    await flow.retry(id)
    expect(await failureOf(flow.result(id))).toContain('has failed: not approved')
    expect([undone, await flow.status(id)]).toMatchObject([['C', 'B', 'A'], { state: 'failed', undone: true, canRetry: false }])
    expect(await failureOf(flow.retry(id))).toContain('was undone, so it cannot be resumed')
  })

  it('undoes nothing after a bug in steps, and repeats them at a retry', async () => {
    const undone: string[] = []
    const order: { address?: { street: string } } = {}
    const { flow } = deploy(shared().tm, 'buggy', async (isOutage: boolean, run) => {
      await run.step('charge', () => run.id, { undo: (id) => undone.push(id) })
      if (isOutage) await run.step('notify', () => Promise.reject(new TypeError('fetch failed')))
      return Promise.all(['ship', 'label'].map((name) => run.step(name, () => order.address!.street)))
    })
    for (const id of ['bug', 'outage']) await untilState(flow, await flow.start(id === 'outage', { id }), 'failed')
    expect(undone).toEqual(['outage'])
    order.address = { street: 'Quay' }
    await flow.retry('bug')
    expect(await flow.result('bug')).toEqual(['Quay', 'Quay'])
  })

  it('lets a running step or job with an undo finish at a cancellation, and undoes it', async () => {
    const jobs = await newQueue(shared(), 'spared')
    const [undone, gate] = [[] as unknown[], Promise.withResolvers<void>()]
    const undo = (result: unknown) => undone.push(result)
    const charge = (signal: AbortSignal) => gate.promise.then(() => signal.throwIfAborted()).then(() => 'step')
    const { flow } = deploy(shared().tm, 'spared', (kind: string, run) =>
      Promise.all([
        kind === 'job' ? run.call('charge', jobs, 'job', { undo }) : run.step('charge', ({ signal }) => charge(signal), { undo }),
        run.step('witness', ({ signal }) => new Promise((resolve) => signal.addEventListener('abort', () => resolve(undone.push(null))))),
      ]),
    )
    const { started } = startWorker(jobs, {}, ({ value }) => gate.promise.then(() => value))
    for (const id of ['step', 'job']) await flow.start(id, { id })
    await expect.poll(async () => [started, (await flow.status('step')).runningSteps.length]).toEqual([['job'], 2])
    for (const id of ['step', 'job']) await flow.cancel(id)
    await expect.poll(async () => [undone, (await flow.status('job')).runningSteps]).toEqual([[null, null], ['cancel:charge']])
    gate.resolve()
    for (const id of ['step', 'job']) await untilState(flow, id, 'cancelled')
    expect(undone.slice(2).map(String).sort()).toEqual(['job', 'step'])
  })

  it('stops at a wait whose event a forgotten wait would consume, and serves waits that were opened together', async () => {
    const { flow } = deploy(shared().tm, 'forgotten', async (isRaced: boolean, run) => {
      if (isRaced) await Promise.race([run.waitFor('go'), run.sleep('reminder', 1)])
      return Promise.all(['a', 'b'].map((name) => run.waitFor('go', { name })))
    })
    const raced = await flow.start(true)
    await untilState(flow, raced, 'failed')
    expect(await failureOf(flow.result(raced))).toContain('which the open step go would consume')
    const id = await flow.start(false)
    for (const value of [1, 2]) await flow.signal(id, 'go', value)
    expect(await flow.result(id)).toMatchObject([{ value: 1 }, { value: 2 }])
  })

  it('shows the events that a completed run has not consumed', async () => {
    const { flow } = deploy(shared().tm, 'unconsumed', () => 'done')
    await flow.signal('a', 'go', null, { start: { input: null } })
    await flow.result('a')
    expect(await flow.status('a')).toMatchObject({ state: 'completed', pendingEvents: ['go'] })
  })

  it('cancels a run with its running step, its job and its child', async () => {
    const { tm } = shared()
    const jobs = await newQueue(shared(), 'idle')
    const undone: string[] = []
    const reserve = (run: AnyRun, name: string) => run.step('reserve', () => name, { undo: (result) => undone.push(result) })
    const child = deploy(tm, 'cancelled-child', (_, run) => reserve(run, 'child').then(() => run.sleep('year', '365d'))).flow
    const { flow } = deploy(tm, 'cancelled', async (_, run) => {
      await reserve(run, 'parent')
      const hang = run.step('hang', ({ signal }) => new Promise((_resolve, reject) => signal.addEventListener('abort', reject)))
      await Promise.all([hang, run.call('job', jobs, 'x'), run.call('child', child, null)])
    })
    const id = await flow.start(null)
    await expect.poll(() => flow.status(id)).toMatchObject({ waitCount: 2, runningSteps: ['hang'] })
    const [job, call] = (await flow.status(id)).waitingFor
    await untilState(child, call!.child!.id, 'suspended')
    expect((await child.status(call!.child!.id)).parent).toEqual({ workflow: 'cancelled', id, step: 'child' })
    expect([await flow.cancel(id), await flow.cancel(id)]).toEqual([true, true])
    for (const result of [flow.result(id), child.result(call!.child!.id), jobs.result(job!.job!)].map(failureOf))
      expect(await result).toMatch(/^JOB_CANCELLED/)
    expect(undone.sort()).toEqual(['child', 'parent'])
  })

  it('gives a parent the results and failures of its children, with one slot for all', async () => {
    const { flow } = deploy(
      shared().tm,
      'fibonacci',
      async (n, run) => {
        if (n < 0) throw new Reject('negative')
        if (n < 2) return n
        const parts = await Promise.all([1, 2].map((less) => run.call(`less ${less}`, flow, n - less)))
        return n < 4 ? Number(parts[0]) + Number(parts[1]) : [parts, await run.call('bad', flow, -1).catch(String)]
      },
      { concurrency: 1 },
    )
    expect(await flow.result(await flow.start(4))).toEqual([[2, 1], expect.stringMatching(/^StepFailed: step bad failed: .*negative$/)])
    expect(await Array.fromAsync(flow.list())).toHaveLength(10)
  })

  it('keeps a run for a worker of its version, and continues it with another', async () => {
    const { tm } = shared()
    const id = await flowOf(tm, 'versions').start(0)
    await flowOf(tm, 'versions').signal(id, 'go', 'kept', { dedupe: 'once' })
    const { flow } = deploy(tm, 'versions', async (count, run) => [count, count > 0 && (await run.waitFor('go')).value], { version: 2 })
    expect(await flow.result(await flow.start(0))).toEqual([0, false])
    expect(await flow.status(id)).toMatchObject({ state: 'waiting', version: 1 })
    deploy(tm, 'versions', async (count, run) => run.continueAs(await run.step('add', () => count + 1), { version: count < 4 ? 1 : 2 }))
    expect([await flow.result(id), await stepsOf(flow, id)]).toEqual([[5, 'kept'], times(2, () => 'go completed')])
  })

  it('starts and signals runs when a transaction commits, and not if it aborts', async () => {
    const { tm } = shared()
    const flow = flowOf(tm, 'committed')
    await tm.transaction((tx) => tx.start(flow, 'creates the topic'))
    deploy(tm, 'committed', async (input, run) => [input, (await run.waitFor('go')).value])
    const aborted = tm.transaction(async (tx) => {
      await tx.start(flow, 'aborted', { id: 'a' })
      await tx.signal(flow, 'unknown', 'go', null)
    })
    expect(await failureOf(aborted)).toMatch(/^UNKNOWN_RUN/)
    expect(await failureOf(flow.status('a'))).toMatch(/^UNKNOWN_RUN/)
    const ids = await tm.transaction((tx) =>
      Promise.all(
        times(20, async (at) => {
          const id = await tx.start(flow, at, at === 0 ? { id: 'a' } : {})
          await tx.signal(flow, id, 'go', -at - 1)
          return id
        }),
      ),
    )
    expect(await Promise.all(ids.map((id) => flow.result(id)))).toEqual(times(20, (at) => [at, -at - 1]))
  })

  it("starts a run for each record in the workflow's topic, as from a schedule", async () => {
    const { tm } = shared()
    const Report = workflow('report', { input: json<{ month: number }>() })
    const { flow } = deploy(tm, 'report', ({ month }) => month)
    await flow.result(await flow.start({ month: 0 }))
    await tm.admin.schedules.create('monthly', { cron: '@monthly', to: Report.topic, value: { month: 1 } })
    await tm.admin.schedules.runNow('monthly')
    await untilState({ status: (id) => flow.status(id).catch(() => ({}) as never) }, 'record-0-0', 'completed')
    expect(await flow.result('record-0-0')).toBe(1)
  })

  it('lists runs by state, newest first, across pages', async () => {
    const flow = flowOf(shared().tm, 'listed')
    const ids = await Promise.all(times(1100, (at) => flow.start(at)))
    for (const id of ids.slice(0, 3)) await flow.cancel(id)
    const runs = await Array.fromAsync(flow.list())
    expect(runs.map(({ id }) => id).sort()).toEqual(ids.toSorted())
    expect(runs.map(({ startedAt }) => startedAt)).toEqual(runs.map(({ startedAt }) => startedAt).sort((a, b) => b - a))
    expect((await Array.fromAsync(flow.list({ state: 'cancelled' }), ({ id }) => id)).sort()).toEqual(ids.slice(0, 3).sort())
    expect((await shared().tm.admin.workflows.list()).find(({ name }) => name === 'listed')?.runs).toMatchObject({
      waiting: 1097,
      cancelled: 3,
    })
    expect(await failureOf(flow.list({ state: 'done' as never }).next())).toContain('no state is named "done"')
  })
})

it('gives a later run with the same id other idempotency keys', async () => {
  await using node = await startTidemark()
  await using tm = await node.connect()
  const { flow } = deploy(tm, 'billing', (_, run) => run.step('charge', ({ idempotencyKey }) => idempotencyKey))
  const first = await flow.result(await flow.start(null, { id: 'customer' }))
  await node.advanceTime('25h')
  await expect.poll(() => failureOf(flow.status('customer'))).toMatch(/^UNKNOWN_RUN/)
  expect(await flow.result(await flow.start(null, { id: 'customer' }))).not.toBe(first)
})
