/** The fetch requests of one follower to one leader, with stub partitions and a stub network. */
import { expect, it } from 'vitest'
import type { Partition } from '../../../../broker/partitions/partition.ts'
import { NetworkReplicaChannel } from '../../../../broker/partitions/replication/replica-channel.ts'
import {
  type FollowerNode,
  ReplicaFetcher,
  ReplicaFetchers,
  type ReplicaStreamEvents,
} from '../../../../broker/partitions/replication/replica-fetcher.ts'
import { PeerChannels } from '../../../../controller/peers/peer-channels.ts'
import type { ReplicaFetchRequest } from '../../../../protocol/gen/tidemark/v1/replica.ts'
import type { ReplicaFetchResultMessage } from '../../../../protocol/grpc/replica-codec.ts'
import { nodeRuntime, silentLog } from '../../../../runtime/node.ts'
import { chanceOf } from '../../../support/random.ts'
import { VirtualTime } from '../../../sim/virtual-time.ts'

function followed(partition: number): { readonly partition: Partition; readonly log: { writtenOffset: number; logEndOffset: number } } {
  const log = { logStartOffset: 0, logEndOffset: 0, writtenOffset: 0, flushedOffset: 0, leaderEpochs: { latest: -1 } }
  const stand = {
    topic: 'orders',
    topicId: 'AAAAAAAAAAAAAAAAAAAAAA',
    partition,
    leaderEpoch: 0,
    metadata: { leader: 2, isr: [2, 1] },
    isChanging: false,
    log,
    toldHighWatermark() {},
  }
  return { partition: stand as unknown as Partition, log }
}

function follower(time: VirtualTime, open: FollowerNode['channel']['open']): FollowerNode {
  return {
    nodeId: 1,
    clusterId: () => 'c',
    nodeEpoch: () => 1,
    runtime: { clock: time, timers: time, random: { float: chanceOf(1), bytes: Buffer.alloc }, log: silentLog },
    channel: { open },
    throttle: { grant: () => undefined, revision: 0 },
    truncate: () => Promise.resolve(),
    reset: () => Promise.resolve(),
  }
}

it('continues with the other partitions when a partition with a pending write changes leader', async () => {
  const time = new VirtualTime()
  const sent: ReplicaFetchRequest[] = []
  let events: ReplicaStreamEvents | undefined
  const fetcher = new ReplicaFetcher(
    2,
    follower(time, (_nodeId, told) => {
      events = told
      return { send: (request) => void sent.push(request), close() {} }
    }),
  )
  const [stays, goes] = [followed(0), followed(1)]
  fetcher.follow(stays.partition)
  fetcher.follow(goes.partition)
  await time.advance(1)
  expect(sent.map(({ partitions }) => partitions.map(({ partition }) => partition))).toEqual([[0, 1]])
  // The response arrives, and its records for the partition `goes` are still being written.
  goes.log.logEndOffset = 1
  fetcher.progressed(goes.partition)
  events?.received({ correlationId: sent[0]?.correlationId ?? 0, error: undefined, hasSession: false, partitions: [] })
  await time.advance(1)
  expect(sent).toHaveLength(1)
  fetcher.unfollow(goes.partition)
  await time.advance(1)
  expect(sent.slice(1).map(({ partitions }) => partitions.map(({ partition }) => partition))).toEqual([[0]])
  fetcher.close()
})

/** A fetcher whose leader confirms the session in responses that take 20 ms, and whose partitions are outside the ISR. */
function catchingUp() {
  const time = new VirtualTime()
  const sent: ReplicaFetchRequest[] = []
  const throttle = { grantCount: 0, revision: 0, isSet: false }
  const node = follower(time, (_nodeId, events) => ({
    send(request) {
      sent.push(request)
      time.after(20, () => events.received({ correlationId: request.correlationId, error: undefined, hasSession: true, partitions: [] }))
    },
    close() {},
  }))
  const grant = () => {
    throttle.grantCount++
    return throttle.isSet ? { bytes: 7, waitMs: 0, charge() {} } : undefined
  }
  const fetcher = new ReplicaFetcher(2, { ...node, throttle: Object.assign(throttle, { grant }) })
  const follow = (number: number): void => fetcher.follow(Object.assign(followed(number).partition, { metadata: { leader: 2, isr: [2] } }))
  return { time, sent, throttle, fetcher, follow }
}

