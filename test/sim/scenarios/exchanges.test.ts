/** AMQP queues during deletions, node failures and blocked writes. */
import { expect, it, vi } from 'vitest'
import { NODE_ACCESS } from '../../../broker/access/access.ts'
import type { Broker } from '../../../broker/broker.ts'
import { healthWarnings } from '../../../broker/exchanges/monitoring.ts'
import { queueNameOf } from '../../../broker/exchanges/names.ts'
import type { Delivery } from '../../../broker/exchanges/session-types.ts'
import { peekJobs } from '../../../broker/queues/operations/peek-jobs.ts'
import { nodeContext } from '../../../broker/records/node-context.ts'
import type { StoredQueue } from '../../../protocol/gen/tidemark/v1/topology.ts'
import { ARCHIVE_CONFIG } from '../archive-workload.ts'
import type { SimNode } from '../node.ts'
import { idOf, SimSession } from '../pipelines/amqp/session.ts'
import { CALM_CONFIG } from '../pipelines/run.ts'
import { play, type Scenario } from './scenario.ts'

const QUEUE = 'work'
/** Node 1 is the only controller. */
const OPTIONS = { config: CALM_CONFIG, controllerCount: 1 }
const ARCHIVED = { ...OPTIONS, config: { ...CALM_CONFIG, archive: { ...ARCHIVE_CONFIG.archive, keptMs: 3_600_000 } } }

function open({ cluster }: Scenario, nodeId: number): Promise<SimSession> {
  return cluster.run(SimSession.open(cluster.node(nodeId), `client of node ${nodeId}`))
}

/** Declares and binds the queue, with node 2 as its home. Returns a session on that node. */
async function declare(scenario: Scenario, table = {}, flags = {}): Promise<SimSession> {
  const { cluster, admin } = scenario
  const session = await open(scenario, 2)
  await cluster.run(session.declare(QUEUE, table, flags).then(() => session.bind(QUEUE, QUEUE)))
  if ((cluster.stateOf(QUEUE)?.leader ?? 2) !== 2) {
    await cluster.run(admin.cluster.reassign(QUEUE, 0, [2, 1, 3]).then(() => admin.cluster.electLeaders([{ topic: QUEUE }])))
    await cluster.advance(100)
  }
  return session
}

async function consume({ cluster }: Scenario, session: SimSession, prefetch = 0): Promise<string[]> {
  const received: string[] = []
  await cluster.run(session.consume(QUEUE, prefetch, (delivery) => received.push(idOf(delivery))))
  return received
}

function remove(session: SimSession, condition: string): Promise<unknown> {
  const conditions = { ifEmpty: condition === 'if-empty', ifUnused: condition === 'if-unused' }
  return session.call((channel) => channel.deleteQueue(QUEUE, conditions)).catch(() => {})
}

function exists({ cluster }: Scenario): boolean {
  return cluster.image.topology.queues.has(QUEUE)
}

function brokerOf({ life }: SimNode): Broker {
  return life?.inside?.broker() as Broker
}

/** Delays the requests in which a node changes the topology or deletes a topic. With step 2, it first lets a deletion be announced. */
function holdChange({ cluster }: Scenario, nodeId: number, step: number) {
  const revisionOf = (): number | undefined => cluster.image.topology.queues.get(QUEUE)?.revision
  const before = revisionOf()
  const hold = cluster.network.hold(
    ({ from, path }) => from === `n${nodeId}` && /AlterTopology|DeleteTopics/.test(path) && (step === 1 || revisionOf() !== before),
  )
  return { isReached: () => hold.count > 0, release: () => hold.release() }
}

