/**
 * A Kafka protocol client of a chaos run, as a process: `node kafka-client.ts <settings as JSON>`. It runs the same producer and member
 * workloads as `client.ts`, and writes the same history format.
 */
import { type ClientSettings, type Life, lead, sleep } from './client-process.ts'
import type { KafkaLibrary } from './history.ts'
import { codeOf } from './kafka-errors.ts'
import { PARTITIONS } from './topics.ts'

export interface Sent {
  readonly key: string
  readonly value: string
}

export interface KafkaProducer {
  /** Writes records together to one partition. Resolves with the offset of the first. */
  send(partition: number, records: readonly Sent[]): Promise<number>
  close(): Promise<void>
}

/** An adapter for one Kafka client library. */
export interface KafkaClients {
  openProducer(settings: ClientSettings, isIdempotent: boolean): Promise<KafkaProducer>
  /** Consumes the topic as a group member until stopped. Rejects if the library exhausts its retries. */
  join(life: Life): Promise<void>
}

const LIBRARIES: Readonly<Record<KafkaLibrary, () => Promise<KafkaClients>>> = {
  kafkajs: async () => (await import('./kafkajs-clients.ts')).KAFKAJS,
  platformatic: async () => (await import('./platformatic-clients.ts')).PLATFORMATIC,
}

const KEYS = 40
const RECORDS_PER_SEND = 4
/** Maximum number of sends in flight for a non-idempotent producer. */
const WINDOW = 5
const AGAIN_MS = 500

const settings = JSON.parse(process.argv[2] ?? '') as ClientSettings
const { role, group, library = 'kafkajs' } = settings
if (role === 'producer') {
  // The first producer of each library is idempotent.
  const idempotent = settings.index === 0
  await lead(settings, { op: 'start', role, idempotent, library }, (life) => produce(life, idempotent))
} else await lead(settings, { op: 'start', role: 'member', group, library }, follow)

/**
 * Produces records until the process is stopped. A producer is replaced after a failure, and an idempotent one has only one send in flight.
 * Otherwise both libraries would reuse the sequence number of a failed batch for the next batch, although the node may have stored the
 * failed one.
 */
async function produce({ history, stop, process: name, nextId }: Life, isIdempotent: boolean): Promise<void> {
  const clients = await LIBRARIES[library]()
  const open = new Set<Promise<void>>()
  let producer: Promise<KafkaProducer> | undefined
  const send = async (ids: readonly number[]): Promise<void> => {
    const partition = Math.floor((ids[0] ?? 0) / RECORDS_PER_SEND) % PARTITIONS
    const records = ids.map((id) => ({ key: `k${id % KEYS}`, value: `${name}:${id}` }))
    for (const [index, { value }] of records.entries()) history.write({ op: 'send', type: 'invoke', id: ids[index] ?? -1, value })
    const used = (producer ??= clients.openProducer(settings, isIdempotent))
    try {
      const first = await (await used).send(partition, records)
      for (const [index, id] of ids.entries()) history.write({ op: 'send', type: 'ok', id, at: [partition, first + index] })
    } catch (caught) {
      for (const id of ids) history.write({ op: 'send', type: 'info', id, error: codeOf(caught) })
      if (producer === used) producer = undefined
      void used.then((failed) => failed.close()).catch(() => {})
      await sleep(AGAIN_MS, stop)
    }
  }
  while (!stop.aborted) {
    const sent: Promise<void> = send(Array.from({ length: RECORDS_PER_SEND }, nextId)).finally(() => open.delete(sent))
    open.add(sent)
    await sleep((RECORDS_PER_SEND * 1000) / settings.recordsPerSecond, stop)
    if (open.size >= (isIdempotent ? 1 : WINDOW)) await Promise.race(open)
  }
  await Promise.all(open)
  await (await producer)?.close()
}

async function follow(life: Life): Promise<void> {
  const clients = await LIBRARIES[library]()
  while (!life.stop.aborted) {
    try {
      await clients.join(life)
    } catch (caught) {
      life.history.write({ op: 'break', error: codeOf(caught) })
      await sleep(AGAIN_MS, life.stop)
    }
  }
}