it('does work in proportion to the number of partitions that are opened one after the other', async () => {
  const { time, sent, throttle, fetcher, follow } = catchingUp()
  for (let number = 0; number < 2000; number++) {
    follow(number)
    await time.advance(1)
  }
  await time.advance(50)
  const listed = sent.flatMap(({ partitions }) => partitions.map(({ partition }) => partition))
  expect(new Set(listed).size).toBe(2000)
  // The first 100 fetches are full ones, which list 5,050 partitions.
  expect(Math.max(listed.length, throttle.grantCount)).toBeLessThan(8000)
  fetcher.close()
})

it('applies a throttle that is set later to an unchanged partition outside the ISR', async () => {
  const { time, sent, throttle, fetcher, follow } = catchingUp()
  follow(0)
  await time.advance(100)
  Object.assign(throttle, { isSet: true, revision: 1 })
  await time.advance(100)
  expect(sent.flatMap(({ partitions }) => partitions.map(({ throttledMaxBytes }) => throttledMaxBytes))).toEqual([undefined, 7])
  fetcher.close()
})

it('on a slow link, the timeout for a large batch grows with each attempt and the fetch size shrinks', async () => {
  const time = new VirtualTime()
  const asked: { readonly request: ReplicaFetchRequest; readonly atMs: number }[] = []
  let events: ReplicaStreamEvents | undefined
  const fetcher = new ReplicaFetcher(
    2,
    follower(time, (_nodeId, told) => {
      events = told
      return { send: (request) => void asked.push({ request, atMs: time.monotonic() }), close() {} }
    }),
  )
  fetcher.follow(followed(0).partition)
  for (const waitMs of [5000, 10_000, 20_000]) await time.advance(waitMs + 3000)
  const waits = asked.slice(1).map(({ atMs }, index) => Math.floor((atMs - (asked[index]?.atMs ?? 0)) / 5000) * 5000)
  expect(waits).toEqual([5000, 10_000, 20_000])
  // The response takes thirty seconds. Its batch is for a partition that is not followed, because only the duration matters here.
  await time.advance(30_000)
  const last = asked.at(-1)?.request
  const batches = [Buffer.alloc(1_000_000)]
  const result = { topicId: '', partition: 9, highWatermark: 0, logStartOffset: 0, batches } as unknown as ReplicaFetchResultMessage
  events?.received({ correlationId: last?.correlationId ?? 0, error: undefined, hasSession: false, partitions: [result] })
  await time.advance(1)
  const next = asked.at(-1)?.request
  expect(next?.correlationId).not.toBe(last?.correlationId)
  expect(next?.maxBytes).toBeLessThan(40_000)
  fetcher.close()
})

it('a partition that finishes opening after its node has stopped following is not fetched', async () => {
  const time = new VirtualTime()
  const asked: number[] = []
  const fetchers = new ReplicaFetchers(
    follower(time, (nodeId) => {
      asked.push(nodeId)
      return { send() {}, close() {} }
    }),
  )
  fetchers.review(followed(0).partition)
  await time.advance(1)
  expect(asked).toEqual([2])
  fetchers.close()
  fetchers.review(followed(1).partition)
  await time.advance(1)
  expect(asked).toEqual([2])
})

it('a stream opened after the node has closed its connections fails without affecting anything else', async () => {
  const channels = new PeerChannels(nodeRuntime().clock)
  channels.close()
  const channel = new NetworkReplicaChannel({
    addressOf: () => ({ host: '127.0.0.1', port: 1 }),
    channels,
    credentials: undefined,
  })
  const broken = new Promise((resolve) => channel.open(2, { received() {}, broken: resolve }))
  expect(await broken).toMatchObject({ code: 'SHUTTING_DOWN' })
})