it.each(['durable', 'transient', 'transactional'])('a %s message that is confirmed during an if-empty deletion keeps its queue', (kind) =>
  play(OPTIONS, async (scenario) => {
    const { cluster } = scenario
    const session = await declare(scenario, {}, { durable: kind !== 'transient' })
    if (kind === 'transactional') await cluster.run(session.call((channel) => channel.selectTransactions()))
    for (const step of [1, 2]) {
      const [hold, deleter] = [holdChange(scenario, 3, step), await open(scenario, 3)]
      const deleting = remove(deleter, 'if-empty')
      await scenario.until('the deletion has begun', hold.isReached)
      const confirms = Promise.all(['a', 'b'].map((id) => session.publish(QUEUE, id)))
      if (kind === 'transactional') await cluster.run(session.call((channel) => channel.commit()))
      else expect(await cluster.run(confirms)).toEqual(['confirmed', 'confirmed'])
      hold.release()
      await cluster.run(deleting)
      expect(deleter.error?.code).toBe('PRECONDITION_FAILED')
      await cluster.advance(100)
      expect(await cluster.run(session.call((channel) => channel.purgeQueue(QUEUE)))).toBe(2)
    }
    await cluster.run(remove(session, 'if-empty'))
    expect(exists(scenario)).toBe(false)
  }),
)

it.each(['plain', 'transactional', 'delayed'])('a %s write to the topic cancels an if-empty deletion that has found it empty', (kind) =>
  play(OPTIONS, async (scenario) => {
    const { cluster } = scenario
    await declare(scenario)
    const { tm } = cluster.openClient('writer')
    const [hold, deleter] = [holdChange(scenario, 3, 2), await open(scenario, 3)]
    const deleting = remove(deleter, 'if-empty')
    await scenario.until('the queue was found empty', hold.isReached)
    const record = { value: 'a', ...(kind === 'delayed' && { delay: 100 }) }
    if (kind === 'transactional') await cluster.run(tm.transaction((tx) => tx.send(QUEUE, record), { bufferBytes: 1 }))
    else await cluster.run(tm.producer().send(QUEUE, record))
    await scenario.until('the record is committed', () => cluster.partitionOf(scenario.node(2), QUEUE)?.stableOffset !== 0)
    hold.release()
    await cluster.run(deleting)
    expect([exists(scenario), deleter.error?.code]).toEqual([true, 'PRECONDITION_FAILED'])
  }),
)

it('a write to the topic withdraws the if-empty deletion of a crashed node', () =>
  play(OPTIONS, async (scenario) => {
    const { cluster } = scenario
    await declare(scenario)
    const hold = holdChange(scenario, 3, 2)
    void remove(await open(scenario, 3), 'if-empty')
    await scenario.until('the queue was found empty', hold.isReached)
    scenario.node(3).kill()
    await scenario.until('the node is fenced', () => !cluster.isWhole)
    await cluster.run(cluster.openClient('writer').tm.producer({ deliveryTimeout: '1s' }).send(QUEUE, { value: 'a' }))
    expect(cluster.image.topology.queues.get(QUEUE)?.deletionCondition).toBeUndefined()
  }))

it('a leader that may have missed the announcement of a deletion does not report its queue as empty', () =>
  play(OPTIONS, async (scenario) => {
    await declare(scenario)
    scenario.holdCalls(2, 'Controller/ReadMetadataVersion', 'asked by')
    await scenario.cluster.run(remove(await open(scenario, 3), 'if-empty'))
    expect(exists(scenario)).toBe(true)
  }))

it('a refused if-empty deletion leaves no announcement', () =>
  play(OPTIONS, async (scenario) => {
    const session = await declare(scenario)
    await consume(scenario, session)
    await scenario.cluster.run(session.call((channel) => channel.deleteQueue(QUEUE, { ifEmpty: true, ifUnused: true })).catch(() => {}))
    expect(scenario.cluster.image.topology.queues.get(QUEUE)).toMatchObject({ deletionCondition: undefined, revision: 2 })
  }))

