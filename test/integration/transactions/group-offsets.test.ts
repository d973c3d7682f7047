/** Offsets in transactions, through the gRPC API of groups and Kafka's TxnOffsetCommit. */
import type * as grpc from '@grpc/grpc-js'
import { beforeAll, describe, expect, it } from 'vitest'
import { CONSUMER_GROUP_HEARTBEAT } from '../../../broker/transport/kafka/schemas/groups.ts'
import {
  CommitOffsetsRequest,
  FetchOffsetsRequest,
  GroupsService,
  HeartbeatIntent,
  HeartbeatRequest,
  ResetOffsetsRequest,
} from '../../../protocol/gen/tidemark/v1/groups.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import type { TestNode } from '../cluster-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES, type User } from '../topologies.ts'
import { allowTransactions, CODE, KEY_TYPE, RawProducer, untilFinal } from './kafka-support.ts'
import { rawCall, RawTransaction, retried } from './support.ts'

const settings = { transactions: { timeoutMaxMs: 900_000, statePartitions: 2 } }

interface StageOptions {
  readonly epoch?: number
  readonly requireStable?: boolean
  readonly rewind?: boolean
  readonly user?: User | undefined
  /** False leaves the group out of the transaction's participants, so that it gets no marker. */
  readonly isListed?: boolean
}

/** A group that reads the topic with its own name. */
class RawGroup {
  readonly #cluster: Deployment
  readonly #group: string
  #member = { memberId: '', assignedEpoch: 0 }

  constructor(cluster: Deployment, group: string) {
    this.#cluster = cluster
    this.#group = group
  }

  static async create(cluster: Deployment, name: string, partitions = 1): Promise<RawGroup> {
    await cluster.createTopic(name, { partitions })
    return new RawGroup(cluster, name)
  }

