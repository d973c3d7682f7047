/** Combines records with those of another topic, or with the rows of a table. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Duration } from '../../protocol/text/units.ts'
import { checkFunction } from '../arguments.ts'
import { checkKnown } from '../known-options.ts'
import type { ProcessorHandlers, ProcessorMessage } from '../processor/types.ts'
import { nameOf, type TopicRef, type WrittenTopic } from '../topic.ts'
import type { Message } from '../types.ts'
import { timeText } from './slots.ts'
import { checkKind, lengthOf } from './windows.ts'

/** The options of `join`. `Missing` is `undefined` for a left join. */
export interface JoinOptions<K, Left, Right, Value, Missing = never> {
  /** The maximum distance between the event times of a pair, in either direction. */
  readonly within: Duration
  /** Returns the result for a pair. */
  readonly value: (left: Left, right: Right | Missing) => Value
  /** The topic of the results, which have the key of their records. */
  readonly to: WrittenTopic<NoInfer<K>, NoInfer<Value>>
}

/** The options of `lookup`. */
export interface LookupOptions<K, V, RowKey, Row, Value> {
  /** Returns the key of a record's row. */
  readonly key: (message: ProcessorMessage<K, V>) => RowKey
  /** Returns the result for a record. Its row is undefined if the table has none. */
  readonly value: (value: V, row: Row | undefined) => Value
  /** The topic of the results, which have the key of their records. */
  readonly to: WrittenTopic<NoInfer<K>, NoInfer<Value>>
}

/** The first byte of a stored record tells whether it has had a partner. */
const [UNMATCHED, MATCHED] = [Buffer.of(0), Buffer.of(1)]

/** Sends a result for each pair of records with the same key. A record before the watermark is late, because its partners may be gone. */
export function join<K, Left, Right, Value, State>(
  left: TopicRef<K, Left, never, never>,
  right: TopicRef<K, Right, never, never>,
  options: JoinOptions<K, Left, Right, Value> & { readonly unmatched?: false },
): ProcessorHandlers<K, Left | Right, State>
/** A left join, which also sends a result for each left record that has had no partner when its time is over. */
export function join<K, Left, Right, Value, State>(
  left: TopicRef<K, Left, never, never>,
  right: TopicRef<K, Right, never, never>,
  options: JoinOptions<K, Left, Right, Value, undefined> & { readonly unmatched: true },
): ProcessorHandlers<K, Left | Right, State>
export function join(
  left: TopicRef<unknown, unknown, never, never>,
  right: TopicRef<unknown, unknown, never, never>,
  options: JoinOptions<unknown, unknown, unknown, unknown> & { readonly unmatched?: boolean },
): ProcessorHandlers<unknown, unknown, unknown> {
  checkKnown(options, { within: true, value: true, to: true, unmatched: true }, 'join')
  const { value: combine, to, unmatched = false } = options
  const withinMs = lengthOf(options.within, 'within')
  const [leftName, rightName] = [left, right, to].map(nameOf) as [string, string]
  checkFunction(combine, 'value')
  if (leftName === rightName) throw new TidemarkError('USAGE', 'join requires two different topics')
  return {
    inputs: [leftName, rightName],
    async record({ topic, key, value, raw, offset }, context) {
      const { time, entries, tx } = context
      const isLeft = topic === leftName
      if (!isLeft && topic !== rightName) throw new TidemarkError('USAGE', `the processor reads ${topic}, which is not part of its join`)
      if (time < context.watermark) return context.late()
      const [own, other] = isLeft ? ['l', 'r'] : ['r', 'l']
      // Records without a key have nothing in common.
      const partners = key === null ? [] : entries.range(other + timeText(time - withinMs), other + timeText(time + withinMs + 1))
      for (const { slot, bytes, dueMs } of partners) {
        const partner = await entries.codecs.inputValue(isLeft ? rightName : leftName, bytes.subarray(1))
        void tx.send(to, { key, value: isLeft ? combine(value, partner) : combine(partner, value) })
        if (!isLeft && bytes[0] !== MATCHED[0]) entries.setBytes(slot, Buffer.concat([MATCHED, bytes.subarray(1)]), dueMs)
      }
      const stored = Buffer.concat([partners.length > 0 ? MATCHED : UNMATCHED, raw as Buffer])
      entries.setBytes(own + timeText(time) + timeText(Number(offset)), stored, time + withinMs + 1)
    },
    async expired({ key, slot, bytes }, { entries, tx }) {
      checkKind(slot, 'lr')
      if (!unmatched || slot[0] !== 'l' || bytes[0] === MATCHED[0]) return
      void tx.send(to, { key, value: combine(await entries.codecs.inputValue(leftName, bytes.subarray(1)), undefined) })
    },
  }
}

/** Sends a result for each record, with the row that a table has when the record is processed. */
export function lookup<K, V, RowKey, Row, Value, State>(
  table: { get(key: RowKey): Row | undefined },
  options: LookupOptions<K, V, NoInfer<RowKey>, Row, Value>,
): ProcessorHandlers<K, V, State> {
  checkKnown(options, { key: true, value: true, to: true }, 'lookup')
  const { key, value, to } = options
  checkFunction(table?.get, 'the method get of the table')
  checkFunction(key, 'key')
  checkFunction(value, 'value')
  return { record: (message, { tx }) => void tx.send(to, { key: message.key, value: value(message.value, table.get(key(message))) }) }
}

/** Tells which input a record is from, and gives it the types of that topic. */
export function isFrom<K, V>(message: Message<unknown, unknown>, topic: TopicRef<K, V, never, never>): message is ProcessorMessage<K, V> {
  return message.topic === topic.name && message.value !== null
}
