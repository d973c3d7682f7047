/**
 * Looks every half minute how far the groups and queues are behind that this node keeps, so that the console can show the last hour to who has just
 * opened it. A node loads this with its first group or queue.
 *
 * Each partition is asked for its end once, however many read it. The age of the oldest record has to be read from the log: that happens only when
 * it may be another one than the last time, so that who stands still costs no reading.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { Broker } from '../broker.ts'
import type { LogPosition } from '../groups/lag.ts'
import { partitionOf, topicIdOf } from '../groups/partition-keys.ts'
import { type LagCurve, LagCurves, POINT_MS } from './lag-curves.ts'
import { partitionsOf } from '../groups/operations/group-lag.ts'
import { askPositions, type Question } from '../records/log-positions.ts'

/** Partitions that are looked at before others have their turn. */
const AT_ONCE = 100

/** How far somebody is in a partition. */
interface Place {
  readonly topic: string
  readonly partition: number
  /** Before it everything is done. */
  readonly startOffset: number
  /** From here on nothing was looked at. */
  readonly nextOffset: number
  /** Jobs between the two that wait. */
  readonly waiting: number
}

/** A group, or the workers of a queue. */
interface Reader {
  readonly name: string
  /** Another one: it has moved. */
  readonly version: number
  readonly places: readonly Place[]
}

interface Unread {
  /** NaN: some leader did not answer. */
  readonly records: number
  /** Where the oldest record of each partition can be found. */
  readonly unfinished: readonly Question[]
  /** Another one: the oldest of them may be another one too. */
  readonly version: string
}

/** The oldest record that is not read. */
interface Oldest {
  readonly version: string
  readonly timestampMs: number
}

/** The end of each partition, or why it is not known. */
type Ends = Map<string, LogPosition | TidemarkError>

export class LagHistory {
  readonly #broker: Broker
  readonly #curves = new LagCurves()
  /** Of those that were behind at the last look. */
  #oldest: ReadonlyMap<string, Oldest> = new Map()
  #timer: Timer | undefined
  #isClosed = false

  constructor(broker: Broker) {
    this.#broker = broker
    this.#wait()
  }

  /** Without `topic`: of a consumer group; with it: of the workers of that queue. */
  curveOf(group: string, topic = ''): LagCurve {
    return this.#curves.curveOf(nameOf(group, topic), this.#point)
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  get #point(): number {
    return Math.floor(this.#broker.runtime.clock.now() / POINT_MS)
  }

  #wait(): void {
    if (this.#isClosed) return
    const { clock, timers, log } = this.#broker.runtime
    this.#timer = timers.after(POINT_MS - (clock.now() % POINT_MS), () => {
      this.#look(this.#point)
        .catch((error: unknown) => log.debug('lags.unknown', { error: TidemarkError.from(error).message }))
        .finally(() => this.#wait())
    })
  }

  async #look(point: number): Promise<void> {
    const ends: Ends = new Map()
    const oldest = new Map<string, Oldest>()
    this.#curves.begin(point)
    let piece: Reader[] = []
    let count = 0
    const note = async (): Promise<void> => {
      await this.#learnEnds(ends, piece)
      const lags = piece.map((reader) => lagOf(reader, ends))
      await this.#learnOldest(oldest, piece, lags)
      piece.forEach(({ name }, at) => {
        const { records, unfinished } = lags[at] as Unread
        const timestampMs = oldest.get(name)?.timestampMs
        const ms = unfinished.length === 0 ? 0 : timestampMs === undefined ? Number.NaN : this.#broker.time.atMost() - timestampMs
        // The clock of a producer may be ahead.
        this.#curves.note(point, name, { records, ms: Math.max(0, ms) })
      })
      ;[piece, count] = [[], 0]
      await this.#turn()
    }
    for (const reader of this.#readers()) {
      piece.push(reader)
      count += reader.places.length
      if (count >= AT_ONCE) await note()
      if (this.#isClosed) return
    }
    await note()
    this.#oldest = oldest
    this.#curves.end(point)
  }