it('a message that is too late to cancel an if-empty deletion is not confirmed', () =>
  play(OPTIONS, async (scenario) => {
    const session = await declare(scenario)
    const [deletion, cancellation] = [holdChange(scenario, 3, 2), holdChange(scenario, 2, 1)]
    void remove(await open(scenario, 3), 'if-empty')
    await scenario.until('the queue was found empty', deletion.isReached)
    const confirm = session.publish(QUEUE, 'a')
    await scenario.until('the cancellation has begun', cancellation.isReached)
    deletion.release()
    await scenario.until('the queue is deleted', () => !exists(scenario))
    cancellation.release()
    expect(await scenario.cluster.run(confirm)).toBe('nacked')
  }))

it.each([1, 2])('a declaration during step %i of an expiry keeps the queue for another period', (step) =>
  play(OPTIONS, async (scenario) => {
    const table = { 'x-expires': 2000 }
    await declare(scenario, table)
    const [hold, session] = [holdChange(scenario, 2, step), await open(scenario, 3)]
    await scenario.until('the expiry has begun', hold.isReached)
    await scenario.cluster.run(session.declare(QUEUE, table))
    hold.release()
    await scenario.advance(1000)
    expect(exists(scenario)).toBe(true)
    await scenario.until('the queue expires', () => !exists(scenario))
  }),
)

it.each(['auto-delete', 'x-expires', 'if-unused', 'if-empty'])('%s archives the topic before deleting it', (condition) =>
  play(ARCHIVED, async (scenario) => {
    const { cluster } = scenario
    const session = await declare(scenario, condition === 'x-expires' ? { 'x-expires': 2000 } : {}, { autoDelete: true })
    const topicId = cluster.image.topics.get(QUEUE)?.topicId ?? ''
    await cluster.run(session.publish(QUEUE, 'a').then(() => session.call((channel) => channel.get(QUEUE, true))))
    if (condition === 'auto-delete') await consume(scenario, session)
    else if (condition !== 'x-expires') await cluster.run(remove(session, condition))
    session.close()
    await scenario.until('the queue is deleted', () => !exists(scenario))
    expect(cluster.image.restorableTopics.get(topicId)?.complete).toBe(true)
  }),
)

it('a consumer that arrives during the final upload keeps the queue', () =>
  play(ARCHIVED, async (scenario) => {
    const session = await declare(scenario)
    const [hold, deleter] = [holdChange(scenario, 3, 1), await open(scenario, 3)]
    const deleting = remove(deleter, 'if-unused')
    await scenario.until('the topic is uploaded', hold.isReached)
    await consume(scenario, session)
    hold.release()
    await scenario.cluster.run(deleting)
    expect(deleter.error?.code).toBe('PRECONDITION_FAILED')
    expect(await scenario.cluster.run(session.publish(QUEUE, 'a'))).toBe('confirmed')
  }))

it("a durable auto-delete queue survives a brief fencing of its consumer's node", () =>
  play(OPTIONS, async (scenario) => {
    await declare(scenario, {}, { autoDelete: true })
    await consume(scenario, await open(scenario, 3))
    const hold = holdChange(scenario, 3, 1)
    const heartbeats = scenario.cluster.network.hold(({ from, path }) => from === 'n3' && path.includes('Heartbeat'))
    await scenario.until('the node is fenced', () => !scenario.cluster.isWhole)
    heartbeats.release()
    await scenario.until('the node is back', () => scenario.cluster.isWhole)
    hold.release()
    await scenario.until('the consumer is removed', () => scenario.cluster.image.topology.consumers.size === 0)
    await scenario.advance(2000)
    expect(exists(scenario)).toBe(true)
  }))

