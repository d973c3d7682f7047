/** `decode=true`: replaces framed keys and values with JSON while a response is written, so that little of that JSON is in memory. */
import { schemaNote } from '../../../schemas/framing.ts'
import type { Broker } from '../../broker.ts'
import type { ReadLease } from '../../limits/read-memory.ts'
import { type Decoded, type DecodeOptions, frameIn } from '../../records/framed-records.ts'
import type { Content, Text } from './record-text.ts'

/** Longer JSON is charged to the read memory while it is written. */
const UNCHARGED_LENGTH_MAX = 256 * 1024

/** Decodes the next record, and passes it to `format`. Call it once for each record, and await each call before the next. */
export type NextText = (format: (content: Content) => Text) => Promise<Text>

export function decodeInOrder(broker: Broker, records: readonly Content[], lease: ReadLease, options: DecodeOptions): NextText {
  async function* decodePart(part: 'key' | 'value'): AsyncGenerator<Partial<Content>, undefined> {
    const frames = records.map((record) => frameIn(record, part))
    const framed = frames.filter((frame) => frame !== undefined)
    let results: AsyncGenerator<Decoded> | undefined
    for (const frame of frames) {
      if (frame === undefined) yield {}
      else {
        results ??= broker.decoder.decode(framed, { ...options, namesBranches: true })
        const decoded = admit(lease, (await results.next()).value as Decoded)
        yield { [`${part}Schema`]: schemaNote(frame.id, decoded), ...('json' in decoded && { [part]: Buffer.from(decoded.json) }) }
      }
    }
  }
  const [keys, values] = [decodePart('key'), decodePart('value')]
  let at = 0
  return async (format) => {
    const { key, value, headers } = records[at++] as Content
    const changes = { ...(await keys.next()).value, ...(await values.next()).value }
    const text = format({ key, value, headers, ...changes })
    return typeof text === 'string' ? text : charged(lease, (changes.key?.length ?? 0) + (changes.value?.length ?? 0), text)
  }
}

function admit({ memory }: ReadLease, decoded: Decoded): Decoded {
  const length = 'json' in decoded ? decoded.json.length : 0
  return length <= UNCHARGED_LENGTH_MAX || memory.makeRoom(0) ? decoded : { error: memory.budget.refuse(length) }
}

function* charged(lease: ReadLease, bytes: number, pieces: Iterable<string>): Generator<string> {
  lease.resize(lease.bytes + bytes)
  try {
    yield* pieces
  } finally {
    lease.resize(Math.max(0, lease.bytes - bytes))
  }
}
