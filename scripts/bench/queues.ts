/** Queue throughput: records sent, leased and acknowledged per second, with fsync. The workers use the gRPC API directly. */
import * as grpc from '@grpc/grpc-js'
import type { Tidemark } from '../../client/index.ts'
import { JobOutcome, QueuesService, WorkRequest, type WorkResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import { fromPartial } from '../../test/support/partial-messages.ts'
import { type Case, measured, medianOf, ratioResult, timed, withCost, withNode } from './harness.ts'
import { valuesOf } from './workload.ts'

const RUNS = 3
const RECORDS = 100_000
const WORKERS = 100
const AT_ONCE = 10
const RECORD_BYTES = 200

export const queue: Case = {
  name: 'queue',
  run: async () => [
    await withNode(async (tm, node) => {
      const client = new grpc.Client(node.address, grpc.credentials.createInsecure())
      let run = 0
      const once = async (isWorkedOn: boolean): Promise<number> => {
        const topic = `t${run++}`
        await tm.admin.createTopic(topic, { partitions: 1 })
        const ms = await timed(() => Promise.all([sendAll(tm, topic), isWorkedOn && workOff(client, topic)]))
        return (RECORDS / ms) * 1000
      }
      try {
        await once(true)
        const { done, figures } = await withCost([node.pid], { count: RUNS * RECORDS, bytes: RECORD_BYTES }, () =>
          measured(RUNS, () => once(true)),
        )
        return ratioResult({
          name: `queue: send, lease, acknowledge; ${WORKERS} workers, ${AT_ONCE} at a time`,
          ...done,
          baseline: await medianOf(RUNS, () => once(false)),
          unit: 'records/s',
          against: 'the same records sent, and nobody works on them',
          figures,
        })
      } finally {
        client.close()
      }
    }),
  ],
}

async function sendAll(tm: Tidemark, topic: string): Promise<void> {
  const producer = tm.producer()
  const [value] = valuesOf(RECORD_BYTES)
  for (let sent = 0; sent < RECORDS; sent += 1000) await Promise.all(Array.from({ length: 1000 }, () => producer.send(topic, { value })))
  await producer.close()
}

/** Runs `WORKERS` workers that lease and acknowledge jobs. Resolves when every record is acknowledged. */
async function workOff(client: grpc.Client, topic: string): Promise<void> {
  const { path, requestSerialize, responseDeserialize } = QueuesService.workStream
  let left = RECORDS
  const finished = Promise.withResolvers<void>()
  const streams = Array.from({ length: WORKERS }, (_, at) => {
    const stream = client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize)
    const ask = ({ jobs }: Pick<WorkResponse, 'jobs'>): void => {
      const settlements = jobs.map(({ offset, attempt }) => ({ offset, attempt, outcome: JobOutcome.DONE }))
      const wanted = { group: 'g', topic, worker: `w${at}`, maxJobs: AT_ONCE, maxWaitMs: 60_000 }
      stream.write(fromPartial(WorkRequest, { ...wanted, settlements }))
    }
    let heldCount = 0
    stream.on('data', (response: WorkResponse) => {
      if (response.error !== undefined) finished.reject(new Error(response.error.message))
      left -= heldCount - response.lost.length
      heldCount = response.jobs.length
      if (left === 0) finished.resolve()
      else ask(response)
    })
    stream.on('error', () => {})
    ask({ jobs: [] })
    return stream
  })
  await finished.promise
  for (const stream of streams) stream.cancel()
}
