/** Seeded streams whose events are out of order, and what each kind of handler must make of them. */
import { json, type ProcessorHandlers, topic } from '../../../../client/index.ts'
import { hopping, join, sessions } from '../../../../client/streams/index.ts'
import { between, type Chance, pick } from '../../../support/random.ts'

export interface Event {
  readonly key: string
  readonly at: number
  readonly id: number
  readonly isLeft: boolean
}

export const Left = topic('left', { key: 'string', value: json<Event>() })
export const Right = topic('right', { key: 'string', value: json<Event>() })
export const Out = topic('out', { key: 'string', value: json() })

export const GRACE_MS = 300
const SIZE_MS = 200

/** The events of one partition. With `disorderMs` above the grace period, some are late. */
export function eventsOf(chance: Chance, count: number, disorderMs: number): Event[] {
  return Array.from({ length: count }, (_, id) => {
    const at = 10_000 + 40 * id - 10 * Math.floor(between(chance, 0, disorderMs / 10))
    return { key: pick(chance, ['a', 'b', 'c', '', 'ü ']), at, id, isLeft: chance() < 0.5 }
  })
}

const ids = {
  initial: (): number[] => [],
  add: (list: number[], { value }: { value: Event }) => [...list, value.id].sort((a, b) => a - b),
  to: Out,
}

interface Kind {
  readonly isJoin?: true
  handlers(): ProcessorHandlers<string, Event, unknown>
  /** Returns the results once everything has closed, and adds the ids of late events to `late`. */
  expected(events: readonly Event[], late: number[]): [key: string, value: unknown][]
}

function* withWatermarks(events: readonly Event[]): Generator<Event & { watermark: number }> {
  let latest = 0
  for (const event of events) yield { ...event, watermark: (latest = Math.max(latest, event.at)) - GRACE_MS }
}

function windows(everyMs: number): Kind {
  return {
    handlers: () => hopping(SIZE_MS, everyMs, ids),
    expected(events, late) {
      const all = new Map<string, [string, { start: number; end: number; value: number[] }]>()
      for (const { key, at, id, watermark } of withWatermarks(events)) {
        const starts = Array.from({ length: 1000 }, (_, n) => n * everyMs).filter((start) => start <= at && at < start + SIZE_MS)
        const open = starts.filter((start) => start + SIZE_MS > watermark)
        if (open.length < starts.length) late.push(id)
        for (const start of open) all.getOrInsert(`${start} ${key}`, [key, { start, end: start + SIZE_MS, value: [] }])[1].value.push(id)
      }
      return [...all.values()]
    },
  }
}

export const KINDS: Record<string, Kind> = {
  tumbling: windows(SIZE_MS),
  hopping: windows(70),
  sessions: {
    handlers: () => sessions(SIZE_MS, { ...ids, merge: (earlier, later) => [...earlier, ...later] }),
    expected(events, late) {
      let all: { key: string; start: number; end: number; value: number[] }[] = []
      for (const { key, at, id, watermark } of withWatermarks(events)) {
        const near = all.filter((one) => one.key === key && one.end + SIZE_MS >= Math.max(at, watermark) && one.start - SIZE_MS <= at)
        const [start, end] = [Math.min(at, ...near.map((one) => one.start)), Math.max(at, ...near.map((one) => one.end))]
        const value = [id, ...near.flatMap((one) => one.value)].sort((a, b) => a - b)
        if (end + SIZE_MS < watermark) late.push(id)
        else all = [...all.filter((one) => !near.includes(one)), { key, start, end, value }]
      }
      return all.map(({ key, ...value }) => [key, value])
    },
  },
  join: {
    isJoin: true,
    handlers: () => join(Left, Right, { within: SIZE_MS, unmatched: true, value: (left, right) => [left.id, right?.id ?? null], to: Out }),
    expected: (events) =>
      events
        .filter(({ isLeft }) => isLeft)
        .flatMap(({ key, at, id }) => {
          const partners = events.filter((other) => !other.isLeft && other.key === key && Math.abs(other.at - at) <= SIZE_MS)
          return (partners.length > 0 ? partners : [undefined]).map((partner): [string, unknown] => [key, [id, partner?.id ?? null]])
        }),
  },
  // The first event of a key sets a timer, which reports how many have come since.
  timers: {
    handlers: () => ({
      record({ value }, { state, timers, time }) {
        if (state.get() === undefined) timers.set(time + 500)
        state.set([...((state.get() as number[] | undefined) ?? []), value.id])
      },
      async timer({ key, at }, { state, tx }) {
        await tx.send(Out, { key, value: [at, state.get()] })
        state.delete()
      },
    }),
    expected(events) {
      const all: [string, [number, number[]]][] = []
      for (const { key, at, id, watermark } of withWatermarks(events)) {
        const open = all.findLast(([own]) => own === key)?.[1]
        if (open !== undefined && open[0] > watermark) open[1].push(id)
        else all.push([key, [at + 500, [id]]])
      }
      return all
    },
  },
}
