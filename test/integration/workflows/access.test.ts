/** Permissions, auditing and tracing of runs, and the deletion of their topic. */
import { describe, expect, it } from 'vitest'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { contentOf } from '../archive/archive-support.ts'
import { failureOf, newQueue, startWorker, textQueue } from '../jobs/job-support.ts'
import { SECURED_CLUSTER, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { inSpan, Spans } from '../tracing/tracing-support.ts'
import { deploy, fail, flowOf, untilState } from './support.ts'

const working = (name: string) =>
  [
    { operation: 'read', topic: name },
    { operation: 'read', group: name },
  ] as const

describe('with ACLs', () => {
  const shared = shareCluster(SECURED_CLUSTER.deploy)

  it('a revocation ends a worker and its readers, and another worker continues the run', async () => {
    const id = await flowOf(shared().tm, 'revoked').start(null)
    const user = await shared().createUser('worker', working('workflow.revoked'))
    const tm = await shared().connect({ auth: { token: user.token } })
    const { flow, ended } = deploy(tm, 'revoked', (_, run) => run.waitFor('go'))
    await untilState(flow, id, 'suspended')
    expect(await failureOf(flow.signal(id, 'go', 1))).toMatch(/^TOPIC_AUTHORIZATION_FAILED/)
    const stream = await shared().fetch(`/workflows/revoked/output?id=${id}`, { headers: user.headers })
    const failures = [ended, flow.result(id), flow.output(id).next()].map(failureOf)
    await shared().admin.admin.rules.remove([{ user: 'worker' }])
    for (const failure of [...failures, stream.text()]) expect(await failure).toContain('AUTHORIZATION_FAILED')
    const next = deploy(shared().tm, 'revoked', (_, run) => run.waitFor('go')).flow
    await next.signal(id, 'go', 2)
    expect(await next.result(id)).toMatchObject({ value: 2 })
  })

  it('a run gets no result of a job or a child that its worker may not read', async () => {
    await newQueue(shared(), 'secret')
    await flowOf(shared().tm, 'secret').start(null)
    const grants = ['secret', 'workflow.secret'].map((topic) => ({ operation: 'write', topic }) as const)
    const user = await shared().createUser('writer', [...working('workflow.caller'), ...grants])
    const tm = await shared().connect({ auth: { token: user.token } })
    const flow = flowOf(shared().tm, 'caller')
    const ids = [await flow.start('job'), await flow.start('child')]
    deploy(tm, 'caller', (kind, run) =>
      kind === 'job' ? run.call('call', textQueue(tm, 'secret'), 'x') : run.call('call', flowOf(tm, 'secret'), 1),
    )
    for (const id of ids) expect(await failureOf(flow.result(id))).toMatch(/step call failed: .*User:writer/)
  })

  it('cancellations and retries are audited', async () => {
    const { flow } = deploy(shared().tm, 'audited', () => fail('no'))
    const post = (path: string, id: string) =>
      shared().fetch(`/workflows/audited/${path}`, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify({ id }),
      })
    for (const id of ['library', 'http'])
      for (const action of ['retry', 'cancel'] as const) {
        await untilState(flow, await flow.start(null, { id }), 'failed')
        await (id === 'http' ? post(action, id) : flow[action](id))
      }
    const audited = async () =>
      (await contentOf(shared().admin, AUDIT_TOPIC))
        .map(({ value }) => JSON.parse(String(value)))
        .flatMap(({ type, name, principal, action, details }) => (type === 'workflow' ? `${principal} ${action} ${name} ${details}` : []))
    const expected = ['library', 'http'].flatMap((id) => ['retry', 'cancel'].map((action) => `User:app ${action}-run audited run ${id}`))
    await expect.poll(async () => (await audited()).sort()).toEqual(expected.sort())
  })
})

describe.each(TOPOLOGIES)('$name', (topology) => {
  const shared = shareCluster(topology.deploy)

  it('a run is one trace, with its jobs and its children', async () => {
    const spans = new Spans()
    const jobs = await newQueue(shared(), 'traced')
    startWorker(jobs)
    const { flow } = deploy(shared().tm, 'traced', async (isChild, run) => {
      await run.step('a', () => inSpan('inner', async () => {}))
      await run.sleep('pause', 5)
      if (!isChild) await Promise.all([run.call('job', jobs, 'x'), run.call('child', flow, true)])
    })
    await flow.result(await inSpan('request', () => flow.start(false)))
    const all = [...(await spans.until('inner', 2)), await spans.one('process traced')]
    expect(spans.ancestors(all[0]!)).toEqual(['process workflow.traced', 'send workflow.traced', 'request'])
    for (const span of all) expect(spans.ancestors(span).at(-1)).toBe('request')
  })

  it('deleting the topic deletes the runs, and the preview says so', async () => {
    const { admin } = shared().tm
    const flow = flowOf(shared().tm, 'deleted')
    const waiting = failureOf(flow.result(await flow.start('old', { id: 'a' })))
    expect(JSON.stringify(await admin.previews.deleteTopic('workflow.deleted'))).toContain(
      '1 run of the workflow deleted, of which 1 can still',
    )
    await admin.deleteTopic('workflow.deleted')
    expect(await waiting).toMatch(/^UNKNOWN_TOPIC/)
    await flow.start('new', { id: 'a' })
    expect(await flow.status('a')).toMatchObject({ input: 'new' })
  })

  it('at the memory budget, starts are refused and existing runs continue', async () => {
    const { tm } = await topology.deploy({ limits: { stateMemoryBytes: 1024 * 1024 } })
    const { flow } = deploy(tm, 'full', (_, run) => run.waitFor('go'), { concurrency: 100 })
    const first = await flow.start(null)
    const fill = async (): Promise<never> => {
      for (;;) await Promise.all(Array.from({ length: 200 }, () => flow.start(null)))
    }
    expect(await failureOf(fill())).toMatch(/^LIMIT_EXCEEDED: cannot start run .*limits.state_memory/)
    await flow.signal(first, 'go', 1)
    expect(await flow.result(first)).toMatchObject({ value: 1 })
  })
})
