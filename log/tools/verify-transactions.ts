/** Checks the transactions of a closed log for `tidemark log verify`: the markers themselves, and the saved state against the markers. */
import {
  isControl,
  isTransactional,
  readAttributes,
  readBaseOffset,
  readLastOffset,
  readProducerId,
} from '../../protocol/records/batch-header.ts'
import { readMarker } from '../../protocol/records/control-batch.ts'
import { abortedLookup } from '../transactions/committed-reads.ts'
import type { AbortedTransaction } from '../transactions/aborted-index.ts'

/** The transaction state in the producer snapshot at `endOffset`. It need not cover the batches below the log start offset. */
export interface SavedTransactions {
  readonly startOffset: number
  readonly endOffset: number
  readonly open: ReadonlyMap<number, { readonly firstOffset: number }>
  readonly aborted: readonly AbortedTransaction[]
}

/** A transaction whose marker has not been reached yet. */
interface PendingTransaction {
  readonly firstOffset: number
  /** The number of its batches that the snapshot covers, and how many of them the aborted index lists. */
  savedCount: number
  abortedCount: number
}

/** Takes the batches of a log in order. */
export class TransactionCheck {
  readonly #saved: SavedTransactions | undefined
  readonly #abortedOf: (batch: Buffer) => AbortedTransaction | undefined
  readonly #pending = new Map<number, PendingTransaction>()
  #nextOffset = 0
  #mismatch: string | undefined

  /** Without a saved state, only the batches are checked. */
  constructor(saved: SavedTransactions | undefined) {
    this.#saved = saved
    this.#abortedOf = abortedLookup(saved?.aborted ?? [])
  }

  /** Returns what is wrong with the next batch, or undefined. */
  checkBatch(batch: Buffer): string | undefined {
    const [offset, attributes, marker] = [readBaseOffset(batch), readAttributes(batch), readMarker(batch)]
    const interrupted = offset > this.#nextOffset ? this.#pending.values().next().value : undefined
    const gapStart = this.#nextOffset
    this.#nextOffset = readLastOffset(batch) + 1
    if (interrupted !== undefined) {
      this.#pending.clear()
      return `offsets ${gapStart} to ${offset - 1} are missing while the transaction that starts at offset ${interrupted.firstOffset} is open`
    }
    if (isControl(attributes) && (marker === undefined || !isTransactional(attributes)))
      return `the control batch at offset ${offset} is not a transaction marker`
    if (marker !== undefined) this.#end(marker.producerId, offset < (this.#saved?.endOffset ?? 0) ? outcomeOf(marker) : 'open')
    else if (isTransactional(attributes)) this.#add(batch)
    return undefined
  }

  /** Describes the first transaction whose saved state contradicts the log. Call it after the last batch. */
  snapshotMismatch(): string | undefined {
    for (const producerId of [...this.#pending.keys()]) this.#end(producerId, 'open')
    return this.#mismatch
  }

  #add(batch: Buffer): void {
    const pending = this.#pending.get(readProducerId(batch)) ?? { firstOffset: readBaseOffset(batch), savedCount: 0, abortedCount: 0 }
    this.#pending.set(readProducerId(batch), pending)
    const lastOffset = readLastOffset(batch)
    if (this.#saved === undefined || lastOffset < this.#saved.startOffset || lastOffset >= this.#saved.endOffset) return
    pending.savedCount++
    if (this.#abortedOf(batch) !== undefined) pending.abortedCount++
  }

  /** `outcome` is the state of the transaction at the offset of the snapshot. */
  #end(producerId: number, outcome: 'open' | 'committed' | 'aborted'): void {
    const pending = this.#pending.get(producerId)
    this.#pending.delete(producerId)
    if (pending === undefined || pending.savedCount === 0) return
    const isIndexRight = pending.abortedCount === (outcome === 'aborted' ? pending.savedCount : 0)
    if (isIndexRight && (outcome !== 'open' || this.#saved?.open.has(producerId) === true)) return
    this.#mismatch ??= `does not list the transaction of producer ${producerId} at offset ${pending.firstOffset} as ${outcome}`
  }
}

function outcomeOf({ committed }: { readonly committed: boolean }): 'committed' | 'aborted' {
  return committed ? 'committed' : 'aborted'
}
