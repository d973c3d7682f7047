/** Client behavior during failovers and while topics are deleted and recreated. */
import { describe, expect, it } from 'vitest'
import type { Admin } from '../../../client/admin/admin.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { DUPLICATE_WINDOW } from '../../../protocol/naming/ids.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import type { CallMessage } from '../network.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

/**
 * Total number of records in a test: one that is acknowledged first, a full window of in-flight batches, and three that wait to be sent.
 */
const ALL = 1 + DUPLICATE_WINDOW + 3

describe('a producer whose leader dies', () => {
  it('retries batches that were committed but not acknowledged, without duplicates or reordering', () =>
    play({ nodeCount: 4 }, async (s) => {
      const [a, b, c] = s.nodesByController as [number, number, number]
      await s.place(a, b, c)
      // One record per batch, and the maximum number of batches in flight.
      const options = { batchBytes: 80, maxInFlight: DUPLICATE_WINDOW }
      const producer = s.producer('p1', options)
      await s.cluster.run(producer.send(TOPIC, 'k'))
      const answers = s.cluster.network.hold(({ from, path, isAnswer }) => from === `n${a}` && isAnswer && path.includes('Log/Produce'))
      const sends = Promise.all(Array.from({ length: DUPLICATE_WINDOW + 3 }, () => producer.send(TOPIC, 'k')))
      await s.until('as many of them are committed', () => s.replicaOn(s.node(a)).highWatermark === 1 + DUPLICATE_WINDOW)
      await s.advance(100)
      expect(answers.count).toBe(DUPLICATE_WINDOW)
      expect(s.history.acknowledgedCount).toBe(1)
      s.node(a).kill()
      for (const { outcome } of await s.cluster.run(sends)) expect(outcome).toBe('ok')
      const { log } = s.replicaOn(s.leader)
      expect(log.logEndOffset).toBe(ALL)
      const batches = (await s.cluster.run(log.read(0, 1 << 20, ALL))).flatMap(splitBatches)
      expect(batches).toHaveLength(ALL)
      expect(s.history.sends.map(({ offset }) => offset)).toEqual(Array.from({ length: ALL }, (_, offset) => offset))
    }))

  it('resends uncommitted batches to the new leader, without duplicates or reordering', () =>
    play({ nodeCount: 4 }, async (s) => {
      const [a, b, c] = s.nodesByController as [number, number, number]
      await s.place(a, b, c)
      const producer = s.producer('p1', { batchBytes: 80, maxInFlight: DUPLICATE_WINDOW })
      await s.cluster.run(producer.send(TOPIC, 'k'))
      s.cut(a, [b, c])
      const sends = Promise.all(Array.from({ length: DUPLICATE_WINDOW + 3 }, () => producer.send(TOPIC, 'k')))
      await s.until('the leader has as many of them', () => s.replicaOn(s.node(a)).log.flushedOffset === 1 + DUPLICATE_WINDOW)
      s.node(a).losePower()
      s.cluster.network.heal()
      for (const { outcome } of await s.cluster.run(sends)) expect(outcome).toBe('ok')
      expect(s.history.sends.map(({ offset }) => offset)).toEqual(Array.from({ length: ALL }, (_, offset) => offset))
      expect(s.replicaOn(s.leader).log.logEndOffset).toBe(ALL)
    }))
})

