/** Finds out whether the newest record of a topic has schema ids, which shows whether its consumers expect them. */
import { LRUCache } from 'lru-cache'
import { TidemarkError } from '../../protocol/errors.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import { type Framing, framingOf, type Part } from '../../schemas/record-encoder.ts'
import type { ReadMemory } from '../limits/read-memory.ts'
import type { LogPosition } from '../records/log-position.ts'
import { type LogPositionsDeps, lookUpPositions } from '../records/log-positions.ts'
import { decodablePortions, readBatches } from '../records/read-batches.ts'
import { type Target, THIS_NODE } from '../records/router.ts'

const TOPICS_MAX = 10_000
const TTL_MS = 60_000

/** The distances from the end of a partition at which to look, because the last offsets may be markers or aborted records. */
const DISTANCES = [1, 16, 1024]
const READS_MAX = 8

export type TopicFramingsDeps = LogPositionsDeps & { readonly readMemory: ReadMemory }

interface Sample {
  readonly timestampMs: number
  readonly framing: Framing
}

export class TopicFramings {
  readonly #node: TopicFramingsDeps
  /** By topic id. */
  readonly #known = new LRUCache<string, { readonly framing: Framing; readonly atMs: number }>({ max: TOPICS_MAX })
  readonly #pending = new Map<string, Promise<Framing>>()

  constructor(node: TopicFramingsDeps) {
    this.#node = node
  }

  /** See `EncoderOptions.newest`. Rejects if a partition is unavailable throughout a failover, and no other one has a record. */
  async newest(name: string, recheck: Part | undefined): Promise<Framing> {
    const { view, router, runtime } = this.#node
    const topic = view.image.topics.get(name)
    if (topic === undefined) return {}
    const { topicId, partitions } = topic
    const [known, atMs] = [this.#known.get(topicId), runtime.clock.monotonic()]
    if (known !== undefined && atMs - known.atMs < TTL_MS && (recheck === undefined || known.framing[recheck] === true))
      return known.framing
    const targets = partitions.map((_, partition) => ({ topic: name, topicId, partition }))
    const framing = await this.#pending.getOrInsertComputed(topicId, () =>
      router.retry(THIS_NODE, router.failoverMs, () => this.#read(targets)).finally(() => this.#pending.delete(topicId)),
    )
    this.#known.set(topicId, { framing, atMs })
    return framing
  }

  async #read(targets: readonly Target[]): Promise<Framing> {
    const positions = await lookUpPositions(
      this.#node,
      targets.map((target) => ({ ...target, target: { kind: 'latest' } })),
    )
    let newest: Sample | undefined
    let failure: TidemarkError | undefined
    await mapConcurrently([...targets.entries()], READS_MAX, async ([at, target]) => {
      const position = positions[at] as LogPosition | TidemarkError
      const last = TidemarkError.is(position) ? position : await this.#last(target, position).catch((error) => TidemarkError.from(error))
      if (TidemarkError.is(last)) failure = last
      else if (last !== undefined && last.timestampMs >= (newest?.timestampMs ?? last.timestampMs)) newest = last
    })
    if (newest === undefined && failure !== undefined) throw failure
    return newest?.framing ?? {}
  }

  async #last(target: Target, { logStartOffset, stableOffset }: LogPosition): Promise<Sample | undefined> {
    let last: Sample | undefined
    let from = stableOffset
    for (const distance of DISTANCES) {
      if (last !== undefined || from <= logStartOffset) break
      from = Math.max(logStartOffset, stableOffset - distance)
      for (const batch of await readBatches(this.#node, target, from))
        for await (const records of decodablePortions(this.#node.readMemory, batch, { from })) {
          const record = records.at(-1)
          if (record !== undefined) last = { timestampMs: record.timestampMs, framing: framingOf(record) }
        }
    }
    return last
  }
}
