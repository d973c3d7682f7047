/** Generates streams of events that are out of order, with times near the boundaries of windows and of the grace period. */
import { pick, streamOf } from '../../support/random.ts'

export const KINDS = ['tumbling', 'hopping', 'sessions', 'inner join', 'left join'] as const

/** The configuration of a processor, in milliseconds. */
export interface Shape {
  readonly kind: (typeof KINDS)[number]
  /** The size of a window, the gap between sessions, or the distance within which records join. */
  readonly size: number
  /** The step between windows. */
  readonly every: number
  readonly grace: number
}

export interface StreamEvent {
  readonly id: number
  /** Only joins have a right input. */
  readonly side: 'left' | 'right'
  readonly key: string
  readonly time: number
}

export type Stream = readonly StreamEvent[]

/** The key of the events that close all windows. Its results are not compared. */
export const CLOSING_KEY = 'closing'

const EVENTS = 40
const START_MS = Date.UTC(2020, 0)
const CLOSING_MS = START_MS + 3 * 86_400_000
const LENGTHS = [
  { size: 10, hop: 5, grace: 0 },
  { size: 7, hop: 3, grace: 4 },
  { size: 1000, hop: 250, grace: 1000 },
  { size: 60_000, hop: 45_000, grace: 150_000 },
]

export const SHAPES: readonly Shape[] = KINDS.flatMap((kind) =>
  LENGTHS.map(({ size, hop, grace }) => ({ kind, size, every: kind === 'hopping' ? hop : size, grace })),
)

export const isJoin = ({ kind }: Shape): boolean => kind.endsWith('join')

export const shapeOf = (seed: number): Shape => SHAPES[seed % SHAPES.length] as Shape

export function eventsOf(seed: number): Stream {
  const shape = shapeOf(seed)
  const { size, every, grace } = shape
  const chance = streamOf(seed, 'events')
  const upTo = (most: number): number => Math.floor(chance() * (most + 1))
  const keys = ['a', 'b', 'c'].slice(0, 1 + upTo(2))
  // Most streams of a join stay within the grace period, because the two sides differ by design beyond it.
  const mayBeLate = chance() < (isJoin(shape) ? 0.3 : 0.8)
  const events: StreamEvent[] = []
  let latest = START_MS + upTo(size)
  for (let id = 0; id < EVENTS; id++) {
    const earlier = pick(chance, events.slice(-6))?.time ?? latest
    const boundary = latest - (latest % every) + every * (upTo(3) - 1)
    const near = pick(chance, [
      ...[latest, latest + upTo(size), latest + upTo(2 * size), latest - upTo(grace), latest - upTo(grace + 2 * size)],
      ...[boundary, boundary + size + grace, latest - grace, latest - grace - size],
      ...[earlier + size, earlier - size, earlier + size + grace],
    ])
    const time = Math.max(near + pick(chance, [-1, 0, 0, 1]), mayBeLate ? 0 : latest - grace)
    latest = Math.max(latest, time)
    events.push({ id, side: isJoin(shape) && chance() < 0.5 ? 'right' : 'left', key: pick(chance, keys), time })
  }
  return merged(events)
}

/** The order in which a processor takes the events: the earlier of the inputs' next events, and the left one if they tie. */
export function merged(events: Stream): Stream {
  const { left = [], right = [] } = Object.groupBy(events, ({ side }) => side)
  const headMs = (input: Stream): number => input[0]?.time ?? Number.POSITIVE_INFINITY
  return events.map(() => (headMs(left) <= headMs(right) ? left : right).shift() as StreamEvent)
}

/** Appends an event that is days later to each input. */
export function closed(shape: Shape, events: Stream): Stream {
  const sides = isJoin(shape) ? (['left', 'right'] as const) : (['left'] as const)
  return [...events, ...sides.map((side) => ({ id: -1, side, key: CLOSING_KEY, time: CLOSING_MS }))]
}