describe('a topic that is deleted and recreated with the same name', () => {
  it('shares no records or readers with the old topic', () =>
    play({}, async (s) => {
      const writer = s.cluster.openClient('w1').tm.producer({ deliveryTimeout: '20s' })
      const outcomes: { readonly value: string; readonly topicId: string; readonly offset: number }[] = []
      const failed: string[] = []
      let count = 0
      const send = (): void => {
        const value = `v${count++}`
        writer.send(TOPIC, { key: 'k', value }).then(
          ({ offset }) => outcomes.push({ value, topicId: s.cluster.image.topics.get(TOPIC)?.topicId ?? '', offset: Number(offset) }),
          (error: unknown) => failed.push(`${value} ${TidemarkError.from(error).code}`),
        )
      }
      const stop = s.cluster.time.every(10, send)
      const read: string[] = []
      let readFailure: TidemarkError | undefined
      const reading = s.cluster
        .openClient('old')
        .tm.consumer(TOPIC, { start: 'earliest' })
        .run(({ value }) => void read.push(String(value)))
      reading.catch((error: unknown) => (readFailure = TidemarkError.from(error)))
      await s.advance(500)
      const oldId = s.cluster.image.topics.get(TOPIC)?.topicId
      await s.cluster.run(s.admin.deleteTopic(TOPIC))
      await s.cluster.run(s.admin.createTopic(TOPIC, { partitions: 1, replicas: 3 }))
      await s.until('it is led', () => s.cluster.partitionOf(s.leader, TOPIC)?.isLeader === true)
      const newId = s.cluster.image.topics.get(TOPIC)?.topicId
      expect(newId).not.toBe(oldId)
      await s.until('the reader of the old one has ended', () => readFailure !== undefined)
      expect(readFailure?.code).toMatch(/^UNKNOWN_TOPIC(_ID)?$/)
      await s.advance(1000)
      stop.cancel()
      await s.until('all sends have ended', () => outcomes.length + failed.length === count)
      // The new topic starts at offset 0 and contains the records that were acknowledged after its creation.
      const now: string[] = []
      await s.cluster.run(
        s.cluster
          .openClient('new')
          .tm.consumer(TOPIC, { start: 'earliest', end: 'now' })
          .run(({ value, offset }) => void (now[Number(offset)] = String(value))),
      )
      const acknowledged = outcomes.filter(({ topicId }) => topicId === newId)
      expect(acknowledged.length).toBeGreaterThan(50)
      for (const { value, offset } of acknowledged) expect(now[offset]).toBe(value)
      expect(new Set(now).size).toBe(now.length)
      expect(now.filter((value) => read.includes(value))).toEqual([])
      // The followers had records of the old topic at the same offsets. Every replica must now belong to the new topic.
      for (const node of s.cluster.nodes) expect(s.replicaOn(node).topicId).toBe(newId)
      s.writtenElsewhere(now)
    }))

  it('rejects requests that were in flight to the old topic', () =>
    play({}, async (s) => {
      const { network } = s.cluster
      const { tm } = s.cluster.openClient('old')
      const producer = tm.producer()
      for (let at = 0; at < 3; at++) await s.cluster.run(producer.send(TOPIC, { value: `old ${at}` }))
      const isAsked = ({ from, path, isAnswer }: CallMessage, call: string): boolean => from === 'old' && path.includes(call) && !isAnswer
      const read: string[] = []
      let readFailure: TidemarkError | undefined
      const reading = tm.consumer(TOPIC, { start: 'earliest' }).run(({ value }) => void read.push(String(value)))
      // Let the opening of the fetch stream and its first request through, and hold back all later requests.
      let askedCount = 0
      const fetches = network.hold((message) => isAsked(message, 'Log/Fetch') && askedCount++ > 1)
      reading.catch((error: unknown) => (readFailure = TidemarkError.from(error)))
      await s.until('it has read everything and asks for more', () => fetches.count > 0 && read.length === 3)
      const sends = network.hold((message) => isAsked(message, 'Log/Produce'))
      const late = producer.send(TOPIC, { value: 'late' })
      await s.until('it is on its way', () => sends.count > 0)
      await s.cluster.run(s.admin.deleteTopic(TOPIC))
      await s.cluster.run(s.admin.createTopic(TOPIC, { partitions: 1, replicas: 3 }))
      await s.until('it is led', () => s.cluster.partitionOf(s.leader, TOPIC)?.isLeader === true)
      await s.send(6)
      fetches.release()
      sends.release()
      await s.until('the reader has ended', () => readFailure !== undefined)
      expect(readFailure?.code).toBe('UNKNOWN_TOPIC_ID')
      expect(read).toEqual(['old 0', 'old 1', 'old 2'])
      // The producer addresses the topic by name, so it retries on the new topic.
      expect(Number((await s.cluster.run(late)).offset)).toBe(6)
      s.writtenElsewhere(['late'])
    }))
})

