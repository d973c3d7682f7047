/** Producers and consumer group members for the chaos test, implemented with @platformatic/kafka. */
import { Consumer, type MessagesStream, Producer, stringDeserializers, stringSerializers } from '@platformatic/kafka'
import type { ClientSettings } from './client-process.ts'
import type { KafkaClients } from './kafka-client.ts'
import { codeOf } from './kafka-errors.ts'

function reach({ addresses, name }: ClientSettings) {
  return {
    clientId: name,
    bootstrapBrokers: [...addresses],
    timeout: 5000,
    requestTimeout: 10_000,
    connectTimeout: 3000,
    retries: 10,
    retryDelay: 500,
  }
}

/**
 * Closes a consumer even if its LeaveGroup request fails. The library would otherwise restore the membership. The consumer could then rejoin
 * without topics and, as the leader of the group, assign no partitions to its successor.
 */
async function closeForGood(consumer: Pick<Consumer, 'close' | 'memberId'>): Promise<void> {
  try {
    await consumer.close(true)
  } catch (error) {
    // Without a member id, the library sends no LeaveGroup request.
    consumer.memberId = null
    await consumer.close(true)
    throw error
  }
}

/**
 * If the consumer is closed during its join, the stream emits an error before a promise could deliver it, so this uses a callback. Iterating
 * the stream still throws that error.
 */
function openStream(consumer: Consumer<string, string, string, string>, topic: string) {
  return new Promise<MessagesStream<string, string, string, string>>((resolve, reject) =>
    consumer.consume(
      { topics: [topic], mode: 'committed', fallbackMode: 'earliest', autocommit: false, maxWaitTime: 200 },
      (error, stream) => (stream ? resolve(stream.on('error', () => {})) : reject(error as Error)),
    ),
  )
}

export const PLATFORMATIC: KafkaClients = {
  openProducer(settings, isIdempotent) {
    const producer = new Producer({ ...reach(settings), serializers: stringSerializers, idempotent: isIdempotent })
    const { topic } = settings
    return Promise.resolve({
      async send(partition: number, records) {
        // Set `acks` on each send: the library ignores it in the producer's options, and defaults to 1 for a non-idempotent producer.
        const { offsets } = await producer.send({ acks: -1, messages: records.map((record) => ({ ...record, topic, partition })) })
        return Number(offsets?.[0]?.offset)
      },
      close: () => producer.close(),
    })
  },

  async join({ settings, history, stop, nextId }) {
    const { topic, group } = settings
    const consumer = new Consumer({
      ...reach(settings),
      groupId: group,
      clientRack: settings.rack ?? '',
      deserializers: stringDeserializers,
      sessionTimeout: 3000,
      heartbeatInterval: 500,
      rebalanceTimeout: 5000,
    })
    let opened: { readonly offsetsToFetch: Map<string, bigint>; destroy(): void } | undefined
    const taken = new Set<number>()
    let joined = { generationId: -1, partitions: new Set<number>() }
    consumer.on('consumer:group:join', ({ generationId = -1, assignments = [] }) => {
      joined = { generationId, partitions: new Set(assignments.flatMap(({ partitions }) => partitions)) }
      taken.clear()
      // The library rewinds only the partitions that have a committed offset, and would not fetch the discarded records of the others again.
      opened?.offsetsToFetch.clear()
      history.write({ op: 'join', epoch: generationId })
    })
    let isClosed = false
    const close = (): void => {
      isClosed = true
      // Without an active membership, `close` leaves the stream open, and its next fetch throws a TypeError.
      opened?.destroy()
      void closeForGood(consumer).catch(() => {})
    }
    // The consumer emits an error when a rejoin has exhausted its retries, as during an outage. It then sends no more heartbeats.
    let failure: Error | undefined
    consumer.on('error', (error: Error) => {
      failure ??= error
      close()
    })
    stop.addEventListener('abort', close, { once: true })
    try {
      const stream = await openStream(consumer, topic)
      opened = stream
      if (isClosed) stream.destroy()
      for await (const message of stream) {
        const { partition, value, metadata } = message
        const epoch = (metadata as { readonly consumer: { readonly generationId: number } }).consumer.generationId
        // Skip records fetched with an earlier assignment, because another member may own the partition now. The library labels them with
        // the generation at the time of the response, which changes before the new assignment arrives.
        if (epoch !== consumer.generationId || epoch !== joined.generationId || !joined.partitions.has(partition)) continue
        const offset = Number(message.offset)
        if (!taken.has(partition)) history.write({ op: 'take', at: [partition, offset], epoch })
        taken.add(partition)
        history.write({ op: 'poll', partition, epoch, records: [[offset, value]] })
        const id = nextId()
        history.write({ op: 'commit', type: 'invoke', id, at: [partition, offset + 1] })
        void Promise.resolve(message.commit()).then(
          () => history.write({ op: 'commit', type: 'ok', id }),
          (caught: unknown) => history.write({ op: 'commit', type: 'info', id, error: codeOf(caught) }),
        )
      }
    } catch (error) {
      if (!isClosed || (error as NodeJS.ErrnoException).code !== 'ERR_STREAM_PREMATURE_CLOSE') throw error
    } finally {
      stop.removeEventListener('abort', close)
      await closeForGood(consumer)
    }
    if (failure !== undefined) throw failure
  },
}
