/**
 * A client of a chaos run that speaks Kafka's protocol, as a process: `node kafka-client.ts <settings as JSON>`. It does what `client.ts` does, and writes
 * it down in the same form.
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

/** How a library is used. */
export interface KafkaClients {
  openProducer(settings: ClientSettings, isIdempotent: boolean): Promise<KafkaProducer>
  /** Follows the topic as a member of a group until told to stop; rejects when the library gives up. */
  join(life: Life): Promise<void>
}

const LIBRARIES: Readonly<Record<KafkaLibrary, () => Promise<KafkaClients>>> = {
  kafkajs: async () => (await import('./kafkajs-clients.ts')).KAFKAJS,
  platformatic: async () => (await import('./platformatic-clients.ts')).PLATFORMATIC,
}

const KEYS = 40
const RECORDS_PER_SEND = 4
/** Sends under way at most, of a producer that may write copies. */
const WINDOW = 5
const AGAIN_MS = 500

const settings = JSON.parse(process.argv[2] ?? '') as ClientSettings
const { role, group, library = 'kafkajs' } = settings
if (role === 'producer') {
  // The first of each library writes once.
  const idempotent = settings.index === 0
  await lead(settings, { op: 'start', role, idempotent, library }, (life) => produce(life, idempotent))
} else await lead(settings, { op: 'start', role: 'member', group, library }, follow)

/**
 * An idempotent producer has one send under way: both libraries number a batch anew that comes after one that failed, and what the node has under that number
 * may be the other. After a failure it is another producer, for the same reason.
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