describe('a topic that is recreated with fewer partitions', () => {
  const KEYS = Array.from({ length: 12 }, (_, number) => `k${number}`)

  async function remake(s: Scenario): Promise<void> {
    await s.cluster.run(s.admin.deleteTopic('t'))
    await s.cluster.run(s.admin.createTopic('t', { partitions: 2, replicas: 3 }))
  }

  /** Reads all records of the topic. */
  async function contentOf(s: Scenario): Promise<{ readonly partition: number; readonly key: string; readonly value: string }[]> {
    const records: { partition: number; key: string; value: string }[] = []
    const { tm } = s.cluster.openClient('reader')
    const consumer = tm.consumer('t', { start: 'earliest', end: 'now' })
    await s.cluster.run(
      consumer.run(({ partition, key, value }) => void records.push({ partition, key: String(key), value: String(value) })),
    )
    return records
  }

  it.each(['none', 'gzip'] as const)(
    "accepts an idle producer's next records, partitioned by the new partition count (%s)",
    (compression) =>
      play({}, async (s) => {
        const { cluster } = s
        await cluster.run(s.admin.createTopic('t', { partitions: 3, replicas: 3 }))
        const producer = cluster.openClient('idle').tm.producer({ compression })
        await cluster.run(
          producer.send(
            't',
            KEYS.map((key) => ({ key, value: 'old' })),
          ),
        )
        await remake(s)
        const beganMs = cluster.time.monotonic()
        const named = producer.send('t', { partition: 2, value: 'nowhere' })
        const sends = KEYS.map((key) => producer.send('t', { key, value: 'new', headers: { h: 'x' } }))
        await expect(cluster.run(named)).rejects.toMatchObject({ code: 'UNKNOWN_PARTITION', outcome: 'failed' })
        const receipts = await cluster.run(Promise.all(sends))
        expect(cluster.time.monotonic() - beganMs).toBeLessThan(2000)
        const others = await cluster.run(
          cluster
            .openClient('other')
            .tm.producer()
            .send(
              't',
              KEYS.map((key) => ({ key, value: 'newer' })),
            ),
        )
        expect(receipts.map(({ partition }) => partition)).toEqual(others.map(({ partition }) => partition))
        expect((await contentOf(s)).filter(({ value }) => value !== 'newer')).toHaveLength(KEYS.length)
      }),
  )

  it('keeps each key in one partition, in order and without duplicates, under continuous load', () =>
    play({}, async (s) => {
      const { cluster } = s
      await cluster.run(s.admin.createTopic('t', { partitions: 3, replicas: 3 }))
      const producer = cluster.openClient('busy').tm.producer({ deliveryTimeout: '20s', batchBytes: 200 })
      const outcomes = new Map<string, string>()
      let count = 0
      const sending = cluster.time.every(3, () => {
        const value = String(count++)
        const settled = (outcome: string) => () => void outcomes.set(value, outcome)
        producer
          .send('t', { key: KEYS[Number(value) % KEYS.length] as string, value })
          .then(settled('ok'), (error: unknown) => settled(String(TidemarkError.from(error).outcome))())
      })
      await s.advance(500)
      await remake(s)
      await s.advance(3000)
      sending.cancel()
      await s.until('all have ended', () => outcomes.size === count)
      const records = await contentOf(s)
      expect(records.length).toBeGreaterThan(500)
      expect(new Set(records.map(({ value }) => value)).size).toBe(records.length)
      for (const key of KEYS) {
        const own = records.filter((record) => record.key === key)
        expect(new Set(own.map(({ partition }) => partition)).size).toBe(1)
        const values = own.map(({ value }) => Number(value))
        expect(values).toEqual(values.toSorted((one, other) => one - other))
      }
      for (const { value } of records) expect(outcomes.get(value)).not.toBe('failed')
      // Records that were sent after the topic was recreated must succeed.
      const newest = Array.from({ length: 500 }, (_, at) => String(count - 1 - at))
      expect(newest.filter((value) => outcomes.get(value) !== 'ok')).toEqual([])
    }))
})

