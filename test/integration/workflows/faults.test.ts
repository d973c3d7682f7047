/** Mistakes in a workflow's code, its limits, and the faults that other engines have had. */
import { describe, expect, it } from 'vitest'
import { Reject, type StepContext } from '../../../client/index.ts'
import { failureOf, times } from '../jobs/job-support.ts'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'
import { type AnyRun, deploy, fail, flowOf, stepsOf, untilState } from './support.ts'

const MIB = 1024 * 1024
const text = (bytes: number): string => 'x'.repeat(bytes - 2)

async function inTurn(count: number, step: (at: number) => unknown): Promise<void> {
  for (let at = 0; at < count; at++) await step(at)
}

/** Each has a mistake in step `bad`, and what its error says. */
const MISTAKES: Record<string, [(run: AnyRun) => unknown, string]> = {
  'repeated-name': [(run) => inTurn(2, () => run.step('bad', () => 1)), 'has the name of an earlier step'],
  map: [(run) => run.step('bad', () => new Map()), 'cannot be stored'],
  'not-a-number': [(run) => run.step('bad', () => [Number.NaN]), 'cannot be stored'],
  'unknown-event': [(run) => run.waitFor('og' as 'go', { name: 'bad' }), 'has no event og; the workflow declares go, stop'],
  'nested-step': [(run) => run.step('outer', () => run.sleep('bad', 1)), 'is requested inside step outer'],
  'large-value': [(run) => run.step('bad', () => text(MIB + 1)), 'the limit is 1 MiB per value'],
  'large-run': [(run) => inTurn(33, (at) => run.step(at < 32 ? `${at}` : 'bad', () => text(MIB))), 'the limit of 32 MiB per run'],
  'many-steps': [(run) => Promise.all(times(10_000, (at) => run.step(at < 9999 ? `${at}` : 'bad', () => at))), 'the limit of 10,000 steps'],
  'large-chunk': [(run) => run.step('bad', () => run.write(text(64 * 1024 + 1))), 'the limit is 64 KiB per chunk'],
  'much-output': [(run) => run.step('bad', () => inTurn(257, () => run.write(text(64 * 1024)))), 'the limit of 16 MiB of output'],
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  const shared = shareCluster(topology.deploy)

  it.each(Object.entries(MISTAKES))('stops at %s with the run and the step, and loses no progress', async (name, [mistake, problem]) => {
    const calls: string[] = []
    const charge = (run: AnyRun) => run.step('charge', () => calls.push('charge'), { undo: () => calls.push('refund') })
    const { flow, stop } = deploy(shared().tm, name, (_, run) =>
      charge(run)
        .then(async () => mistake(run))
        .catch(() => 'caught'),
    )
    const failure = await failureOf(flow.result(await flow.start(null, { id: 'r' })))
    for (const part of [`step bad of run "r" of workflow ${name}`, problem]) expect(failure).toContain(part)
    expect(await flow.status('r')).toMatchObject({ state: 'failed', step: 'bad', canRetry: true })
    await stop()
    deploy(shared().tm, name, (_, run) => charge(run))
    await flow.retry('r')
    expect([await flow.result('r'), calls]).toEqual([1, ['charge']])
  })

  it('refuses an invalid start or signal, and writes nothing', async () => {
    const flow = flowOf(shared().tm, 'refused')
    await flow.start(text(MIB), { id: 'a' })
    expect(await failureOf(flow.start(text(MIB + 1), { id: 'b' }))).toMatch(/input of run "b" .* the limit is 1 MiB per value/)
    expect(await failureOf(flow.signal('a', 'go', new Set()))).toMatch(/^SERIALIZATION_FAILED: the event go for run "a"/)
    expect(await failureOf(flow.signal('a', 'og' as 'go', 1))).toMatch(/^USAGE: run "a" of workflow refused has no event og/)
    for (const id of ['', 'x'.repeat(257), 'a\n', '\ud800', 7 as never])
      expect(await failureOf(flow.start(1, { id }))).toMatch(/^USAGE: the id/)
    expect([await Array.fromAsync(flow.list(), ({ id }) => id), await flow.history('a')]).toEqual([['a'], []])
  })

  it('undoes nothing after a bug in the function, until the run is cancelled', async () => {
    const undone: string[] = []
    const { flow } = deploy(shared().tm, 'bug', async (input: { missing: { field: 1 } }, run) => {
      await run.step('charge', () => {}, { undo: () => undone.push('charge') })
      return input.missing.field
    })
    const id = await flow.start({})
    expect([await failureOf(flow.result(id)), undone]).toEqual([expect.stringContaining('Cannot read properties of undefined'), []])
    await flow.cancel(id)
    expect([await failureOf(flow.result(id)), undone]).toEqual([expect.stringMatching(/^JOB_CANCELLED/), ['charge']])
  })

  it('replays parallel steps in the order in which they settled, and a timeout although its event came later', async () => {
    const first = Promise.withResolvers<void>()
    const work = async (_: unknown, run: AnyRun) => {
      const order: string[] = []
      const slow = run.step('slow', () => first.promise).then(() => order.push('slow'))
      await run.step('quick', () => {}).then(() => order.push('quick'))
      first.resolve()
      await slow
      const { timedOut } = await run.waitFor('go', { timeout: 10 })
      await run.waitFor('stop')
      return [order, timedOut]
    }
    const { flow, stop } = deploy(shared().tm, 'order', work)
    const id = await flow.start(null)
    await expect.poll(() => stepsOf(flow, id)).toContain('stop waiting')
    await stop()
    for (const event of ['go', 'stop'] as const) await flow.signal(id, event, null)
    deploy(shared().tm, 'order', work)
    expect(await flow.result(id)).toEqual([['quick', 'slow'], true])
  })

  it('finishes a step that was never awaited, and fails if that does', async () => {
    const calls: string[] = []
    const { flow } = deploy(shared().tm, 'detached', (fails, run) => {
      void run.step('mail', ({ attempt }) => calls.push(`${attempt}`) && (fails || attempt < 2) && fail('no mail'), {
        retry: { attempts: 2, backoff: 10 },
      })
      return 'done'
    })
    expect([await flow.result(await flow.start(false)), calls]).toEqual(['done', ['1', '2']])
    expect(await failureOf(flow.result(await flow.start(true)))).toContain('step mail failed: no mail')
  })

  it('starts the next attempt of a step only after the one that timed out has returned', async () => {
    const events: string[] = []
    const work = async ({ attempt, signal }: StepContext): Promise<void> => {
      events.push(`begin ${attempt}`)
      if (attempt === 1) await new Promise((resolve) => signal.addEventListener('abort', () => setTimeout(resolve, 200)))
      events.push(`end ${attempt}`)
    }
    const { flow } = deploy(shared().tm, 'overlap', (_, run) => run.step('a', work, { timeout: 50, retry: { attempts: 2, backoff: 1 } }))
    await flow.result(await flow.start(null))
    expect(events).toEqual(['begin 1', 'end 1', 'begin 2', 'end 2'])
  })

  it('uses no attempt and no slot while it waits, and ends a backoff on request', async () => {
    const work = async (input: unknown, run: AnyRun) => {
      await inTurn(8, (at) => run.sleep(`${at}`, 2))
      await run.step('a', ({ attempt }) => input === 'fails' && attempt === 1 && fail('busy'), { retry: { attempts: 2, backoff: '1h' } })
      if (input === 'rejects') throw new Reject('no')
    }
    const { flow } = deploy(shared().tm, 'slots', work, { concurrency: 1 })
    const id = await flow.start('fails')
    await expect.poll(() => stepsOf(flow, id)).toContain('a retrying')
    await untilState(flow, await flow.start('rejects'), 'failed')
    expect((await shared().tm.admin.workflows.list()).find(({ name }) => name === 'slots')).toMatchObject({ unresolved: 0 })
    expect([await flow.retry(id), await flow.result(id)]).toEqual([true, undefined])
  })
})
