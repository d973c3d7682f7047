/** The speed of `json()` on ordinary values, compared with the codec of 0.4.0, which rounded integers and only warned about a `Map`. */
import { type Codec, json } from '../../client/index.ts'
import { type Case, type Result, ratioResult } from './harness.ts'
import { jsonValues } from './json-values.ts'

const ROUNDS = 61
const ROUND_BYTES = 1_000_000
const TIME_MS = Date.UTC(2026, 0, 1)

const orders = jsonValues(1000).map((text) => JSON.parse(text) as object)
const small = orders.map((_, id) => ({ id, customer: `customer-${id}`, total: id / 4, paid: id % 2 === 0 }))
const withNulls = (value: object, at: number): object => ({ ...value, note: null, ms: TIME_MS + at, micros: (TIME_MS + at) * 1000 })
const withDate = (value: object, at: number): object => ({ ...value, note: null, createdAt: new Date(TIME_MS + at) })
const lists = (values: readonly object[]): object[] => Array.from({ length: 10 }, (_, at) => values.slice(at * 100, at * 100 + 100))

export const jsonCodec: Case = {
  name: 'json',
  async run() {
    const samples = {
      '60 B': small,
      '120 B with nulls and timestamps': small.map(withNulls),
      '120 B with nulls and dates': small.map(withDate),
      '1 KB': orders,
      '1 KB with nulls and timestamps': orders.map(withNulls),
      '100 KB': lists(orders),
      '100 KB with nulls and timestamps': lists(orders.map(withNulls)),
      '100 KB with nulls and dates': lists(orders.map(withDate)),
    }
    return Object.entries(samples).flatMap(([name, built]) => {
      const encoded = built.map((value) => Buffer.from(JSON.stringify(value)))
      const calls = Math.ceil(ROUND_BYTES / (encoded[0] as Buffer).length)
      return [
        compare(`encode JSON, ${name}`, calls, (codec, call) => codec.encode(built[call % built.length])),
        compare(`decode JSON, ${name}`, calls, (codec, call) => codec.decode(encoded[call % encoded.length] as Buffer)),
        compare(`encode and decode JSON, ${name}`, calls, (codec, call) =>
          codec.decode(codec.encode(built[call % built.length]) as Buffer),
        ),
      ]
    })
  },
}

const EMPTY_OBJECT = Buffer.from('{}')
const CURRENT = json()
/** Producers of 0.4.0 searched every encoded value for `{}`, and traversed the value on a match. No sample has one. */
const PREVIOUS: Codec<unknown> = {
  encode(value) {
    const bytes = Buffer.from(JSON.stringify(value))
    if (bytes.includes(EMPTY_OBJECT)) throw new Error('a sample has an empty object')
    return bytes
  },
  decode: (bytes) => fromJson(bytes, JSON.parse),
}

function fromJson(bytes: Buffer, parse: (text: string) => unknown): unknown {
  try {
    return parse(bytes.toString())
  } catch (cause) {
    throw new Error('a sample is not JSON', { cause })
  }
}

/** Reports the round with the median ratio. Both codecs run in every round, in alternating order, so that other load affects both. */
function compare(name: string, calls: number, work: (codec: Codec<unknown>, call: number) => unknown): Result {
  const rateOf = (codec: Codec<unknown>): number => {
    const before = process.cpuUsage()
    for (let call = 0; call < calls; call++) work(codec, call)
    const { user, system } = process.cpuUsage(before)
    return (calls * 1e6) / (user + system)
  }
  const rounds = Array.from({ length: ROUNDS }, (_, round) =>
    round % 2 === 0 ? { ours: rateOf(CURRENT), baseline: rateOf(PREVIOUS) } : { baseline: rateOf(PREVIOUS), ours: rateOf(CURRENT) },
  )
  const middle = rounds.toSorted((a, b) => a.ours / a.baseline - b.ours / b.baseline)[ROUNDS >> 1] as (typeof rounds)[number]
  return ratioResult({ name, ...middle, unit: 'values/CPU-s', against: 'json() of 0.4.0', budget: '≥ 0.90', atLeast: 0.9 })
}
