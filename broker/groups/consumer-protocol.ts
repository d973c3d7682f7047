/**
 * Encodes and decodes the subscriptions and assignments that Kafka consumers embed in classic group requests (protocol type `consumer`).
 * Pure.
 *
 * The coordinator does not assign partitions from them. It uses them to describe groups and to keep the offsets of subscribed topics. Newer
 * versions of the format only append fields, so trailing bytes are ignored. Malformed input decodes as an empty list.
 */

export const CONSUMER_PROTOCOL = 'consumer'

export interface AssignedTopic {
  readonly topic: string
  readonly partitions: readonly number[]
}

/** The topics that a member subscribes to. */
export function readSubscription(metadata: Buffer): string[] {
  return read(metadata, (reader) => reader.array(() => reader.string()))
}

export function readAssignment(assignment: Buffer): AssignedTopic[] {
  return read(assignment, (reader) => reader.array(() => ({ topic: reader.string(), partitions: reader.array(() => reader.int32()) })))
}

export function writeSubscription(topics: readonly string[]): Buffer {
  return Buffer.concat([VERSION_0, int32(topics.length), ...topics.map(text), NO_USER_DATA])
}

export function writeAssignment(assigned: readonly AssignedTopic[]): Buffer {
  const topics = assigned.map(({ topic, partitions }) => Buffer.concat([text(topic), int32(partitions.length), ...partitions.map(int32)]))
  return Buffer.concat([VERSION_0, int32(assigned.length), ...topics, NO_USER_DATA])
}

const VERSION_0 = Buffer.alloc(2)
const NO_USER_DATA = int32(-1)

function int32(value: number): Buffer {
  const bytes = Buffer.alloc(4)
  bytes.writeInt32BE(value)
  return bytes
}

function text(value: string): Buffer {
  const bytes = Buffer.from(value)
  const length = Buffer.alloc(2)
  length.writeInt16BE(bytes.length)
  return Buffer.concat([length, bytes])
}

function read<Element>(bytes: Buffer, topicsOf: (reader: Reader) => Element[]): Element[] {
  if (bytes.length === 0) return []
  try {
    const reader = new Reader(bytes)
    return topicsOf(reader)
  } catch (error) {
    if ((error as Error).name === 'RangeError') return []
    throw error
  }
}

/** Reads the fields of an encoded subscription or assignment. Its methods throw a `RangeError` if the input is truncated. */
class Reader {
  readonly #bytes: Buffer
  /** The read position. It starts after the 2-byte version field. */
  #position = 2

  constructor(bytes: Buffer) {
    this.#bytes = bytes
  }

  int32(): number {
    const value = this.#bytes.readInt32BE(this.#position)
    this.#position += 4
    return value
  }

  string(): string {
    const start = this.#position + 2
    const end = start + Math.max(0, this.#bytes.readInt16BE(this.#position))
    if (end > this.#bytes.length) throw new RangeError('string length exceeds the buffer')
    this.#position = end
    return this.#bytes.toString('utf8', start, end)
  }

  array<Element>(next: () => Element): Element[] {
    const elements: Element[] = []
    for (let left = this.int32(); left > 0; left--) elements.push(next())
    return elements
  }
}
