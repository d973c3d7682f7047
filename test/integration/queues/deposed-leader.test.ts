/** The rounds of a partition leader that reach the queue's coordinator after leadership has moved. */
import { expect, it, vi } from 'vitest'
import { QueueCoordinator } from '../../../broker/queues/coordinator/coordinator.ts'
import type { RoundRequest } from '../../../broker/queues/state/round.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { eventually, SECURED_CLUSTER } from '../topologies.ts'

const QUEUE = { topic: 'jobs', group: 'crew' }
/** These refusals of the new leader take longer than one backoff of the old leader. */
const REFUSALS = 8

it.each(['the leader', 'another node'])('an acknowledgement through %s that finishes its job is not reported as failed', async (via) => {
  const cluster = await SECURED_CLUSTER.deploy()
  const { admin } = cluster.admin
  await cluster.createTopic(QUEUE.topic, { partitions: 1 })
  const node = via === 'the leader' ? await cluster.leaderOf(QUEUE.topic) : cluster.entry
  const post = (action: string, body: object): Promise<Response> =>
    fetch(cluster.url(`/queues/${QUEUE.topic}/${action}`, node), {
      method: 'POST',
      headers: { ...cluster.user?.headers, 'content-type': 'application/json' },
      body: JSON.stringify(body),
    })
  await cluster.tm.producer().send(QUEUE.topic, { value: 'job' })
  const received = await post('receive', { group: QUEUE.group, wait: '30s', lease: '10m' })
  const { jobs } = (await received.json()) as { jobs: { receipt: string }[] }

  // The coordinator is loading until the new leader asks. It then serves the old leader first.
  const { decide } = QueueCoordinator.prototype
  const waiting = Promise.withResolvers<void>()
  let oldEpoch: number | undefined
  let refusedCount = 0
  using _loading = vi.spyOn(QueueCoordinator.prototype, 'decide').mockImplementation(function (this: QueueCoordinator, ...args) {
    const epoch = args[2].leader?.epoch
    oldEpoch ??= epoch
    if (args[2].calls.some(({ settlements }) => settlements.length > 0)) waiting.resolve()
    const isLoading = epoch === oldEpoch ? refusedCount === 0 : refusedCount++ < REFUSALS
    if (isLoading) return Promise.reject(new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', 'loading', { outcome: 'failed' }))
    return decide.apply(this, args)
  })
  const acknowledged = post('ack', { receipt: jobs[0]?.receipt })
  await waiting.promise
  const { leader, replicas = [] } = (await admin.describeTopic(QUEUE.topic)).partitions[0] ?? {}
  await admin.cluster.reassign(QUEUE.topic, 0, replicas.toReversed())
  await eventually(async () => {
    await admin.cluster.electLeaders([{ topic: QUEUE.topic }])
    expect((await cluster.leaderOf(QUEUE.topic)).nodeId).not.toBe(leader)
  })

  // A node that forwards a request cannot tell whether the old leader has applied it.
  const body = await (await acknowledged).json()
  expect(body).toEqual(expect.toBeOneOf([{ settled: 1 }, expect.objectContaining({ outcome: 'indeterminate' })]))
  expect(await admin.queues.describe(QUEUE)).toMatchObject([{ leased: 0, ready: 0, startOffset: 1n }])
})

it.each(['the same', 'a later'])(
  '%s coordinator leases no job to a retired worker id in a delayed round of the old leader',
  async (which) => {
    const cluster = await SECURED_CLUSTER.deploy()
    const { admin } = cluster.admin
    await cluster.createTopic(QUEUE.topic, { partitions: 1 })
    using decide = vi.spyOn(QueueCoordinator.prototype, 'decide')
    using list = vi.spyOn(QueueCoordinator.prototype, 'list')
    const received = await fetch(cluster.url(`/queues/${QUEUE.topic}/receive`), {
      method: 'POST',
      headers: { ...cluster.user?.headers, 'content-type': 'application/json' },
      body: JSON.stringify({ group: QUEUE.group, wait: '1s' }),
    })
    expect(await received.json()).toMatchObject({ jobs: [] })
    await eventually(async () => expect(await admin.queues.describe(QUEUE)).toHaveLength(1))
    await cluster.tm.producer().send(QUEUE.topic, { value: 'job' })
    const [topic, queueId, { leader }] = decide.mock.calls.at(-1) as Parameters<QueueCoordinator['decide']>
    const coordinator = decide.mock.contexts.at(-1) as QueueCoordinator
    const round = (epoch: number, call: object, jobs: { offset: number; key: number }[] = []): RoundRequest => ({
      calls: [{ worker: 'retired', settlements: [], wanted: { max: jobs.length, leaseMs: 600_000, attemptsMax: 3 }, ...call }],
      scanned: { from: 0, upTo: jobs.length, jobs },
      logStartOffset: 0,
      leader: { epoch },
    })
    const moveLeader = async (name: string, partition: number): Promise<void> => {
      const describe = async () => (await admin.describeTopic(name)).partitions[partition]
      const { leader: before, replicas = [] } = (await describe()) ?? {}
      await admin.cluster.reassign(name, partition, [...replicas.filter((id) => id !== before), before as number])
      await eventually(async () => {
        await admin.cluster.electLeaders([{ topic: name }])
        expect((await describe())?.leader).not.toBe(before)
      })
    }

    const oldEpoch = leader?.epoch as number
    await coordinator.decide(topic, queueId, round(oldEpoch + 1, { retirement: { received: [] } }))
    let current = coordinator
    if (which === 'a later') {
      const shard = coordinator.shards().find((one) => [...one.entitiesOf(queueId.topicId)].length > 0)
      await moveLeader(QUEUE.topic, 0)
      await moveLeader('__queue_state', shard?.partition as number)
      await eventually(async () => {
        await admin.queues.describe(QUEUE)
        const loaded = (list.mock.contexts as QueueCoordinator[]).find((one) =>
          one.shards().some(({ partition }) => partition === shard?.partition),
        )
        current = loaded ?? coordinator
        expect(current === coordinator).toBe(false)
      })
    }

    const delayed = current.decide(topic, queueId, round(oldEpoch, {}, [{ offset: 0, key: 0 }]))
    await expect(delayed).rejects.toMatchObject({ code: 'FENCED_LEADER_EPOCH' })
    expect(await admin.queues.describe(QUEUE)).toMatchObject([{ leased: 0 }])
  },
)
