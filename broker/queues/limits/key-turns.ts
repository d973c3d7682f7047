/**
 * The order of delivery while keys take turns. A key whose job is leased goes behind the other keys of the same priority. The order is in
 * the coordinator's memory, and losing it costs each key at most one turn. Pure.
 */
import type { QueueKeying } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { levelOfRank } from '../state/ranks.ts'
import { TimeQueue } from '../state/time-queue.ts'

/** The limit of a fair queue, and while jobs remain whose keys were stored for a limit. Without a limit, the keys would order the jobs. */
export const UNLIMITED: number = 2 ** 31

export function takesTurns(keying: Readonly<QueueKeying> | undefined): boolean {
  return keying !== undefined && (keying.isFair === true || (keying.perKey > 0 && keying.perKey < UNLIMITED))
}

interface KeyedJob {
  readonly key: number
  readonly state: string
  readonly timeMs: number
}

/** The jobs of one key. Those without a key share the lane of key 0. */
interface Lane {
  readonly key: number
  /** The jobs that may be deliverable, by rank. */
  readonly jobs: TimeQueue
  readyCount: number
  leasedCount: number
  turn: number
  /** The lane's current entry in `#order`. It may overstate the priority. Undefined while the key has no job that may start. */
  place: number | undefined
}

/** Whether the job may be leased, and still has this rank and key. A recheck changes keys. */
type IsDeliverable = (offset: number, rank: number, key: number) => boolean

export class KeyTurns {
  readonly #isDeliverable: IsDeliverable
  readonly #lanes = new Map<number, Lane>()
  readonly #order = new TimeQueue()
  #lastTurn = 0

  constructor(isDeliverable: IsDeliverable) {
    this.#isDeliverable = isDeliverable
  }

  readyCountOf(key: number): number {
    return this.#lanes.get(key)?.readyCount ?? 0
  }

  leasedCountOf(key: number): number {
    return this.#lanes.get(key)?.leasedCount ?? 0
  }

  /** Keys with lower numbers are served first. Undefined if the key has no job that is ready or leased. */
  turnOf(key: number): number | undefined {
    return this.#lanes.get(key)?.turn
  }

  changed(previous: KeyedJob | undefined, after: KeyedJob | undefined): void {
    const lane = this.#count(after, 1)
    if (lane !== undefined && after?.state === 'leased' && previous?.state !== 'leased') lane.turn = ++this.#lastTurn
    const before = this.#count(previous, -1)
    if (before === undefined) return
    if (before.readyCount + before.leasedCount === 0) this.#lanes.delete(before.key)
    else if (previous?.state === 'leased') this.resume(before.key)
  }

  /** Makes `next` consider a ready job. */
  offer(key: number, offset: number, rank: number): void {
    const lane = this.#lanes.get(key)
    if (lane === undefined) return
    lane.jobs.add(offset, rank)
    const place = levelOfRank(rank) + lane.turn
    if (lane.place === undefined || place < lane.place) this.#move(lane, place)
  }

  /** Makes `next` consider a key again for which `mayStart` has returned false. */
  resume(key: number): void {
    const lane = this.#lanes.get(key)
    if (lane !== undefined && lane.place === undefined && lane.readyCount > 0) this.#move(lane, Number.NEGATIVE_INFINITY)
  }

  /** The offsets of the next `max` jobs. They stay available until they change. `mayStart` is called once for each candidate. */
  next(max: number, mayStart: (key: number) => boolean): number[] {
    const taken = new Map<number, { readonly key: number; readonly rank: number }>()
    const turns = new Map<Lane, number>()
    while (taken.size < max) {
      const first = this.#order.first((key, place) => this.#lanes.get(key)?.place === place)
      if (first === undefined) break
      this.#order.shift()
      const lane = this.#lanes.get(first.offset) as Lane
      const head = lane.jobs.first((offset, rank) => !taken.has(offset) && this.#isDeliverable(offset, rank, lane.key))
      const place = head && levelOfRank(head.order) + (turns.get(lane) ?? lane.turn)
      if (head === undefined || place !== lane.place) this.#move(lane, place)
      else if (!mayStart(lane.key)) this.#move(lane, undefined)
      else {
        lane.jobs.shift()
        taken.set(head.offset, { key: lane.key, rank: head.order })
        turns.set(lane, this.#lastTurn + taken.size)
        this.#move(lane, levelOfRank(head.order) + this.#lastTurn + taken.size)
      }
    }
    for (const [offset, { key, rank }] of taken) this.offer(key, offset, rank)
    return [...taken.keys()]
  }

  /** Sorts jobs as `next` would, including those that it does not know yet. Their new keys come last in each turn. */
  sort(jobs: readonly { readonly offset: number; readonly key: number; readonly rank: number }[]): number[] {
    const counts = new Map<number, number>()
    const entries = jobs
      .toSorted((a, b) => a.rank - b.rank)
      .map(({ offset, key, rank }) => {
        const pass = counts.get(key) ?? 0
        counts.set(key, pass + 1)
        return { offset, level: levelOfRank(rank), pass, turn: this.turnOf(key) ?? this.#lastTurn + 1 }
      })
    return entries.sort((a, b) => a.level - b.level || a.pass - b.pass || a.turn - b.turn).map(({ offset }) => offset)
  }

  #move(lane: Lane, place: number | undefined): void {
    lane.place = place
    if (place !== undefined) this.#order.add(lane.key, place)
  }

  #count(job: KeyedJob | undefined, by: number): Lane | undefined {
    if (job === undefined || (job.state !== 'leased' && (job.state !== 'ready' || job.timeMs > 0))) return undefined
    const lane = this.#lanes.getOrInsertComputed(job.key, (key) => ({
      key,
      jobs: new TimeQueue(),
      readyCount: 0,
      leasedCount: 0,
      turn: ++this.#lastTurn,
      place: undefined,
    }))
    if (job.state === 'leased') lane.leasedCount += by
    else lane.readyCount += by
    return lane
  }
}

/** Returns a function that accepts as many jobs of each key as `roomOf` allows. */
export function keySelector(roomOf: (key: number) => number): (key: number) => boolean {
  const rooms = new Map<number, number>()
  return (key) => {
    const room = rooms.get(key) ?? roomOf(key)
    rooms.set(key, room - 1)
    return room > 0
  }
}
