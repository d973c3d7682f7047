/** Prints the batches that `consume` reads. */
import type { Message, Tidemark } from '../../client/index.ts'
import { Filter } from '../../protocol/records/filter.ts'
import { write } from '../terminal/output.ts'
import type { Render } from './consume-format.ts'

type Bytes = Message<Buffer, Buffer>

export interface PrintFlags {
  readonly filter?: readonly string[]
  readonly skipMalformed?: boolean
  readonly decode?: boolean
  readonly registry?: string
}

export interface Printer {
  /** The conditions that the consumer must apply. `print` applies the others. */
  readonly filter: readonly string[]
  /** Prints at most `most` records, and returns them. */
  readonly print: (messages: readonly Bytes[], most: number) => Promise<readonly Bytes[]>
}

/** Decoded records can be much larger than their batch. */
const BUFFERED_BYTES_MAX = 1024 * 1024

export async function printerOf(tm: Tidemark, flags: PrintFlags, render: Render): Promise<Printer> {
  const { filter = [], skipMalformed = false, decode = false, registry } = flags
  const others = new Filter(filter).withoutFields().conditions
  const conditions = filter.filter((condition) => !others.includes(condition))
  if (!decode && conditions.length === 0) return { filter, print: (messages, most) => printAll(messages.slice(0, most), render) }
  const { RecordDecoder } = await import('./consume-decode.ts')
  const decoder = new RecordDecoder(tm, { registry, conditions, skipsMalformed: skipMalformed, printsDecoded: decode })
  const print: Printer['print'] = async (messages, most) => {
    const printed: Bytes[] = []
    const output: Buffer[] = []
    let bytes = 0
    try {
      for (const message of messages) {
        const decoded = await decoder.select(message)
        if (decoded === undefined) continue
        const text = render(message, decoded)
        output.push(text)
        if (printed.push(message) >= most) break
        bytes += text.length
        if (bytes < BUFFERED_BYTES_MAX) continue
        bytes = 0
        await write(Buffer.concat(output.splice(0)))
      }
    } finally {
      await write(Buffer.concat(output))
    }
    return printed
  }
  return { filter: others, print }
}

async function printAll(messages: readonly Bytes[], render: Render): Promise<readonly Bytes[]> {
  await write(Buffer.concat(messages.map((message) => render(message))))
  return messages
}
