/** Aggregates the records of each key in windows of event time. */
import { TidemarkError } from '../../protocol/errors.ts'
import { DELAY_MAX_MS } from '../../protocol/records/delays.ts'
import { type Duration, parseDuration } from '../../protocol/text/units.ts'
import { checkFunction } from '../arguments.ts'
import { checkKnown } from '../known-options.ts'
import type { ProcessorContext, ProcessorHandlers, ProcessorMessage } from '../processor/types.ts'
import { nameOf, type TopicName, type WrittenTopic } from '../topic.ts'
import { timeIn, timeText } from './slots.ts'

/** The result of a window. Its times are milliseconds since 1970. */
export interface Window<Value> {
  readonly start: number
  /** The time after the window. For a session, the time of its last record. */
  readonly end: number
  readonly value: Value
}

/** The options of `tumbling` and `hopping`. */
export interface WindowOptions<K, V, Value> {
  /** Returns the value of an empty window. */
  readonly initial: () => Value
  /** Returns the value of a window with one more record. It may change and return its first argument. */
  readonly add: (value: Value, message: ProcessorMessage<K, V>) => Value
  /** The topic of the results, which have the key of their records. */
  readonly to: WrittenTopic<NoInfer<K>, Window<NoInfer<Value>>>
  /** Sends a window's value after each of its records, instead of once when it closes. */
  readonly updates?: boolean
}

/** The options of `sessions`. */
export interface SessionOptions<K, V, Value> extends Omit<WindowOptions<K, V, Value>, 'updates'> {
  /** Combines two sessions when a record fills the gap between them. */
  readonly merge: (earlier: Value, later: Value) => Value
}

const WINDOWS_PER_RECORD_MAX = 10_000

/** Aggregates in consecutive windows of one size. They are aligned to 1970 in UTC. */
export function tumbling<K, V, Value, State>(size: Duration, options: WindowOptions<K, V, Value>): ProcessorHandlers<K, V, State> {
  return hopping(size, size, options)
}

/** Aggregates in windows of one size, of which one begins at each multiple of `every`. A record is late if any of its windows has closed. */
export function hopping<K, V, Value, State>(
  size: Duration,
  every: Duration,
  options: WindowOptions<K, V, Value>,
): ProcessorHandlers<K, V, State> {
  checkKnown(options, { initial: true, add: true, to: true, updates: true }, 'a window')
  const { initial, add, to, updates = false } = checked(options)
  const [sizeMs, everyMs] = [lengthOf(size, 'the size of a window'), lengthOf(every, 'the step between windows')]
  if (everyMs > sizeMs || sizeMs > everyMs * WINDOWS_PER_RECORD_MAX)
    throw new TidemarkError('USAGE', 'the step between windows must be from a 10,000th of their size up to their size')
  let last = { start: Number.NaN, slot: '' }
  return {
    record(message, context) {
      const { time, watermark, entries } = context
      for (let start = time - (time % everyMs); start + sizeMs > time; start -= everyMs) {
        const end = start + sizeMs
        if (end <= watermark) return context.late()
        if (start !== last.start) last = { start, slot: `w${timeText(start)}${timeText(end)}` }
        const before = entries.getValue(last.slot) as Value | undefined
        const value = defined(add(before === undefined ? initial() : before, message))
        entries.setValue(last.slot, value, end)
        if (updates) void context.tx.send(to, { key: message.key, value: { start, end, value } })
      }
    },
    expired({ key, slot, bytes }, context) {
      const value = valueOf<Value>(context, 'w', slot, bytes)
      const [start, end] = [timeIn(slot, 0), timeIn(slot, 1)]
      if (!updates) void context.txAt(end - 1).send(to, { key, value: { start, end, value } })
    },
  }
}

/** Aggregates the records of a key that are at most `gap` apart. A record is late if the session that it would be in has closed. */
export function sessions<K, V, Value, State>(gap: Duration, options: SessionOptions<K, V, Value>): ProcessorHandlers<K, V, State> {
  checkKnown(options, { initial: true, add: true, merge: true, to: true }, 'sessions')
  const { initial, add, merge, to } = checked(options)
  const gapMs = lengthOf(gap, 'the gap between sessions')
  checkFunction(merge, 'merge')
  return {
    record(message, context) {
      const { time, watermark, entries } = context
      // A slot has the end before the start. Sessions are more than the gap apart, so a record can reach at most two.
      const reached = entries.range(`s${timeText(time - gapMs)}`, 't', 2).filter(({ slot }) => timeIn(slot, 1) <= time + gapMs)
      const start = Math.min(time, ...reached.map(({ slot }) => timeIn(slot, 1)))
      const end = Math.max(time, ...reached.map(({ slot }) => timeIn(slot, 0)))
      if (end + gapMs < watermark) return context.late()
      const values = reached.map(({ slot, bytes }) => valueOf<Value>(context, 's', slot, bytes))
      const value = defined(add(values.length === 0 ? initial() : values.reduce((earlier, later) => merge(earlier, later)), message))
      for (const { slot } of reached) entries.setBytes(slot, undefined)
      entries.setBytes(`s${timeText(end)}${timeText(start)}`, entries.codecs.state.encode(value), end + gapMs + 1)
    },
    expired({ key, slot, bytes }, context) {
      const [start, end] = [timeIn(slot, 1), timeIn(slot, 0)]
      void context.txAt(end).send(to, { key, value: { start, end, value: valueOf<Value>(context, 's', slot, bytes) } })
    },
  }
}

export function lengthOf(duration: Duration, name: string): number {
  const ms = parseDuration(duration, name)
  if (Number.isInteger(ms) && ms >= 1 && ms <= DELAY_MAX_MS) return ms
  throw new TidemarkError('USAGE', `${name} must be a whole number of milliseconds, from 1 ms to ten years`)
}

export function checkKind(slot: string, kinds: string): void {
  if (!kinds.includes(slot[0] as string))
    throw new TidemarkError('USAGE', "the group's state is that of another kind of window or join; use a new group")
}

function valueOf<Value>({ entries }: ProcessorContext<unknown>, kind: string, slot: string, bytes: Buffer): Value {
  checkKind(slot, kind)
  return entries.codecs.state.decode(bytes) as Value
}

function checked<Options extends { readonly to: TopicName; readonly initial: unknown; readonly add: unknown }>(options: Options): Options {
  checkFunction(options.initial, 'initial')
  checkFunction(options.add, 'add')
  nameOf(options.to)
  return options
}

function defined<Value>(value: Value): Value {
  if (value !== undefined && !(value instanceof Promise)) return value
  throw new TidemarkError('USAGE', '`add` must return the new value of the window, and cannot be asynchronous')
}
