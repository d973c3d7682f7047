/** A transaction that a node runs for one request, against a scripted coordinator whose responses can be lost. */
import { expect, it } from 'vitest'
import type { RequestContext } from '../../broker/access/request-context.ts'
import { NodeProducers, PRODUCERS_PER_PRINCIPAL_MAX, WAITING_MAX } from '../../broker/transactions/node-producers.ts'
import { type TransactionStep, writeAtomically } from '../../broker/transactions/operations/atomic-write.ts'
import type { LibraryTransactionsDeps } from '../../broker/transactions/operations/library-transactions.ts'
import { type ErrorCode, type Outcome, TidemarkError } from '../../protocol/errors.ts'
import type { EndTransactionRequest } from '../../protocol/gen/tidemark/v1/transactions.ts'
import { sleep } from '../../protocol/retry.ts'
import { TRANSACTION_EPOCH_MAX } from '../../protocol/transactions/limits.ts'
import { VirtualTime } from '../sim/virtual-time.ts'

const failure = (code: ErrorCode, outcome: Outcome): TidemarkError => new TidemarkError(code, undefined, { outcome })
const LOST = failure('UNAVAILABLE', 'indeterminate')

/** The coordinator fails commits and aborts with the given errors. `calls` lists the requests that it has received. */
function scripted({ commit, abort }: { readonly commit?: TidemarkError | undefined; readonly abort?: TidemarkError | undefined } = {}) {
  const time = new VirtualTime()
  const calls: string[] = []
  const coordinator = {
    'Transactions/InitTransactions': async () => ({ producerId: calls.push('init'), epoch: 0 }),
    'Transactions/HeartbeatTransaction': async () => void calls.push('heartbeat'),
    'Transactions/EndTransaction': async (request: EndTransactionRequest) => {
      calls.push(`${request.commit ? 'commit' : 'abort'} ${request.epoch}`)
      const error = request.commit ? commit : abort
      if (error !== undefined) throw error
      return { nextEpoch: request.epoch + 1, complete: true }
    },
  }
  const broker = {
    checkServing() {},
    config: { transactions: { timeoutMaxMs: 60_000 } },
    runtime: { clock: time, timers: time, random: { float: () => 0 } },
    transactions: { enable: async () => {}, topic: {}, coordinatorOfProducer() {} },
    router: {
      retry: (_caller: unknown, _retryMs: number, attempt: () => unknown) => attempt(),
      callLeader: (_caller: unknown, _target: unknown, name: keyof typeof coordinator, request: never) => coordinator[name](request),
    },
  } as unknown as LibraryTransactionsDeps
  const run = (step: TransactionStep = () => [], signal = new AbortController().signal): Promise<unknown> => {
    const context = { access: { principal: 'User:app', allowsSome: () => true }, signal } as unknown as RequestContext
    return writeAtomically(context, broker, [step]).then(
      () => 'committed',
      (error: TidemarkError) => error.outcome,
    )
  }
  return { time, calls, run }
}

it.each([
  { result: 'failed', commit: LOST, abort: undefined },
  { result: 'committed', commit: LOST, abort: failure('INVALID_TXN_STATE', 'failed') },
  { result: 'indeterminate', commit: LOST, abort: failure('COORDINATOR_NOT_AVAILABLE', 'failed') },
  { result: 'failed', commit: failure('COORDINATOR_NOT_AVAILABLE', 'failed'), abort: LOST },
])('reports $result if the commit gets $commit.code and the abort gets $abort.code', async ({ result, ...errors }) => {
  expect(await scripted(errors).run()).toBe(result)
})

it('aborts after a failed write or a disconnection, sends heartbeats during a slow write, and reuses its producer', async () => {
  const { time, calls, run } = scripted()
  expect(await run(() => [Promise.reject(LOST)])).toBe('failed')
  const client = new AbortController()
  expect(await run(() => [Promise.resolve(client.abort())], client.signal)).toBe('failed')
  const slow = run(() => [sleep(5000, time)])
  await time.advance(20_000)
  expect(await slow).toBe('committed')
  expect(calls).toEqual(['init', 'abort 0', 'abort 1', 'heartbeat', 'heartbeat', 'commit 2'])
})

it('limits the running and the waiting requests of each principal', async () => {
  const time = new VirtualTime()
  const producers = new NodeProducers({ clock: time, timers: time })
  const use = (principal: string, ms: number): Promise<unknown> =>
    producers.use(principal, () => sleep(ms, time).then(() => 'ran')).catch((error: TidemarkError) => error.code)
  const first = use('a', 1000)
  for (let count = 1; count < PRODUCERS_PER_PRINCIPAL_MAX; count++) void use('a', 30_000)
  const waiting = Array.from({ length: WAITING_MAX }, () => use('a', 30_000))
  expect(await use('a', 0)).toBe('BUSY')
  const other = use('b', 0)
  await time.advance(40_000)
  expect(await Promise.all([first, other, waiting[0], waiting[1]])).toEqual(['ran', 'ran', 'ran', 'BUSY'])
})

it('does not reuse a producer that is exhausted, has been idle for long, or whose markers are delayed', async () => {
  const time = new VirtualTime()
  const producers = new NodeProducers({ clock: time, timers: time })
  const exchange = (epoch: number, complete = true): Promise<unknown> =>
    producers.use('a', async (producer, keep) => {
      keep({ producerId: 1, epoch, complete })
      return producer?.epoch
    })
  await exchange(TRANSACTION_EPOCH_MAX + 1)
  expect([await exchange(1, false), await exchange(2), await exchange(3)]).toEqual([undefined, undefined, 2])
  await time.advance(3_000_000)
  expect(await exchange(4)).toBeUndefined()
})