it.each(['new', 'standby'])('a %s consumer on another node than the home begins with the messages of a failed node', (kind) =>
  play(OPTIONS, async (scenario) => {
    const { cluster } = scenario
    const session = await declare(scenario, { 'x-single-active-consumer': kind === 'standby' })
    await cluster.run(Promise.all(['held', 'ready'].map((id) => session.publish(QUEUE, id))))
    expect(await consume(scenario, await open(scenario, 3), 1)).toEqual(['held'])
    const standby = kind === 'standby' ? await consume(scenario, await open(scenario, 1)) : undefined
    // The home cannot confirm that its metadata is current, which delays its recovery.
    const hold = cluster.network.hold(({ from, path }) => from === 'n2' && path.endsWith('/ReadMetadataVersion'))
    scenario.node(3).kill()
    await scenario.until('the consumer is removed', () => cluster.image.topology.consumers.get(QUEUE)?.size !== (standby ? 2 : 1))
    cluster.time.after(300, () => hold.release())
    const received = standby ?? (await consume(scenario, await open(scenario, 1)))
    await scenario.until('both are delivered', () => received.length === 2)
    expect(received).toEqual(['held', 'ready'])
  }),
)

it.each([true, false])('a node that has not noticed its fencing takes no messages from the next active consumer (durable: %s)', (durable) =>
  play(OPTIONS, async (scenario) => {
    const { cluster } = scenario
    const session = await declare(scenario, { 'x-single-active-consumer': true }, { durable })
    const [former, next] = [await consume(scenario, await open(scenario, 3)), await consume(scenario, session)]
    scenario.cut(3, [1])
    await scenario.until('the consumer is removed', () => cluster.image.topology.consumers.get(QUEUE)?.size === 1)
    const ids = ['a', 'b', 'c', 'd']
    for (const id of ids) await cluster.run(session.publish(QUEUE, id))
    await scenario.until('all are delivered', () => former.length + next.length >= ids.length)
    expect([former, next]).toEqual([[], ids])
  }),
)

it('the next active consumer begins with a message that was being leased to a failed node', () =>
  play(OPTIONS, async (scenario) => {
    const { cluster, admin } = scenario
    const session = await declare(scenario, { 'x-single-active-consumer': true })
    await consume(scenario, await open(scenario, 3))
    const next = await consume(scenario, session)
    await cluster.run(admin.cluster.reassign('__queue_state', 0, [1, 2, 3]))
    await cluster.run(admin.cluster.electLeaders([{ topic: '__queue_state' }]))
    await scenario.advance(100)
    const round = cluster.network.hold(({ from, path }) => from === 'n2' && path.includes('/Decide'))
    await cluster.run(session.publish(QUEUE, 'a'))
    await scenario.until('the lease is requested', () => round.count > 0)
    for (const host of ['n1', 'n2']) cluster.network.refuse(host, 'n3')
    cluster.network.hold(({ from, to }) => from === 'n3' || to === 'n3')
    await scenario.until('the consumer is removed', () => cluster.image.topology.consumers.get(QUEUE)?.size === 1)
    await cluster.run(session.publish(QUEUE, 'b'))
    await scenario.advance(100)
    round.release()
    await scenario.until('both are delivered', () => next.length === 2, 60_000)
    expect(next).toEqual(['a', 'b'])
  }))

it('the next active consumer begins with the messages of a node that was fenced only briefly', () =>
  play(OPTIONS, async (scenario) => {
    const { cluster } = scenario
    const session = await declare(scenario, { 'x-single-active-consumer': true })
    await cluster.run(Promise.all(['held', 'ready'].map((id) => session.publish(QUEUE, id))))
    expect(await consume(scenario, await open(scenario, 3), 1)).toEqual(['held'])
    const next = await consume(scenario, session)
    // The node is back before it or the home has requeued the message.
    const requeue = scenario.holdCalls(3, 'Queues/Work', 'asked by')
    const recovery = scenario.holdCalls(2, 'Controller/ReadMetadataVersion', 'asked by')
    const heartbeats = scenario.holdCalls(3, 'Controller/Heartbeat', 'asked by')
    await scenario.until('the consumer is removed', () => cluster.image.topology.consumers.get(QUEUE)?.size === 1)
    heartbeats.release()
    await scenario.until('the node is back', () => cluster.image.nodes.get(3)?.fenced === false)
    recovery.release()
    await scenario.until('a message is delivered', () => next.length > 0)
    requeue.release()
    await scenario.until('both are delivered', () => next.length === 2)
    expect(next).toEqual(['held', 'ready'])
    session.close()
    const returned = await consume(scenario, await open(scenario, 3))
    await scenario.until('the node consumes again', () => returned.length === 2)
  }))