  async coordinator(): Promise<TestNode> {
    const { nodes } = this.#cluster
    const node = nodes.find(({ running }) => running !== undefined) as TestNode
    const { coordinators } = await rawCall(this.#cluster, GroupsService.findCoordinators, { groups: [this.#group] }, { node })
    return nodes.find(({ nodeId }) => nodeId === coordinators[0]?.nodeId) ?? node
  }

  async join(): Promise<void> {
    const request = fromPartial(HeartbeatRequest, { group: this.#group, memberId: 'member', topics: [this.#group] })
    const { assignment } = await retried(() => this.#call(GroupsService.heartbeat, request))
    this.#member = { memberId: 'member', assignedEpoch: assignment[0]?.assignedEpoch as number }
  }

  async leave(): Promise<void> {
    await retried(() =>
      this.#call(
        GroupsService.heartbeat,
        fromPartial(HeartbeatRequest, { group: this.#group, memberId: 'member', intent: HeartbeatIntent.LEAVE }),
      ),
    )
  }

  /** Stages one offset per partition, starting with partition 0, in one attempt. */
  async stageOnce(tx: RawTransaction, offsets: readonly number[], options: StageOptions = {}) {
    const { epoch = tx.epoch, requireStable = false, rewind = false, user, isListed = true } = options
    const [group, { memberId, assignedEpoch }] = [this.#group, this.#member]
    const partitions = offsets.map((offset, partition) => ({ topic: group, partition, offset, assignedEpoch }))
    const transaction = { producerId: tx.producerId, epoch, requireStable }
    const request = fromPartial(CommitOffsetsRequest, { group, memberId, partitions, rewind, transaction })
    if (isListed) tx.participants = [{ group, topic: '', topicId: '', partitions: [], delayedBatches: [], runs: [] }]
    return (await this.#call(GroupsService.commitOffsets, request, user)).partitions.map(({ error, offset }) => error?.code ?? offset)
  }

  stage(tx: RawTransaction, offsets: readonly number[], options: StageOptions = {}) {
    return retried(() => this.stageOnce(tx, offsets, options))
  }

  /** The member's request for its start offset, in one attempt. */
  async startOffset(): Promise<number | undefined> {
    const { memberId, assignedEpoch } = this.#member
    const request = fromPartial(FetchOffsetsRequest, { group: this.#group, memberId, partitions: [{ topic: this.#group, assignedEpoch }] })
    return (await this.#call(GroupsService.fetchOffsets, request)).partitions[0]?.offset
  }

  /** Shifts the committed offsets by one record, in one attempt. */
  shiftOnce(dryRun: boolean) {
    const request = { group: this.#group, topics: [{ topic: this.#group }], target: { $case: 'shift', value: 1 } as const, dryRun }
    return this.#call(GroupsService.resetOffsets, fromPartial(ResetOffsetsRequest, request))
  }

  async committed(): Promise<number[]> {
    return (await this.#cluster.admin.admin.groups.offsets(this.#group)).map(({ offset }) => Number(offset))
  }

  async #call<Request, Response>(method: grpc.MethodDefinition<Request, Response>, request: Request, user = this.#cluster.user) {
    return rawCall(this.#cluster, method, request, { node: await this.coordinator(), user })
  }
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings, limits: { groupOffsetsMax: 20 } })
    return () => cluster.close()
  })

  it('commits pending offsets with the transaction, and refuses a request that arrives after the marker', async () => {
    const [group, tx] = [await RawGroup.create(cluster, 'a', 2), await RawTransaction.begin(cluster)]
    await group.stage(tx, [5, 6])
    expect(await group.committed()).toEqual([])
    await tx.commit()
    expect(await group.committed()).toEqual([5, 6])
    expect(await group.stage(tx, [7, 8])).toEqual([5, 6])
    await tx.abort()
    for (const epoch of [0, 1]) await expect(group.stage(tx, [9], { epoch })).rejects.toMatchObject({ code: 'INVALID_PRODUCER_EPOCH' })
    expect(await group.committed()).toEqual([5, 6])
  })

  it('makes a member, and a request that requires stable offsets, wait for the outcome', async () => {
    const group = await RawGroup.create(cluster, 'b')
    const [tx, other] = await Promise.all([RawTransaction.begin(cluster), RawTransaction.begin(cluster)])
    await group.join()
    await group.stage(tx, [5])
    await Promise.all([
      expect(group.startOffset()).rejects.toMatchObject({ code: 'UNSTABLE_OFFSET_COMMIT', retriable: true }),
      expect(group.stageOnce(other, [6], { requireStable: true })).rejects.toMatchObject({ code: 'CONCURRENT_TRANSACTIONS' }),
    ])
    expect((await Promise.all([retried(() => group.startOffset()), tx.commit()]))[0]).toBe(5)
    expect(await group.stage(other, [6], { requireStable: true })).toEqual([5])
    await other.abort()
  })

  it.skipIf(isSecured)(
    'aborts the offsets of a transaction that did not list the group, before it stages those of the next one',
    async () => {
      const [group, tx] = [await RawGroup.create(cluster, 'c', 2), await RawTransaction.begin(cluster)]
      await group.stage(tx, [5, 5], { isListed: false })
      await tx.commit()
      await group.stage(tx, [3])
      await tx.commit()
      expect(await group.committed()).toEqual([3])
    },
  )

  it('resets an offset only after its open transaction has ended', async () => {
    const [group, tx] = [await RawGroup.create(cluster, 'r'), await RawTransaction.begin(cluster)]
    await cluster.tm.producer().send(
      'r',
      Array.from({ length: 9 }, () => ({ value: 'input' })),
    )
    await group.stage(tx, [5])
    await Promise.all(
      [true, false].map((dryRun) => expect(group.shiftOnce(dryRun)).rejects.toMatchObject({ code: 'UNSTABLE_OFFSET_COMMIT' })),
    )
    const [results] = await Promise.all([
      cluster.tm.admin.groups.resetOffsets('r', { shift: 1 }, { topics: [{ topic: 'r' }] }),
      tx.commit(),
    ])
    expect(results).toMatchObject([{ previous: 5n, offset: 6n }])
  })

  it('drops pending offsets when the offsets or the group are deleted', async () => {
    const [group, tx] = [await RawGroup.create(cluster, 'd'), await RawTransaction.begin(cluster)]
    const { groups } = cluster.admin.admin
    for (const remove of [() => groups.deleteOffsets('d', [{ topic: 'd' }]), () => groups.delete('d')]) {
      await group.stage(tx, [5])
      await remove()
      await tx.commit()
      expect(await group.committed()).toEqual([])
    }
    expect((await groups.list()).map((one) => one.group)).not.toContain('d')
  })

  it('fences a Kafka producer by the epoch of its KIP-848 member, and merges the requests of one transaction', async () => {
    const [group] = await Promise.all([RawGroup.create(cluster, 'k'), cluster.createTopic('k2'), allowTransactions(cluster)])
    const producer = await RawProducer.start(cluster, 'k')
    const client = await producer.connection(await producer.coordinator('k', KEY_TYPE.group))
    const member = { memberId: 'member', generationId: 0 }
    const join = { groupId: 'k', memberId: 'member', memberEpoch: 0, rebalanceTimeoutMs: 60_000, subscribedTopicNames: ['k'] }
    await untilFinal(async () => {
      const { errorCode, memberEpoch } = await client.ask(CONSUMER_GROUP_HEARTBEAT, 1, { ...join, topicPartitions: [] })
      member.generationId = memberEpoch
      return errorCode
    })
    await producer.addGroup('k')
    expect([
      await producer.commitOffset('k', 'k', 5, member),
      await producer.commitOffset('k', 'k2', 6),
      await producer.commitOffset('k', 'k', 7, { ...member, generationId: member.generationId + 1 }),
      await producer.commitOffset('k', 'k', 8, { ...member, memberId: 'gone' }),
      await producer.end('commit'),
    ]).toEqual([CODE.none, CODE.none, CODE.illegalGeneration, CODE.unknownMember, CODE.none])
    expect(await group.committed()).toEqual([5, 6])
  })

  it.runIf(isSecured)(
    "aborts a transaction whose member leaves, unless the offsets were staged with another user's producer id",
    async () => {
      const grants = [
        { operation: 'read', group: '*' },
        { operation: 'read', topic: '*' },
      ] as const
      const other = await cluster.createUser('other', grants)
      const stateAfterLeaving = async (name: string, user: User | undefined): Promise<string> => {
        const [group, tx] = [await RawGroup.create(cluster, name), await RawTransaction.begin(cluster)]
        await group.join()
        await group.stage(tx, [5], { user })
        await group.leave()
        const described = () => cluster.admin.admin.transactions.describe({ producerId: tx.producerId })
        await expect.poll(async () => (await described()).lastCause ?? (await described()).participants[0]).toBeDefined()
        return tx.commit().then(
          () => 'committed',
          async () => (await described()).lastCause as string,
        )
      }
      expect(await stateAfterLeaving('own', cluster.user)).toBe('abandoned')
      expect(await stateAfterLeaving('foreign', other)).toBe('committed')
    },
  )

  it('stages nothing for an invalid, unauthorized or oversized request', async () => {
    const [group, tx] = [await RawGroup.create(cluster, 'e'), await RawTransaction.begin(cluster)]
    expect(await group.stage(tx, [5, 5])).toEqual([0, 'UNKNOWN_PARTITION'])
    await expect(group.stage(tx, [5], { rewind: true })).rejects.toThrow('cannot move backwards')
    await expect(group.stage(tx, [5], { epoch: 32_767 })).rejects.toThrow('must be from 0 to 32766')
    await expect(group.stage(tx, Array<number>(21).fill(1))).rejects.toThrow('more than 20 offsets in open transactions')
    if (isSecured) {
      const [stranger, reader] = [
        await cluster.createUser('stranger'),
        await cluster.createUser('reader', [{ operation: 'read', group: 'e' }]),
      ]
      await expect(group.stage(tx, [5], { user: stranger })).rejects.toMatchObject({ code: 'GROUP_AUTHORIZATION_FAILED' })
      expect(await group.stage(tx, [5], { user: reader })).toEqual(['TOPIC_AUTHORIZATION_FAILED'])
    }
    await tx.commit()
    expect(await group.committed()).toEqual([])
  })
})

it('a new coordinator commits the pending offsets that it inherits, and aborts those whose transaction has ended', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true, settings })
  const group = await RawGroup.create(cluster, 'g', 2)
  const [open, ended] = await Promise.all([RawTransaction.begin(cluster), RawTransaction.begin(cluster)])
  await group.join()
  await group.stage(ended, [9, 9], { isListed: false })
  await ended.commit()
  await open.heartbeat()
  await group.stage(open, [5])
  await (await group.coordinator()).stop()
  await open.commit()
  expect(await retried(() => group.startOffset())).toBe(5)
  expect(await group.committed()).toEqual([5])
})
