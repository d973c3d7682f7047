/**
 * The application that runs on the original cluster, and is resumed on each restored one.
 *
 * ```
 * tellers ─ transaction ─┬─ debits ─ route ─ cleared ─ route ─ ledger
 *                        ├─ credits ─ exactly-once consumer ─ jobs ─ worker ─ receipts, results and dead letters
 *                        └─ latest (compacted, keyed by teller)
 * clerk ─ one write at a time ─ notes, and reminders (delayed)
 * ```
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { Reject, type Tidemark, TidemarkError, type Transaction } from '../../../../client/index.ts'
import { between, type Chance, pick } from '../../../support/random.ts'

export const PARTITIONS = [0, 1]
export const ROUTES = [
  { name: 'clearing', from: 'debits', to: 'cleared' },
  { name: 'booking', from: 'cleared', to: 'ledger' },
] as const
export const CONSUMER_GROUP = 'dispatchers'
export const QUEUE = { group: 'payers', results: 'string' } as const
export const TELLERS = ['ann', 'bob', 'cy']
export const CLERK = 'clerk'

const TIERED = { 'local.retention.ms': '0', 'segment.ms': '1s' }
const TOPICS = {
  debits: TIERED,
  credits: {},
  latest: { 'cleanup.policy': 'compact', 'segment.ms': '1s', 'min.cleanable.dirty.ratio': '0' },
  cleared: {},
  ledger: {},
  jobs: TIERED,
  receipts: {},
  notes: {},
  reminders: {},
}

const PAUSE_MAX_MS = 200
const ABORT_SHARE = 0.2
const DECLINED = new Error('the transfer is declined')

/** An acknowledged write. Its value is `<writer>.<number>`. */
export interface Write {
  readonly value: string
  readonly startedMs: number
  readonly acknowledgedMs: number
}

export async function createBank({ admin }: Tidemark): Promise<void> {
  for (const [name, configs] of Object.entries(TOPICS))
    await admin.createTopic(name, { partitions: PARTITIONS.length, replicas: 3, configs })
  for (const { name, from, to } of ROUTES) await admin.routes.create(name, { from, to, start: 'earliest' })
}

export function writerOf(value: string): string {
  return value.split('.')[0] as string
}

/** Whether the worker dead-letters this job. */
export function isRejected(value: string): boolean {
  return value.endsWith('1')
}

export function resultOf(value: string): string {
  return `paid ${value}`
}

/** Runs the tellers and the clerk until `signal` aborts. Appends each acknowledged write to `writes`. */
export async function write(tm: Tidemark, chance: Chance, writes: Write[], signal: AbortSignal): Promise<void> {
  const repeat = async (writer: string, send: (value: string) => Promise<unknown>): Promise<void> => {
    for (let number = 0; !signal.aborted; number++) {
      const [value, startedMs] = [`${writer}.${number}`, Date.now()]
      try {
        await send(value)
        writes.push({ value, startedMs, acknowledgedMs: Date.now() })
      } catch (error) {
        if (error !== DECLINED && TidemarkError.from(error).code !== 'TRANSACTION_ABORTED') throw error
      }
      await sleep(between(chance, 0, PAUSE_MAX_MS))
    }
  }
  const transferAtRandom = (value: string): Promise<void> => {
    const [holdMs, isDeclined] = [pick(chance, [0, 0, 50, 400]), chance() < ABORT_SHARE]
    const work = async (tx: Transaction): Promise<void> => {
      await transfer(tx, value, pick(chance, PARTITIONS), pick(chance, PARTITIONS))
      await tx.send('latest', { key: writerOf(value), value })
      await sleep(holdMs)
      if (isDeclined) throw DECLINED
    }
    // With a buffer of one byte, the records are in the log while the transaction is open.
    return tm.transaction(work, holdMs > 0 ? { bufferBytes: 1 } : {})
  }
  const note = (value: string): Promise<unknown> =>
    chance() < 0.5
      ? tm.producer().send('notes', { value, partition: pick(chance, PARTITIONS) })
      : tm.producer().send('reminders', { key: value, value, delay: pick(chance, [100, 500, 2000]) })
  await Promise.all([...TELLERS.map((teller) => repeat(teller, transferAtRandom)), repeat(CLERK, note)])
}

export async function transfer(tx: Transaction, value: string, from: number, to: number): Promise<void> {
  await tx.send('debits', { value, partition: from })
  await tx.send('credits', { value, partition: to })
}

/** Runs the consumer and the worker until `signal` aborts. Like the routes, the consumer keeps each record's partition and order. */
export async function processTransfers(tm: Tidemark, signal: AbortSignal): Promise<void> {
  const delivery = 'effectively-once'
  const dispatch = async (): Promise<void> => {
    await using consumer = tm.consumer('credits', { group: CONSUMER_GROUP, start: 'earliest', delivery, signal })
    await consumer.run(({ value, partition }, { tx }) => tx.send('jobs', { value: String(value), partition }))
  }
  const pay = (): Promise<void> =>
    tm.queue('jobs', QUEUE).work(
      async (job, { tx }) => {
        const value = String(job.value)
        if (isRejected(value)) throw new Reject('the payee is unknown')
        await tx.send('receipts', { key: value, value })
        return resultOf(value)
      },
      { delivery, concurrency: 8, lease: '2s', retry: { attempts: 1000, backoff: '50ms', backoffMax: '200ms' }, onError() {}, signal },
    )
  const keepRunning = async (run: () => Promise<void>): Promise<void> => {
    while (!signal.aborted)
      await run().catch((error: unknown) => {
        if (!TidemarkError.from(error).retriable) throw error
        return sleep(PAUSE_MAX_MS)
      })
  }
  await Promise.all([keepRunning(dispatch), keepRunning(pay)])
}