it.each([1, 3])('a deposed leader fails with a retriable error to list %i jobs that its log lacks', (count) =>
  play(OPTIONS, async (scenario) => {
    const { cluster } = scenario
    await declare(scenario)
    const session = await open(scenario, 3)
    const received = await consume(scenario, session)
    expect(cluster.stateOf('__queue_state')?.leader).toBe(3)
    scenario.cut(2, [1])
    await scenario.until('the queue has another leader', () => cluster.stateOf(QUEUE)?.leader !== 2)
    for (let at = 0; at < count; at++) await cluster.run(session.publish(QUEUE, `${at}`))
    await scenario.until('the messages are leased', () => received.length === count)
    const deposed = brokerOf(scenario.node(2))
    const peeking = peekJobs(nodeContext(deposed, 'test'), deposed, { ...queueNameOf(QUEUE), partition: 0, maxJobs: 10 })
    await expect(cluster.run(peeking)).rejects.toMatchObject({ retriable: true })
  }),
)

it.each(['first', 'repeated'])('a node that is mistaken for crashed does not confirm a message after the %s bind', (which) =>
  play(OPTIONS, async (scenario) => {
    const { cluster } = scenario
    const [subscriber, publisher] = [await declare(scenario, {}, { durable: false }), await open(scenario, 3)]
    await scenario.advance(1000)
    cluster.network.hold(({ to, isAnswer }) => to === 'n3' && isAnswer)
    for (const host of ['n1', 'n2']) cluster.network.refuse(host, 'n3')
    await scenario.until('the node is fenced', () => !cluster.isWhole)
    if (which === 'repeated') {
      void (await open(scenario, 1)).bind(QUEUE, 'new').catch(() => {})
      await scenario.advance(100)
    }
    await cluster.run(subscriber.bind(QUEUE, 'new'))
    expect(await cluster.run(publisher.publish('new', 'a'))).toBe('unknown')
  }),
)

// A new controller gives its predecessor only half a session timeout, which is shorter than a metadata lease.
it('a stopping node that does not know that it is fenced does not return a message after a bind', () =>
  play({ config: CALM_CONFIG }, async (scenario) => {
    const { cluster } = scenario
    const [first, second, stopping] = scenario.nodesByController as [number, number, number]
    const [subscriber, publisher] = [await open(scenario, first), await open(scenario, stopping)]
    await cluster.run(subscriber.declare(QUEUE, {}, { durable: false }))
    // Outlasts the stale leases that the nodes have assumed at their start.
    await scenario.advance(4000)
    for (const nodeId of [first, second]) cluster.network.refuse(`n${nodeId}`, `n${stopping}`)
    const stopped = scenario.node(stopping).stop()
    await scenario.until('the node is fenced', () => brokerOf(scenario.node(first)).view.image.nodes.get(stopping)?.fenced === true)
    await cluster.run(subscriber.bind(QUEUE, 'new'))
    expect(await cluster.run(publisher.publish('new', 'a'))).not.toBe('returned')
    await cluster.run(stopped)
  }))

it('a node confirms messages while it transfers its partitions', () =>
  play(OPTIONS, async (scenario) => {
    const received = await consume(scenario, await declare(scenario))
    const publisher = await open(scenario, 3)
    const heartbeats = scenario.holdCalls(3, 'Controller/Heartbeat', 'asked by')
    const stopped = scenario.node(3).stop()
    expect(await scenario.cluster.run(publisher.publish(QUEUE, 'a'))).toBe('confirmed')
    await scenario.until('the message is delivered', () => received.length === 1)
    heartbeats.release()
    await scenario.cluster.run(stopped)
  }))