describe('a delayed admin request that arrives after later changes', () => {
  /** Starts `change` and cuts the link to the target node just before the request is sent. The request arrives when the network heals. */
  async function heldUp<T>(s: Scenario, call: string, change: (admin: Admin) => Promise<T>): Promise<{ readonly end: Promise<T> }> {
    const { network } = s.cluster
    let node = ''
    const requests = network.hold(({ from, to, path, isAnswer }) => {
      if (from !== 'late' || isAnswer || !path.includes(call)) return false
      node = to
      return true
    })
    const end = change(s.cluster.openClient('late').tm.admin)
    await s.until('it is asked for', () => requests.count > 0)
    network.cut('late', node)
    requests.release()
    return { end }
  }

  async function arrives(s: Scenario): Promise<void> {
    s.cluster.network.heal()
    await s.advance(2000)
  }

  it('does not delete a new topic with the same name', () =>
    play({}, async (s) => {
      const { cluster } = s
      const deletion = await heldUp(s, 'DeleteTopics', (admin) => admin.deleteTopic(TOPIC))
      await cluster.run(deletion.end)
      await cluster.run(s.admin.createTopic(TOPIC, { partitions: 1, replicas: 3 }))
      const topicId = cluster.image.topics.get(TOPIC)?.topicId
      await s.send(6)
      await arrives(s)
      expect(cluster.image.topics.get(TOPIC)?.topicId).toBe(topicId)
    }))

  it.each([
    ['set back', { set: { 'retention.ms': '7d' } }, '7d'],
    ['reset, though it had no value', { reset: ['retention.ms'] }, undefined],
  ])('does not overwrite a setting that was later %s', (_, later, expected) =>
    play({}, async (s) => {
      const givenUp = new AbortController()
      const { signal } = givenUp
      const change = await heldUp(s, 'AlterConfigs', (admin) => admin.alterConfigs(TOPIC, { set: { 'retention.ms': '1s' } }, { signal }))
      givenUp.abort()
      await expect(s.cluster.run(change.end)).rejects.toMatchObject({ code: 'CANCELLED' })
      await s.cluster.run(s.admin.alterConfigs(TOPIC, later))
      await arrives(s)
      expect(s.cluster.image.topics.get(TOPIC)?.configs['retention.ms']).toBe(expected)
    }),
  )

  it('does not delete records that were written later', () =>
    play({}, async (s) => {
      const { cluster } = s
      await cluster.run(s.admin.createTopic('log', { partitions: 1, replicas: 3 }))
      const leader = cluster.stateOf('log', 0)?.leader
      const producer = cluster.openClient('writer').tm.producer()
      const write = (): Promise<unknown> => cluster.run(producer.send('log', [{ value: 'a' }, { value: 'b' }, { value: 'c' }]))
      await write()
      const givenUp = new AbortController()
      const { signal } = givenUp
      const deletion = await heldUp(s, 'DeleteRecords', (admin) => admin.deleteRecords('log', 0, 'all', { signal }))
      givenUp.abort()
      await expect(cluster.run(deletion.end)).rejects.toMatchObject({ code: 'CANCELLED' })
      await write()
      await arrives(s)
      expect(cluster.partitionOf(s.node(leader as number), 'log')?.log.logStartOffset).toBe(3)
    }))

  /** Starts `change`, delays its request until the network heals, and cancels the call on the client in the meantime. */
  async function abandoned(s: Scenario, call: string, change: (admin: Admin, signal: AbortSignal) => Promise<unknown>): Promise<void> {
    const givenUp = new AbortController()
    const { end } = await heldUp(s, call, (admin) => change(admin, givenUp.signal))
    givenUp.abort()
    await expect(s.cluster.run(end)).rejects.toMatchObject({ code: 'CANCELLED' })
  }

  it('does not recreate a topic that was deleted later', () =>
    play({}, async (s) => {
      const { cluster } = s
      const creation = await heldUp(s, 'CreateTopics', (admin) => admin.createTopic('again', { partitions: 1, replicas: 3 }))
      await cluster.run(creation.end)
      await cluster.run(s.admin.deleteTopic('again'))
      await arrives(s)
      expect(cluster.image.topics.has('again')).toBe(false)
    }))

  it('does not auto-create a topic that was deleted later', () =>
    play({ config: { autoCreateTopics: true } }, async (s) => {
      const { cluster } = s
      const producer = cluster.openClient('late').tm.producer()
      await cluster.run(producer.send(TOPIC, { value: 'before' }))
      s.writtenElsewhere(['before'])
      let node = ''
      const requests = cluster.network.hold(({ from, to, path, isAnswer }) => {
        if (from !== 'late' || isAnswer || !path.includes('DescribeTopics')) return false
        node = to
        return true
      })
      const sent = producer.send('again', { value: 'a' })
      await s.until('it is asked for', () => requests.count > 0)
      cluster.network.cut('late', node)
      requests.release()
      await cluster.run(sent)
      await cluster.run(s.admin.deleteTopic('again'))
      await arrives(s)
      expect(cluster.image.topics.has('again')).toBe(false)
      // A new request still auto-creates the topic.
      await cluster.run(cluster.openClient('other').tm.producer().send('again', { value: 'b' }))
    }))

  it("does not rewind a group's offsets", () =>
    play({}, async (s) => {
      const { groups } = s.admin
      const to = (offset: bigint) => ({ offsets: [{ topic: TOPIC, partition: 0, offset }] })
      await s.send(9)
      await s.cluster.run(groups.resetOffsets('g', to(3n)))
      await abandoned(s, 'ResetOffsets', (admin, signal) => admin.groups.resetOffsets('g', to(1n), { signal }))
      await s.cluster.run(groups.resetOffsets('g', to(6n)))
      await arrives(s)
      expect(await s.cluster.run(groups.offsets('g'))).toMatchObject([{ offset: 6n }])
    }))

  it.each([
    ['a group', 'DeleteGroups', (admin: Admin, signal: AbortSignal) => admin.groups.delete('g', { signal })],
    ['offsets', 'DeleteOffsets', (admin: Admin, signal: AbortSignal) => admin.groups.deleteOffsets('g', [{ topic: TOPIC }], { signal })],
  ])('does not delete %s created later', (_, call, deletion) =>
    play({}, async (s) => {
      const { groups } = s.admin
      const offsets = [{ topic: TOPIC, partition: 0, offset: 3n }]
      await s.send(9)
      await s.cluster.run(groups.resetOffsets('g', { offsets }))
      await abandoned(s, call, deletion)
      await s.cluster.run(groups.delete('g'))
      await s.cluster.run(groups.resetOffsets('g', { offsets }))
      await arrives(s)
      expect(await s.cluster.run(groups.offsets('g'))).toMatchObject([{ offset: 3n }])
    }),
  )

  it('does not reassign a partition whose assignment was later confirmed or changed', () =>
    play({ nodeCount: 4 }, async (s) => {
      const { cluster } = s.admin
      for (const present of [
        [1, 2, 3],
        [1, 2, 3],
        [2, 3, 1],
      ] as const) {
        await s.cluster.run(cluster.reassign(TOPIC, 0, present))
        await abandoned(s, 'Reassign', (admin, signal) => admin.cluster.reassign(TOPIC, 0, [2, 3, 4], { signal }))
        await s.cluster.run(cluster.reassign(TOPIC, 0, present))
        await arrives(s)
        expect(s.state).toMatchObject({ replicas: present, addingReplicas: [] })
      }
    }))

  it('does not drain a node that was undrained later', () =>
    play({ nodeCount: 4 }, async (s) => {
      await abandoned(s, 'AlterNodes', (admin, signal) => admin.cluster.drainNode(4, { signal }))
      await s.cluster.run(s.admin.cluster.undrainNode(4))
      await arrives(s)
      expect(s.cluster.image.nodes.get(4)?.draining).toBe(false)
    }))

  it('does not remove a controller that has since rejoined the quorum', () =>
    play({ nodeCount: 5 }, async (s) => {
      s.cluster.isSupervised = () => false
      const node = s.node(s.nodesByController[0] as number)
      const votes = async (): Promise<boolean> => {
        const { members } = await s.cluster.run(s.admin.cluster.describeQuorum())
        return members.some(({ nodeId, voter }) => nodeId === node.nodeId && voter)
      }
      await s.cluster.run(node.stop())
      const removal = await heldUp(s, 'AlterQuorum', (admin) => admin.cluster.removeController(node.nodeId))
      await s.cluster.run(removal.end)
      node.join = s.cluster.nodes.filter((one) => one !== node).map(({ nodeId }) => nodeId)
      node.start()
      for (let round = 0; round < 100 && !(await votes()); round++) await s.advance(100)
      expect(await votes()).toBe(true)
      await arrives(s)
      expect(await votes()).toBe(true)
    }))

  it('does not trigger an unclean election in a later outage', () =>
    play({ nodeCount: 5, controllerCount: 3, replicas: 2, configs: { 'min.insync.replicas': '1' } }, async (s) => {
      s.cluster.isSupervised = () => false
      const [full, poor] = [s.node(4), s.node(5)]
      const loseFull = async (): Promise<void> => {
        poor.kill()
        await s.untilInSync(4)
        await s.send(3)
        full.kill()
        await s.until('nobody leads', () => s.state.leader === -1)
        poor.start()
        await s.until('the other one is there', () => s.cluster.image.nodes.get(5)?.fenced === false)
      }
      await s.place(4, 5)
      await loseFull()
      await abandoned(s, 'ElectLeaders', (admin, signal) => admin.cluster.electLeaders([{ topic: TOPIC }], { unclean: true, signal }))
      full.start()
      await s.untilInSync(4, 5)
      await loseFull()
      await arrives(s)
      expect(s.state.leader).toBe(-1)
    }))
})

