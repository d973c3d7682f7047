/**
 * Makes a run a participant of transactions. Their entries are *staged* beside the journal, and appended when the marker arrives. A request
 * that depends on the outcome asks for it first, so that a late marker hides nothing.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { JournalEntry, StagedEntries } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { RunTransaction } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { TRANSACTION_EPOCH_MAX } from '../../protocol/transactions/limits.ts'
import type { JournalDraft } from '../journals/journal-draft.ts'
import type { JournalServices, JournalShard, JournalStore } from '../journals/journal-store.ts'
import { checkRange, invalidRequest } from '../limits/request-checks.ts'
import { INQUIRE_AFTER_MS, INQUIRY_INTERVAL_MS, ownMarkerEffect } from '../transactions/markers.ts'
import type { RunParticipant } from '../transactions/participants.ts'
import type { Transactions } from '../transactions/transactions.ts'
import type { MarkerReceiver } from '../transactions/write-markers.ts'
import { withDueTimes } from './appends.ts'
import { deliver } from './decisions.ts'
import type { Run } from './run.ts'

export type StagingDeps = JournalServices & { readonly transactions: Transactions }

/** Monotonic times. */
interface Inquiries {
  readonly seenAtMs: number
  nextMs: number
}

/** Whether a transaction of the run's worker is open. Nothing else of that worker may be appended meanwhile, and its lease cannot end. */
export function hasStagedStep({ staged }: Run): boolean {
  return staged?.values().some(({ lease }) => lease !== 0) === true
}

export function stage(run: Run, draft: JournalDraft, { producerId, epoch }: RunTransaction, content: Omit<StagedEntries, 'epoch'>): void {
  checkRange('epoch', epoch, 0, TRANSACTION_EPOCH_MAX)
  const earlier = run.staged?.get(producerId)
  if (earlier !== undefined && earlier.epoch > epoch) throw invalidRequest('the transaction has ended', 'INVALID_PRODUCER_EPOCH')
  // The earlier transaction may have committed.
  if (earlier !== undefined && earlier.epoch < epoch) throw openTransaction()
  draft.records.push({ kind: 'staged', key: run.key, producerId, value: { ...content, epoch } })
}

export function openTransaction(): TidemarkError {
  return new TidemarkError('CONCURRENT_TRANSACTIONS', 'the run waits for the outcome of a transaction', {
    retriable: true,
    outcome: 'failed',
  })
}

/** A late copy of a committed request can be staged again. Its sequence number or its ids then make it void. */
function end(run: Run, draft: JournalDraft, producerId: number, isCommitted: boolean): void {
  const { lease, sequence, entries } = (run.staged as Map<number, StagedEntries>).get(producerId) as StagedEntries
  draft.records.push({ kind: 'staged', key: run.key, producerId, value: null })
  if (isCommitted && lease === 0) deliver(run, draft, { start: valuesOf(entries, 'started')[0], events: valuesOf(entries, 'event') })
  else if (isCommitted && run.exists && run.lease?.token === lease && run.lease.sequence + 1 === sequence)
    draft.append(withDueTimes(entries, draft.nowMs), { lease, sequence })
}

function valuesOf<Kind extends 'started' | 'event'>(entries: readonly JournalEntry[], kind: Kind) {
  return entries.flatMap(({ entry }) => (entry?.$case === kind ? [entry.value] : [])) as Extract<
    JournalEntry['entry'],
    { $case: Kind }
  >['value'][]
}

export class Staging {
  readonly #broker: StagingDeps
  readonly #runs: JournalStore<Run>
  readonly #inquiries = new WeakMap<StagedEntries, Inquiries>()

  constructor(broker: StagingDeps, runs: JournalStore<Run>) {
    this.#broker = broker
    this.#runs = runs
  }

  markerReceiver({ topic, topicId, id }: RunParticipant): MarkerReceiver {
    const runs = this.#runs
    return {
      locate: async () => {
        await runs.enable()
        return runs.targetOf(topic, id)
      },
      end: (marker) => {
        const { shard, key } = runs.locate({ name: topic, topicId }, id)
        const { producerId } = marker
        return runs.change(shard, key, (run, draft) => {
          const staged = run.staged?.get(producerId)
          const effect = staged === undefined ? 'ignore' : ownMarkerEffect({ producerId, epoch: staged.epoch }, marker)
          if (effect !== 'ignore') end(run, draft, producerId, effect === 'commit')
          // A deposed coordinator may lack the entries, and cannot commit this tombstone, which removes nothing.
          else draft.records.push({ kind: 'staged', key, producerId: -1, value: null })
          return () => {}
        })
      },
    }
  }

  /** Applies the outcomes that are decided. Returns undefined if the run has nothing staged, other than by `own`. */
  settle(shard: JournalShard<Run>, key: string, own?: RunTransaction): Promise<unknown> | undefined {
    const run = shard.entities.get(key)
    if (run?.staged === undefined) return undefined
    const others = [...run.staged].filter(([producerId, { epoch }]) => producerId !== own?.producerId || epoch !== own.epoch)
    return Promise.all(others.map(([producerId, staged]) => this.#resolve(shard, run, producerId, staged)))
  }

  /** Inquires about the run's transactions whose markers are overdue. */
  tick(shard: JournalShard<Run>, run: Run): void {
    const nowMs = this.#broker.runtime.clock.monotonic()
    for (const [producerId, staged] of run.staged ?? []) {
      const inquiries = this.#inquiriesOf(staged)
      if (nowMs < inquiries.nextMs) continue
      inquiries.nextMs = Number.POSITIVE_INFINITY
      const again = (): number => (inquiries.nextMs = this.#broker.runtime.clock.monotonic() + INQUIRY_INTERVAL_MS)
      this.#runs.monitor(shard, this.#resolve(shard, run, producerId, staged).finally(again))
    }
  }

  #inquiriesOf(staged: StagedEntries): Inquiries {
    const seenAtMs = this.#broker.runtime.clock.monotonic()
    return this.#inquiries.getOrInsert(staged, { seenAtMs, nextMs: seenAtMs + INQUIRE_AFTER_MS })
  }

  async #resolve(shard: JournalShard<Run>, run: Run, producerId: number, staged: StagedEntries): Promise<void> {
    const { runtime, transactions, view } = this.#broker
    const { topicId, id } = run
    const { epoch, lease } = staged
    const topic = view.image.topicNamesById.get(topicId) ?? '-'
    const participant: RunParticipant = { kind: 'run', topic, topicId, id, ...(lease !== 0 && { group: topic }) }
    const ageMs = Math.round(runtime.clock.monotonic() - this.#inquiriesOf(staged).seenAtMs)
    const { pending, marker } = await transactions.inquire({ producerId, epoch, participant, ageMs, abandoned: false })
    if (pending) return
    await this.#runs.change(shard, run.key, (current, draft) => {
      if (current.staged?.get(producerId)?.epoch === epoch)
        end(current, draft, producerId, ownMarkerEffect({ producerId, epoch }, marker) === 'commit')
      return () => {}
    })
  }
}
