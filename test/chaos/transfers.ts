/** Generates account transfers and records their outcomes. Each kind of transactional writer supplies the function that executes them. */
import { between, type Chance, pick, pickWeighted, streamOf } from '../support/random.ts'
import { type Life, sleep } from './client-process.ts'
import { type Posting, postingValue } from './history.ts'
import { TRANSACTION_PARTITIONS } from './topics.ts'

const ACCOUNTS = Array.from({ length: 12 }, (_, account) => account)
const PAYEE_COUNTS = [1, 1, 2, 3]
const AMOUNT_MAX = 100
const BACKOFF_MS = 300
/** How long a stopping writer keeps trying to commit one last transfer. */
const LAST_COMMIT_MS = 60_000

/** The error that the history records for a transaction that its client aborted on purpose. */
export const ON_PURPOSE = 'ON_PURPOSE'

const PLANS = [
  { plan: 'commit', weight: 8 },
  { plan: 'abort', weight: 1 },
  { plan: 'throw', weight: 1 },
] as const

/** How long a transaction stays open after its last write. The longest time exceeds the heartbeat interval of a transaction. */
const HOLDS = [
  { holdMs: 0, weight: 60 },
  { holdMs: 100, weight: 39 },
  { holdMs: 3500, weight: 1 },
] as const

export interface Transfer {
  readonly records: readonly { readonly partition: number; readonly key: string; readonly value: string }[]
  /** `abort`: the client aborts the transaction explicitly. `throw`: the application fails before the commit. */
  readonly plan: (typeof PLANS)[number]['plan']
  readonly holdMs: number
}

export interface TransferFailure {
  readonly type: 'fail' | 'info'
  readonly error: string
  readonly why: string
}

export const ABORTED: TransferFailure = { type: 'fail', error: ON_PURPOSE, why: 'the client aborted the transaction' }

/** Executes a transfer in one transaction. Resolves with undefined if it has committed. */
export type ExecuteTransfer = (transfer: Transfer) => Promise<TransferFailure | undefined>

/**
 * Runs `concurrency` sequences of transfers until the process is stopped. Each sequence then ends with a commit, which shows that the writer
 * has recovered from the faults.
 */
export async function runTransfers(life: Life, concurrency: number, execute: ExecuteTransfer): Promise<void> {
  const { settings, history, stop, process: name, nextId } = life
  const chance = streamOf(settings.life, `transfers of ${settings.name}`)
  const transfer = async (plan: Transfer['plan']): Promise<boolean> => {
    const [id, postings] = [nextId(), drawPostings(chance)]
    const records = postings.map((posting, index) => ({
      partition: posting[0] % TRANSACTION_PARTITIONS,
      key: `account-${posting[0]}`,
      value: postingValue(name, id, index, posting),
    }))
    history.write({ op: 'transfer', type: 'invoke', id, postings, isAborted: plan !== 'commit' })
    const failure = await execute({ records, plan, holdMs: pickWeighted(chance, HOLDS).holdMs })
    history.write({ op: 'transfer', id, ...(failure ?? { type: 'ok' }) })
    if (failure !== undefined && failure !== ABORTED) await sleep(BACKOFF_MS)
    return failure === undefined
  }
  // A transfer has about three records, so the average pause gives about `recordsPerSecond`.
  const pauseMaxMs = (6000 * concurrency) / settings.recordsPerSecond
  const sequence = async (): Promise<void> => {
    while (!stop.aborted) {
      await transfer(pickWeighted(chance, PLANS).plan)
      await sleep(between(chance, 0, pauseMaxMs), stop)
    }
    const giveUpAtMs = performance.now() + LAST_COMMIT_MS
    while (performance.now() < giveUpAtMs) if (await transfer('commit')) return
  }
  await Promise.all(Array.from({ length: concurrency }, sequence))
}

/** One account pays one or several others. */
function drawPostings(chance: Chance): Posting[] {
  const credits = Array.from(
    { length: pick(chance, PAYEE_COUNTS) },
    (): Posting => [pick(chance, ACCOUNTS), 1 + Math.floor(chance() * AMOUNT_MAX)],
  )
  return [[pick(chance, ACCOUNTS), -credits.reduce((sum, [, amount]) => sum + amount, 0)], ...credits]
}