describe('a topic creation that gets no response', () => {
  it('succeeds if the topic exists afterwards', () =>
    play({}, async (s) => {
      s.cluster.network.hold(({ path, isAnswer }) => isAnswer && path.includes('CreateTopics'))
      const created = await s.cluster.run(s.admin.createTopic('t', { partitions: 2, replicas: 3 }))
      expect(created).toEqual({ topicId: s.cluster.image.topics.get('t')?.topicId, partitions: 2, replicas: 3 })
    }))

  it('reports that the topic does not exist but may still be created', () =>
    play({}, async (s) => {
      s.cluster.network.hold(({ path, isAnswer }) => !isAnswer && path.includes('CreateTopics'))
      await expect(s.cluster.run(s.admin.createTopic('t'))).rejects.toMatchObject({
        code: 'REQUEST_TIMED_OUT',
        outcome: 'indeterminate',
        message: expect.stringContaining('topic t did not exist afterwards, but may still be created'),
      })
    }))
})

it.each([
  { call: 'CreateTopics', change: (admin: Admin) => admin.createTopic('deleted') },
  { call: 'DeleteTopics', change: (admin: Admin) => admin.deleteTopic(TOPIC) },
])('$call times out if no time is left to retry its first version conflict', ({ call, change }) =>
  play({}, async (s) => {
    const { cluster } = s
    const timeoutMs = 1000
    const { admin } = cluster.openClient('late', 1, timeoutMs).tm
    await cluster.run(admin.listTopics())
    const requests = cluster.network.hold(({ from, path }) => from === 'late' && path.includes(call))
    const responses = cluster.network.hold(({ to, path }) => to === 'late' && path.includes(call))
    const failure = change(admin).catch((error: unknown) => error)
    // This leaves less than the shortest backoff.
    cluster.openProcess('timer').timers.after(timeoutMs - 20, () => responses.release())
    await s.until('the change is sent', () => requests.count > 0)
    await cluster.run(s.admin.createTopic('deleted').then(() => s.admin.deleteTopic('deleted')))
    await cluster.run(s.admin.alterConfigs(TOPIC, { set: { 'retention.ms': '1d' } }))
    requests.release()
    expect(await cluster.run(failure)).toMatchObject({
      code: 'REQUEST_TIMED_OUT',
      outcome: 'failed',
      cause: { code: 'INVALID_UPDATE_VERSION' },
    })
  }),
)