it.each(['opens its first session', 'restarts'])('a node that %s after a mistaken fencing waits for the stale lease', (event) =>
  play(OPTIONS, async (scenario) => {
    const { cluster } = scenario
    await scenario.advance(1000)
    cluster.network.hold(({ to, isAnswer }) => to === 'n3' && isAnswer)
    for (const host of ['n1', 'n2']) cluster.network.refuse(host, 'n3')
    await scenario.until('the node is fenced', () => brokerOf(scenario.node(2)).view.image.nodes.get(3)?.fenced === true)
    if (event === 'restarts') {
      scenario.node(2).kill()
      scenario.node(2).start()
      await scenario.until('the node is back', () => brokerOf(scenario.node(2))?.hasMetadataLease())
    }
    const { hasMetadataLease } = brokerOf(scenario.node(3))
    expect(hasMetadataLease()).toBe(true)
    await declare(scenario, {}, { durable: false })
    expect(hasMetadataLease()).toBe(false)
  }),
)

it('a declaration does not wait for the lease of a node that was fenced and has caught up', () =>
  play(OPTIONS, async (scenario) => {
    const heartbeats = scenario.holdCalls(3, 'Controller/Heartbeat', 'asked by')
    await open(scenario, 2)
    await scenario.until('the node is fenced', () => !scenario.cluster.isWhole)
    heartbeats.release()
    await scenario.until('the node is back', () => scenario.cluster.isWhole)
    await scenario.cluster.run(brokerOf(scenario.node(2)).catchUp.sync())
    void (await open(scenario, 2)).declare(QUEUE, {}, { durable: false })
    await scenario.until('the queue is declared', () => exists(scenario), 1500)
  }))

it('an isolated node closes its sessions, and refuses new ones until it is back', () =>
  play(OPTIONS, async (scenario) => {
    await declare(scenario)
    const session = await open(scenario, 3)
    await consume(scenario, session)
    scenario.cut(3, [1, 2])
    await scenario.until('the session is closed', () => session.error?.code === 'CONNECTION_FORCED')
    await expect(open(scenario, 3)).rejects.toThrow('cannot reach a controller')
    scenario.cluster.network.heal()
    await scenario.until('the node is back', () => brokerOf(scenario.node(3)).hasMetadataLease())
    await open(scenario, 3)
  }))

it.each([true, false])('a message has one holder while its node cannot reach the home for long (durable: %s)', (durable) =>
  play(OPTIONS, async (scenario) => {
    const [rival, holder] = [await declare(scenario, {}, { durable }), await open(scenario, 3)]
    await scenario.cluster.run(rival.publish(QUEUE, 'a'))
    expect(await consume(scenario, holder, 1)).toEqual(['a'])
    const received = await consume(scenario, rival)
    scenario.cut(3, [2])
    const isRedelivered = await scenario.cluster.until(() => received.length > 0, 40_000)
    expect(isRedelivered && holder.isOpen).toBe(false)
  }),
)

it('a commit closes the connection, not the channel, if the coordinator has aborted its transaction', () =>
  play(OPTIONS, async (scenario) => {
    const { cluster, admin } = scenario
    const received = await consume(scenario, await declare(scenario))
    const session = await open(scenario, 3)
    await cluster.run(session.call((channel) => channel.selectTransactions()))
    for (const id of ['a', 'b']) void session.publish(QUEUE, id)
    const hold = cluster.network.hold(({ to, path, isAnswer }) => to === 'n3' && isAnswer && path.endsWith('/Produce'))
    const committing = session.call((channel) => channel.commit()).catch(() => {})
    await scenario.until('the messages are written', () => hold.count > 0)
    const { transactions } = await cluster.run(admin.transactions.list({ topic: QUEUE }))
    for (const { producerId } of transactions) await cluster.run(admin.transactions.abort({ producerId }))
    hold.release()
    await cluster.run(committing)
    expect(session.error).toMatchObject({ code: 'CONNECTION_FORCED', cause: { code: 'TRANSACTION_ABORTED' } })
    await scenario.advance(1000)
    expect(received).toEqual([])
  }))

