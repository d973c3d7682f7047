/** Kafka's transaction protocol, request by request: the states of a transaction, its error codes, and the admin APIs. */
import { beforeAll, describe, expect, it } from 'vitest'
import { INIT_PRODUCER_ID, PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import {
  ADD_PARTITIONS_TO_TXN,
  DESCRIBE_PRODUCERS,
  DESCRIBE_TRANSACTIONS,
  END_TXN,
  LIST_TRANSACTIONS,
  TXN_OFFSET_COMMIT,
  WRITE_TXN_MARKERS,
} from '../../../broker/transport/kafka/schemas/transactions.ts'
import { PARTICIPANTS_MAX } from '../../../protocol/transactions/limits.ts'
import { silentLog } from '../../../runtime/node.ts'
import type { TestNode } from '../cluster-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { allowTransactions, CODE, KEY_TYPE, RawProducer } from './kafka-support.ts'
import { committedValues } from './support.ts'

const PROTOCOLS = [
  { protocol: 'classic', isV2: false },
  { protocol: 'V2', isV2: true },
]

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let count = 0
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: { transactions: { timeoutMaxMs: 900_000, statePartitions: 2 } } })
    await allowTransactions(cluster)
    return () => cluster.close()
  })

  /** Creates a topic with two partitions. A test also uses its name as the transactional id and the group id. */
  async function newName(): Promise<string> {
    const name = `t${++count}`
    await cluster.createTopic(name, { partitions: 2 })
    return name
  }

  const expectValues = (topic: string, values: string[]) =>
    expect.poll(async () => (await committedValues(cluster.tm, topic)).sort()).toEqual(values)

  describe.each(PROTOCOLS)('$protocol', ({ isV2 }) => {
    it('commits and aborts records and offsets together', async () => {
      const name = await newName()
      const producer = await RawProducer.start(cluster, name, { isV2 })
      await producer.write(name, 'a')
      await producer.write(name, 'b', 1)
      await producer.stage(name, name, 1)
      expect(await committedValues(cluster.tm, name)).toEqual([])
      expect(await producer.fetchOffset(name, name)).toEqual({ errorCode: CODE.unstable, committedOffset: -1 })
      expect(await producer.fetchOffset(name, name, false)).toEqual({ errorCode: CODE.none, committedOffset: -1 })
      expect(await producer.end('commit')).toBe(CODE.none)
      await producer.write(name, 'aborted')
      await producer.stage(name, name, 2)
      expect(await producer.end('abort')).toBe(CODE.none)
      await producer.write(name, 'c')
      expect(await producer.end('commit')).toBe(CODE.none)
      expect(producer.epoch).toBe(isV2 ? 3 : 0)
      await expectValues(name, ['a', 'b', 'c'])
      expect(await producer.fetchOffset(name, name)).toEqual({ errorCode: CODE.none, committedOffset: 1 })
    })

    it('accepts a commit and its repetition from a second process, and refuses to change the outcome', async () => {
      const name = await newName()
      const producer = await RawProducer.start(cluster, name, { isV2 })
      expect(await producer.end('commit')).toBe(CODE.invalidState)
      await producer.write(name, 'a')
      expect(await producer.copy().end('commit')).toBe(CODE.none)
      expect(await producer.copy({ isV2: false }).end('commit')).toBe(CODE.none)
      expect(await producer.copy().end('abort')).toBe(CODE.invalidState)
      await expectValues(name, ['a'])
    })

    it('aborts the transaction of a fenced producer, and reports the fencing with the code of each request version', async () => {
      const name = await newName()
      const zombie = await RawProducer.start(cluster, name, { isV2 })
      await zombie.write(name, 'zombie')
      await zombie.stage(name, name, 1)
      const successor = await RawProducer.start(cluster, name, { isV2 })
      const oldVersions = [zombie.init(3), zombie.addPartition(name, { version: 1 }), zombie.addGroup(name, 1), zombie.end('commit', 1)]
      expect(await Promise.all(oldVersions)).toEqual(Array(4).fill(CODE.invalidEpoch))
      const newVersions = [zombie.init(4), zombie.addPartition(name, { version: 2 }), zombie.addGroup(name, 2), zombie.end('commit')]
      expect(await Promise.all(newVersions)).toEqual(Array(4).fill(CODE.fenced))
      expect(await zombie.end('abort')).toBe(CODE.fenced)
      for (const partition of [0, 1]) expect(await zombie.produce(name, 'late', { partition })).toBe(CODE.invalidEpoch)
      expect(await zombie.commitOffset(name, name, 2)).toBe(CODE.invalidEpoch)
      await successor.write(name, 'a')
      expect(await successor.end('commit')).toBe(CODE.none)
      await expectValues(name, ['a'])
      expect(await successor.fetchOffset(name, name)).toEqual({ errorCode: CODE.none, committedOffset: -1 })
    })

    it('aborts a transaction after its timeout, and lets the slow producer continue in a new epoch', async () => {
      const name = await newName()
      const producer = await RawProducer.start(cluster, name, { isV2, timeoutMs: 1 })
      expect(await producer.addPartition(name)).toBe(CODE.none)
      const state = async () => (await producer.ask(DESCRIBE_TRANSACTIONS, 0, { transactionalIds: [name] })).transactionStates[0]
      await expect.poll(state).toMatchObject({ transactionState: 'CompleteAbort' })
      for (const partition of [0, 1]) expect(await producer.produce(name, 'late', { partition })).toBe(CODE.invalidEpoch)
      expect(await producer.end('commit')).toBe(CODE.fenced)
      expect(await (isV2 ? producer.end('abort') : producer.init())).toBe(CODE.none)
      expect(await state()).toMatchObject({ producerEpoch: producer.epoch })
    })

    it('keeps pipelined batches in order while the first waits for the coordinator', async () => {
      const name = await newName()
      const producer = await RawProducer.start(cluster, name, { isV2 })
      await producer.write(name, 'first', 1)
      await cluster.tm.producer().send(name, { value: 'plain', partition: 0 })
      if (!isV2) await producer.addPartition(name)
      const leader = await producer.connection(await cluster.leaderOf(name))
      const sent = [0, 1, 2, 3, 4].map((sequence) => leader.ask(PRODUCE, isV2 ? 12 : 11, producer.produceRequest(name, 'v', sequence)))
      const results = (await Promise.all(sent)).map(({ responses }) => responses[0]?.partitionResponses[0])
      expect(results).toMatchObject([1, 2, 3, 4, 5].map((baseOffset) => ({ errorCode: CODE.none, baseOffset })))
    })
  })

  it('refuses writes to partitions and groups that a classic producer has not added to its open transaction', async () => {
    const name = await newName()
    const producer = await RawProducer.start(cluster, name)
    await producer.write(name, 'a')
    expect(await producer.produce(name, 'x', { partition: 1, version: 10 })).toBe(CODE.invalidState)
    expect(await producer.produce(name, 'x', { partition: 1, version: 11 })).toBe(CODE.abortable)
    expect(await producer.commitOffset(name, name, 1, { version: 3 })).toBe(CODE.invalidState)
    expect(await producer.commitOffset(name, name, 1, { version: 4 })).toBe(CODE.abortable)
    expect(await producer.end('commit')).toBe(CODE.none)
    expect(await producer.produce(name, 'late')).toBe(CODE.abortable)
    await expectValues(name, ['a'])
  })

  it('closes a replaced connection instead of letting its late request decide the next transaction', async () => {
    const name = await newName()
    const first = await RawProducer.start(cluster, name)
    const toTransactions = await first.connection(await first.coordinator())
    const toGroups = await first.copy().connection(await first.coordinator(name, KEY_TYPE.group))
    const reconnected = first.copy()
    await reconnected.write(name, 'a')
    await reconnected.stage(name, name, 1)
    expect(await reconnected.end('commit')).toBe(CODE.none)
    await reconnected.write(name, 'aborted')
    expect(await reconnected.addGroup(name)).toBe(CODE.none)
    const topics = [{ name, partitions: [{ partitionIndex: 0, committedOffset: 0 }] }]
    await expect(toGroups.ask(TXN_OFFSET_COMMIT, 4, { ...first.fields, groupId: name, topics })).rejects.toThrow('connection was ended')
    await expect(toTransactions.ask(END_TXN, 4, { ...first.fields, committed: true })).rejects.toThrow('connection was ended')
    expect(await reconnected.end('abort')).toBe(CODE.none)
    await expectValues(name, ['a'])
  })

  it('adds no partition if one of them is invalid, or if there are too many', async () => {
    const name = await newName()
    const producer = await RawProducer.start(cluster, name)
    const add = async (topics: { name: string; partitions: number[] }[]) =>
      (await producer.ask(ADD_PARTITIONS_TO_TXN, 3, { ...producer.fields, topics })).results.flatMap(({ partitions }) =>
        partitions.map(({ errorCode }) => errorCode),
      )
    const topics = [
      { name, partitions: [0, 2] },
      { name: 'missing', partitions: [0] },
    ]
    expect(await add(topics)).toEqual([CODE.notAttempted, CODE.unknownTopic, CODE.unknownTopic])
    expect(new Set(await add([{ name, partitions: Array(PARTICIPANTS_MAX + 1).fill(0) }]))).toEqual(new Set([CODE.invalidRequest]))
    expect(await producer.end('commit')).toBe(CODE.invalidState)
  })

  it('refuses invalid ids, timeouts, batches and group members', async () => {
    const name = await newName()
    for (const id of ['', 'x'.repeat(1025), '__tidemark-1']) expect(await new RawProducer(cluster, id).init()).toBe(CODE.invalidRequest)
    for (const timeoutMs of [0, 900_001]) expect(await new RawProducer(cluster, name, { timeoutMs }).init()).toBe(CODE.invalidTimeout)
    const unknown = Object.assign(new RawProducer(cluster, name, { isV2: true }), { producerId: 1e9, epoch: 0 })
    const codes = () => Promise.all([unknown.addPartition(name), unknown.produce(name, 'x'), unknown.end('commit')])
    expect(await codes()).toEqual(Array(3).fill(CODE.invalidMapping))
    const producer = await RawProducer.start(cluster, name, { isV2: true })
    expect(await codes()).toEqual(Array(3).fill(CODE.invalidMapping))
    expect(await unknown.init()).toBe(CODE.fenced)
    await producer.write(name, 'a')
    const leader = await producer.connection(await cluster.leaderOf(name))
    const produce = async (change: object) =>
      (await leader.ask(PRODUCE, 12, { ...producer.produceRequest(name, 'x', 1), ...change })).responses[0]?.partitionResponses[0]
        ?.errorCode
    expect([await produce({ transactionalId: null }), await produce({ acks: 1 })]).toEqual([CODE.idDenied, CODE.invalidAcks])
    expect(await producer.commitOffset(name, name, -3)).toBe(CODE.invalidRequest)
    expect(await producer.commitOffset(name, 'missing', 1)).toBe(CODE.unknownTopic)
    expect(await producer.commitOffset(name, name, 1, { memberId: 'gone', generationId: 1 })).toBeOneOf([
      CODE.unknownMember,
      CODE.illegalGeneration,
    ])
  })

  it.runIf(isSecured)('redirects a request that has reached another node than the coordinator', async () => {
    const producer = await RawProducer.start(cluster, 'redirected')
    const entry = await producer.connection(cluster.entry)
    const init = await entry.ask(INIT_PRODUCER_ID, 5, { ...producer.fields, transactionTimeoutMs: 1000 })
    const end = await entry.ask(END_TXN, 5, { ...producer.fields, committed: true })
    expect([init.errorCode, end.errorCode]).toEqual([CODE.notCoordinator, CODE.notCoordinator])
  })

  it.runIf(isSecured)('checks the permission on the transactional id in every request, also after it is revoked', async () => {
    const name = await newName()
    const user = await cluster.createUser('revoked', [
      { operation: 'write', transactionalId: name },
      { operation: 'describe', transactionalId: name },
      { operation: 'all', topic: name },
      { operation: 'read', group: name },
    ])
    expect(await new RawProducer(cluster, 'other', { user }).find()).toMatchObject({ errorCode: CODE.idDenied, nodeId: -1 })
    const producer = await RawProducer.start(cluster, name, { user })
    await producer.write(name, 'a')
    expect([await producer.addPartition('t1'), await producer.addGroup('other')]).toEqual([CODE.topicDenied, CODE.groupDenied])
    await cluster.admin.admin.rules.remove([{ user: user.name, operation: 'write', resource: { transactionalId: name } }])
    await cluster.untilInSync()
    const requests = [producer.produce(name, 'b'), producer.commitOffset(name, name, 1), producer.end('commit'), producer.init()]
    expect(await Promise.all(requests)).toEqual(Array(4).fill(CODE.idDenied))
    expect(await committedValues(cluster.tm, name)).toEqual([])
  })

  it('lists and describes transactions and producers', async () => {
    const name = await newName()
    const producer = await RawProducer.start(cluster, name, { isV2: true })
    const described = async (id = name) => (await producer.ask(DESCRIBE_TRANSACTIONS, 0, { transactionalIds: [id] })).transactionStates[0]
    const list = (filters: object) =>
      producer.ask(LIST_TRANSACTIONS, 2, { stateFilters: [], producerIdFilters: [producer.producerId], ...filters })
    const listed = async (filters: object) => (await list(filters)).transactionStates.map(({ transactionalId }) => transactionalId)
    const leader = await producer.connection(await cluster.leaderOf(name))
    const producers = async () =>
      (await leader.ask(DESCRIBE_PRODUCERS, 0, { topics: [{ name, partitionIndexes: [0, 2] }] })).topics[0]?.partitions
    expect(await described()).toMatchObject({ transactionState: 'Empty', transactionStartTimeMs: -1, transactionTimeoutMs: 600_000 })
    await producer.write(name, 'a')
    await producer.write(name, 'b')
    const { producerId } = producer
    expect(await described()).toMatchObject({ transactionState: 'Ongoing', producerId, topics: [{ topic: name, partitions: [0] }] })
    expect(await producers()).toMatchObject([
      { errorCode: CODE.none, activeProducers: [{ producerId, producerEpoch: 0, lastSequence: 1, currentTxnStartOffset: 0 }] },
      { errorCode: CODE.unknownTopic },
    ])
    for (const filters of [{}, { stateFilters: ['Ongoing'] }, { durationFilter: 0 }, { transactionalIdPattern: 't\\d+' }])
      await expect.poll(() => listed(filters)).toEqual([name])
    for (const filters of [
      { stateFilters: ['Empty'] },
      { durationFilter: 600_000 },
      { transactionalIdPattern: 't' },
      { producerIdFilters: [-5] },
    ])
      expect(await listed(filters)).toEqual([])
    expect(await list({ stateFilters: ['Open'] })).toMatchObject({ unknownStateFilters: ['Open'], transactionStates: [] })
    expect(await list({ transactionalIdPattern: '(' })).toMatchObject({ errorCode: CODE.invalidPattern })
    await producer.end('commit')
    await expect.poll(() => described()).toMatchObject({ transactionState: 'CompleteCommit', producerEpoch: 1, topics: [] })
    expect((await producers())?.[0]?.activeProducers).toMatchObject([{ currentTxnStartOffset: -1 }])
    const missing = await new RawProducer(cluster, 'missing').ask(DESCRIBE_TRANSACTIONS, 0, { transactionalIds: ['missing'] })
    expect(missing.transactionStates).toMatchObject([{ errorCode: CODE.idNotFound }])
  })

  it('WriteTxnMarkers aborts the whole transaction, and never commits', async () => {
    const name = await newName()
    const producer = await RawProducer.start(cluster, name)
    await producer.write(name, 'a')
    await producer.write(name, 'b', 1)
    await cluster.tm.producer().send(name, { value: 'behind', partition: 1 })
    const write = async (change: object, node?: TestNode) => {
      const marker = { ...producer.fields, transactionResult: false, coordinatorEpoch: 0, topics: [{ name, partitionIndexes: [0] }] }
      const client = await producer.connection(node ?? (await cluster.leaderOf(name)))
      return (await client.ask(WRITE_TXN_MARKERS, 1, { markers: [{ ...marker, ...change }] })).markers[0]?.topics[0]?.partitions[0]
        ?.errorCode
    }
    expect(await write({ transactionResult: true })).toBe(CODE.invalidRequest)
    expect(await write({ producerEpoch: 7 })).toBe(CODE.invalidEpoch)
    expect(await write({ producerId: 1e9 })).toBe(CODE.invalidState)
    if (isSecured) expect(await write({}, cluster.entry)).toBe(CODE.notLeader)
    expect(await write({})).toBe(CODE.none)
    await expectValues(name, ['behind'])
    expect(await producer.end('commit')).toBe(CODE.fenced)
  })
})

it('asks a producer to retry while there is no coordinator, and logs why it refuses one beyond the limit', async () => {
  const cluster = await OPEN_NODE.deploy({ limits: { transactionsMax: 1 } })
  const reasons: unknown[] = []
  const info = (event: string, fields?: { reason?: unknown }) => {
    if (event === 'kafka.transaction-refused') reasons.push(fields?.reason)
  }
  await cluster.restart(() => (cluster.entry.log = { ...silentLog, info }))
  await cluster.createTopic('t', { partitions: 1 })
  const early = Object.assign(new RawProducer(cluster, 'early'), { producerId: 1, epoch: 0 })
  const { responses } = await (await early.connection(cluster.entry)).ask(PRODUCE, 12, early.produceRequest('t', 'a', 0))
  expect(responses[0]?.partitionResponses).toMatchObject([{ errorCode: CODE.notEnoughReplicas, currentLeader: { leaderId: -1 } }])
  await RawProducer.start(cluster, 'first')
  expect(await new RawProducer(cluster, 'second').init()).toBe(CODE.invalidRequest)
  expect(reasons).toEqual([expect.stringContaining('limits.transactions')])
})