it('concurrent configuration changes to one topic all succeed', () =>
  play({}, async (s) => {
    const admins = Array.from({ length: 16 }, (_, number) => s.cluster.openClient(`a${number}`, 1 + (number % 3)).tm.admin)
    const settings = ['retention.ms', 'segment.ms', 'max.message.bytes', 'retention.bytes']
    const changes = admins.map((admin, number) =>
      admin.alterConfigs(TOPIC, { set: { [settings[number % 4] as string]: String(1e6 + number) } }),
    )
    await s.cluster.run(Promise.all(changes))
    expect(Object.keys(s.cluster.image.topics.get(TOPIC)?.configs ?? {})).toEqual(expect.arrayContaining(settings))
  }))

describe('a client connected to a node that is partitioned from the cluster', () => {
  it("alters and deletes the current topic, not the one in the node's stale metadata", () =>
    play({}, async (s) => {
      const { cluster } = s
      const [cutOff, ...others] = s.nodesByController as [number, number, number]
      const near = cluster.openClient('near', others[1]).tm.admin
      const asked = cluster.openClient('asked', cutOff).tm.admin
      const makeAnew = async (): Promise<void> => {
        await cluster.run(near.deleteTopic('again'))
        await cluster.run(near.createTopic('again', { partitions: 1, replicas: 1 }))
      }
      await cluster.run(near.createTopic('again', { partitions: 1, replicas: 1 }))
      await s.advance(2000)
      s.cut(cutOff, others)
      await makeAnew()
      await cluster.run(asked.alterConfigs('again', { set: { 'retention.ms': '5d' } }))
      expect(cluster.image.topics.get('again')?.configs['retention.ms']).toBe('5d')
      await makeAnew()
      await cluster.run(cluster.openClient('deleter', cutOff).tm.admin.deleteTopic('again'))
      expect(cluster.image.topics.has('again')).toBe(false)
    }))

  it.each(['producer', 'consumer', 'member of a group'])('still discovers the new leaders, as a %s', (role) =>
    play({}, async (s) => {
      const { cluster } = s
      // Each node leads one partition of this topic.
      await cluster.run(s.admin.createTopic('spread', { partitions: 3, replicas: 3 }))
      const first = cluster.openClient('first').client
      const { coordinators } = await cluster.run(first.call('findCoordinators', { groups: ['g'] }))
      const old = coordinators[0]?.nodeId ?? 0
      const others = [1, 2, 3].filter((id) => id !== old)
      const partition = [0, 1, 2].findIndex((number) => cluster.stateOf('spread', number)?.leader === old)
      const own = cluster.openClient('own', old).tm
      const outside = cluster.openClient('outside', others[0]).tm
      const producer = (role === 'producer' ? own : outside).producer()
      const read: string[] = []
      const reader =
        role === 'member of a group'
          ? own.consumer('spread', { group: 'g', start: 'earliest' })
          : (role === 'consumer' ? own : outside).consumer('spread', { start: 'earliest' })
      void reader.run(({ value }: { readonly value: unknown }) => void read.push(String(value)))
      await cluster.run(producer.send('spread', { value: 'before', partition }))
      await s.until('it is read', () => read.length === 1)
      s.cut(old, others)
      await s.until('another leads', () => cluster.stateOf('spread', partition)?.leader !== old)
      void producer.send('spread', { value: 'after', partition })
      await s.until('what comes then is read', () => read.includes('after'), 120_000)
    }),
  )
})

it('an offset shift is applied once even if its response times out', () =>
  play({}, async (s) => {
    await s.send(20)
    const { groups } = s.admin
    await s.cluster.run(groups.resetOffsets('g', { offsets: [{ topic: TOPIC, partition: 0, offset: 0n }] }))
    // Delay the responses to both the dry run and the shift itself.
    for (const atMs of [5100, 10_300]) {
      const answers = s.cluster.network.hold(({ path, isAnswer }) => isAnswer && path.includes('ResetOffsets'))
      s.cluster.time.after(atMs, () => answers.release())
    }
    expect(await s.cluster.run(groups.resetOffsets('g', { shift: 5 }))).toMatchObject([{ previous: 0n, offset: 5n }])
    expect(await s.cluster.run(groups.offsets('g'))).toMatchObject([{ offset: 5n }])
  }))
