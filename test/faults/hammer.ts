/** A consumer that floods one partition with one-byte fetches, with many requests in flight on several streams. */
import { createGrpcTransport } from '../../client/transport/grpc-transport.ts'
import { FetchRequest } from '../../protocol/gen/tidemark/v1/log.ts'
import { nodeClock } from '../../runtime/node.ts'
import { fromPartial } from '../support/partial-messages.ts'

const STREAMS = 8
const UNDER_WAY = 64

export interface Hammer {
  readonly answerCount: number
  /** Batch bytes received. */
  readonly byteCount: number
  close(): void
}

/** Starts the flood. `address` is the partition's leader. The fetches cycle through the offsets below `recordCount`. */
export function hammer(address: string, topic: string, recordCount: number): Hammer {
  const transport = createGrpcTransport(nodeClock)
  const counts = { answers: 0, bytes: 0 }
  let offset = 0
  const request = (): FetchRequest =>
    fromPartial(FetchRequest, { maxBytes: 1, partitions: [{ topic, maxBytes: 1, offset: offset++ % recordCount }] })
  for (let n = 0; n < STREAMS; n++) {
    const stream = transport.connection(address).openFetch({
      message({ partitions }) {
        counts.answers++
        for (const { batches, error } of partitions) counts.bytes += error === undefined ? batches.length : 0
        stream.send(request())
      },
      closed: () => {},
    })
    for (let ask = 0; ask < UNDER_WAY; ask++) stream.send(request())
  }
  return {
    get answerCount() {
      return counts.answers
    },
    get byteCount() {
      return counts.bytes
    },
    close: () => transport.close(),
  }
}