  *#readers(): Iterable<Reader> {
    const { lazyGroups, lazyQueues, view } = this.#broker
    const topicOf = (topicId: string): string | undefined => view.image.topicNamesById.get(topicId)
    for (const { entities } of lazyGroups.present?.shards() ?? [])
      for (const { state, writtenOffset } of entities.values()) {
        const places = partitionsOf(state, this.#broker.groups.topics).flatMap((key): Place[] => {
          const topic = topicOf(topicIdOf(key))
          const offset = state.offsets.get(key)?.offset ?? 0
          return topic === undefined ? [] : [{ topic, partition: partitionOf(key), startOffset: offset, nextOffset: offset, waiting: 0 }]
        })
        yield { name: nameOf(state.group, ''), version: writtenOffset, places }
      }
    const queues = lazyQueues.present?.coordinator.list(undefined, undefined).queues ?? []
    for (const [name, kept] of Map.groupBy(queues, ({ group, topicId }) => nameOf(group, topicOf(topicId) ?? ''))) {
      const places = kept.flatMap(({ topicId, ready, ...place }): Place[] => {
        const topic = topicOf(topicId)
        return topic === undefined ? [] : [{ ...place, topic, waiting: ready }]
      })
      // Starts move forward, except in a reset.
      if (places.length > 0) yield { name, version: places.reduce((sum, { startOffset }) => sum + startOffset, 0), places }
    }
  }

  async #learnEnds(ends: Ends, readers: readonly Reader[]): Promise<void> {
    const unknown = new Map<string, Question>()
    for (const { places } of readers)
      for (const { topic, partition } of places) {
        const name = `${topic}/${partition}`
        if (!ends.has(name)) unknown.set(name, { topic, partition, target: { kind: 'latest' } })
      }
    const names = [...unknown.keys()]
    ;(await this.#ask([...unknown.values()])).forEach((end, at) => ends.set(names[at] as string, end))
  }

  async #learnOldest(oldest: Map<string, Oldest>, readers: readonly Reader[], lags: readonly Unread[]): Promise<void> {
    const asked: { readonly name: string; readonly version: string; readonly question: Question }[] = []
    readers.forEach((reader, at) => {
      const { unfinished, version } = lags[at] as Unread
      const known = this.#oldest.get(reader.name)
      if (unfinished.length === 0) return
      if (known?.version === version) oldest.set(reader.name, known)
      else asked.push(...unfinished.map((question) => ({ name: reader.name, version, question })))
    })
    const found = await this.#ask(asked.map(({ question }) => question))
    asked.forEach(({ name, version }, at) => {
      const position = found[at]
      if (position === undefined || TidemarkError.is(position) || position.found === undefined) return
      const timestampMs = Math.min(position.found.timestampMs, oldest.get(name)?.timestampMs ?? Number.POSITIVE_INFINITY)
      oldest.set(name, { version, timestampMs })
    })
  }

  async #ask(questions: readonly Question[]): Promise<readonly (LogPosition | TidemarkError)[]> {
    const answers: (LogPosition | TidemarkError)[] = []
    for (let at = 0; at < questions.length && !this.#isClosed; at += AT_ONCE) {
      answers.push(...(await askPositions(this.#broker, questions.slice(at, at + AT_ONCE))))
      await this.#turn()
    }
    return answers
  }

  /** Lets others have theirs. */
  #turn(): Promise<void> {
    return new Promise((resolve) => this.#broker.runtime.timers.nextTurn(resolve))
  }
}

function lagOf({ version, places }: Reader, ends: Ends): Unread {
  let records = 0
  /** Records that were deleted before anybody read them. */
  let lost = 0
  const unfinished: Question[] = []
  for (const { topic, partition, startOffset, nextOffset, waiting } of places) {
    const end = ends.get(`${topic}/${partition}`)
    if (end === undefined || TidemarkError.is(end)) records = Number.NaN
    else {
      lost += Math.max(0, end.logStartOffset - startOffset)
      records += waiting + Math.max(0, end.highWatermark - Math.max(nextOffset, end.logStartOffset))
      if (Math.max(startOffset, end.logStartOffset) < end.highWatermark)
        unfinished.push({ topic, partition, target: { kind: 'offset', offset: startOffset } })
    }
  }
  return { records, unfinished, version: `${version} ${lost}` }
}

/** No topic has a name with a break in it. */
function nameOf(group: string, topic: string): string {
  return `${topic}\n${group}`
}