it('a connection that stays blocked causes a warning', () =>
  play(OPTIONS, async (scenario) => {
    await declare(scenario, {}, { durable: false })
    const session = await open(scenario, 3)
    const warnings = (): string[] => healthWarnings(NODE_ACCESS, brokerOf(scenario.node(3))).map(({ code }) => code)
    const hold = scenario.holdCalls(3, 'ExchangeNodes/CallQueueHome', 'asked by')
    const confirms = Promise.all(Array.from({ length: 17 }, () => session.publish(QUEUE, 'x'.repeat(1024 * 1024))))
    await scenario.advance(1000)
    expect(warnings()).toEqual([])
    await scenario.until('the node warns', () => warnings().includes('PUBLISHERS_BLOCKED'))
    hold.release()
    await scenario.cluster.run(confirms)
    expect(warnings()).toEqual([])
  }))

it('a failed dead letter keeps its queue from being empty, and its warning ends with the queue', () =>
  play(OPTIONS, async (scenario) => {
    const session = await declare(scenario, { 'x-dead-letter-exchange': 'missing', 'x-dead-letter-strategy': 'at-least-once' })
    const { failingTasks } = brokerOf(scenario.node(2))
    void session.publish(QUEUE, 'a')
    void session.consume(QUEUE, 1, ({ tag }) => void session.call((channel) => channel.settle(tag, false, 'reject')))
    await scenario.until('the task fails', () => failingTasks.list().length > 0)
    await scenario.cluster.run(remove(await open(scenario, 3), 'if-empty'))
    expect(exists(scenario)).toBe(true)
    await scenario.cluster.run(remove(session, 'always'))
    await scenario.until('the warning ends', () => failingTasks.list().length === 0)
  }))

/** Fills the queue, and has a consumer on its home process the messages after the first `heldCount` one at a time. */
async function drain(scenario: Scenario, prefetch: number, heldCount: number, workMs: number) {
  const { cluster } = scenario
  const [session, count] = [await declare(scenario), 300]
  // Commits must be faster than the consumer.
  cluster.network.slowness = 0.01
  for (const nodeId of [1, 2, 3]) cluster.node(nodeId).disk.slowness = 0.01
  await cluster.run(Promise.all(Array.from({ length: prefetch + count }, (_, at) => session.publish(QUEUE, `${at}`))))
  const { store } = brokerOf(cluster.node(2)).exchanges.queueOf(cluster.image.topology.queues.get(QUEUE) as StoredQueue)
  const requests = vi.spyOn(store, 'work')
  const { clock } = brokerOf(cluster.node(2)).runtime
  const times: number[] = []
  let turn: Promise<unknown> = Promise.resolve()
  const receive = ({ tag }: Delivery): void => {
    if (tag <= heldCount || tag > heldCount + count) return
    turn = turn.then(() => session.call((channel) => channel.settle(tag, false, 'ack'), workMs)).then(() => times.push(clock.monotonic()))
  }
  await cluster.run(session.consume(QUEUE, prefetch, receive))
  await scenario.until('all messages are acknowledged', () => times.length === count)
  return { requestsPerMessage: requests.mock.calls.length / count, msPerMessage: (Math.max(...times) - Math.min(...times)) / count }
}

it('the acknowledgements of a busy consumer share commits, without slowing it', () =>
  play(OPTIONS, async (scenario) => {
    const { requestsPerMessage, msPerMessage } = await drain(scenario, 64, 0, 1)
    expect(requestsPerMessage).toBeLessThan(0.4)
    expect(msPerMessage).toBeLessThanOrEqual(1)
  }))

it('a consumer that holds most of its window receives the next message without lingering', () =>
  play(OPTIONS, async (scenario) => {
    expect((await drain(scenario, 64, 63, 0)).msPerMessage).toBeLessThan(2)
  }))
