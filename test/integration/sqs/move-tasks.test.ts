/** Message move tasks. */
import type { SQS, StartMessageMoveTaskRequest } from '@aws-sdk/client-sqs'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Originals } from '../../../broker/queues/dead-letters/originals.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { AUDIT_TOPIC, QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { arnOf, errorOf, FIFO, redriveTo, TestQueue } from '../../support/sqs.ts'
import { valuesOf as valuesIn } from '../dead-letters/support.ts'
import { queueSettings, times } from '../jobs/job-support.ts'
import { OPEN_NODE, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { shareSqs, sqsOf } from './sqs-support.ts'

const TEN = times(10, String)

function tasksOf(sqs: SQS, name: string) {
  const SourceArn = arnOf(name)
  const list = async (MaxResults?: number) => (await sqs.listMessageMoveTasks({ SourceArn, MaxResults })).Results ?? []
  return {
    list,
    start: (options: Partial<StartMessageMoveTaskRequest> = {}) => sqs.startMessageMoveTask({ SourceArn, ...options }),
    until: (Status: string, ApproximateNumberOfMessagesMoved: number = expect.any(Number)) =>
      expect.poll(() => list()).toMatchObject([{ Status, ApproximateNumberOfMessagesMoved }]),
  }
}

/** Fails every message of the queue until it is dead-lettered. */
async function failAll(queue: TestQueue): Promise<void> {
  await expect.poll(() => queue.receive({ VisibilityTimeout: 0 }).then(() => queue.counts())).toEqual([0, 0, 0])
}

/** Creates the queue `name`, and the queue `dead-<name>` with the bodies as its dead letters. */
async function withLetters(sqs: SQS, name: string, bodies: readonly string[]) {
  const type = name.endsWith('.fifo') ? FIFO : {}
  const dead = await TestQueue.create(sqs, `dead-${name}`, type)
  const queue = await TestQueue.create(sqs, name, { ...type, ...redriveTo(`dead-${name}`) })
  await queue.sendAll(bodies, { MessageGroupId: 'a' })
  await failAll(queue)
  return { dead, queue, tasks: tasksOf(sqs, `dead-${name}`) }
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const shared = shareSqs(deploy)
  const valuesOf = (name: string) => valuesIn(shared.cluster.tm, name)

  it('returns each message to its source, from all partitions, and leaves those in flight', async () => {
    const { dead, tasks } = await withLetters(shared.sqs, 'first', ['held', 'a'])
    await dead.next({ VisibilityTimeout: 600 })
    await shared.cluster.tm.admin.growTopic('dead-first', 3)
    const second = await shared.create('second', redriveTo('dead-first'))
    for (const body of TEN) await second.send(body, { MessageGroupId: body })
    await failAll(second)
    expect(await tasks.list()).toEqual([])
    await tasks.start()
    await tasks.until('COMPLETED', 11)
    const counts = { ApproximateNumberOfMessagesMoved: 11, ApproximateNumberOfMessagesToMove: 11 }
    for (const node of shared.cluster.nodes)
      expect(await tasksOf(await sqsOf(shared.cluster, 'app', node), 'dead-first').list()).toEqual([
        { Status: 'COMPLETED', SourceArn: arnOf('dead-first'), StartedTimestamp: expect.any(Number), ...counts },
      ])
    expect([(await valuesOf('first')).slice(2), (await valuesOf('second')).slice(10).sort()]).toEqual([['a'], TEN])
    expect(await dead.counts()).toEqual([0, 1, 0])
    expect(await shared.cluster.tm.admin.queues.peek({ topic: 'first', group: 'auditors' }, 0)).toMatchObject([
      { offset: 0n },
      { offset: 1n },
    ])
  })

  it('moves a message any number of times', async () => {
    const { queue, tasks } = await withLetters(shared.sqs, 'repeated', ['a'])
    for (let count = 0; count < 4; count++) {
      await failAll(queue)
      await tasks.start()
      await tasks.until('COMPLETED', 1)
    }
    expect(await tasks.list(10)).toHaveLength(4)
    expect(await queue.next()).toMatchObject({ Body: 'a', Attributes: { ApproximateReceiveCount: '1' } })
  })

  it('needs a destination for a message that was sent to the dead-letter queue', async () => {
    const { dead, queue, tasks } = await withLetters(shared.sqs, 'mixed', ['letter'])
    await Promise.all([dead.send('direct'), shared.create('other')])
    await tasks.start()
    await tasks.until('FAILED', 1)
    expect((await tasks.list())[0]?.FailureReason).toMatch(/^CouldNotDetermineMessageSource/)
    await failAll(queue)
    await tasks.start({ DestinationArn: arnOf('other') })
    await tasks.until('COMPLETED', 2)
    expect([await valuesOf('other'), await dead.counts()]).toEqual([
      ['direct', 'letter'],
      [0, 0, 0],
    ])
  })

  it('waits for a FIFO message in flight, can be cancelled, and keeps the order', async () => {
    const { dead, queue, tasks } = await withLetters(shared.sqs, 'ordered.fifo', ['a', 'b', 'c'])
    const held = await dead.next({ VisibilityTimeout: 600 })
    const { TaskHandle } = await tasks.start({ MaxNumberOfMessagesPerSecond: 2 })
    expect(await tasks.list()).toMatchObject([{ Status: 'RUNNING', TaskHandle, MaxNumberOfMessagesPerSecond: 2 }])
    expect(await errorOf(tasks.start())).toMatch(/^InvalidParameterValue.*already/)
    expect(await shared.sqs.cancelMessageMoveTask({ TaskHandle })).toMatchObject({ ApproximateNumberOfMessagesMoved: 0 })
    await tasks.until('CANCELLED', 0)
    const next = await tasks.start()
    await dead.hide(held, 1)
    await tasks.until('COMPLETED', 3)
    expect(await errorOf(shared.sqs.cancelMessageMoveTask({ TaskHandle: next.TaskHandle }))).toMatch(/^ResourceNotFound/)
    expect((await valuesOf('ordered.fifo')).slice(3)).toEqual(['a', 'b', 'c'])
    expect(await queue.next()).toMatchObject({ Body: 'a' })
  })

  it('continues when a full destination has room again', async () => {
    const { tasks } = await withLetters(shared.sqs, 'overflow', ['a', 'b', 'c'])
    const full = await shared.create('full')
    await shared.cluster.tm.admin.alterConfigs('full', { set: { 'backlog.max.records': '2' } })
    await expect.poll(() => errorOf(full.send('x'))).toMatch(/^RequestThrottled/)
    const appends = vi.spyOn(Originals.prototype, 'append')
    onTestFinished(() => appends.mockRestore())
    await tasks.start({ DestinationArn: arnOf('full') })
    await expect.poll(() => appends.mock.settledResults[0]?.type).toBe('rejected')
    await shared.cluster.tm.admin.alterConfigs('full', { reset: ['backlog.max.records'] })
    await tasks.until('COMPLETED', 3)
    expect((await valuesOf('full')).filter((value) => value !== 'x')).toEqual(['a', 'b', 'c'])
  })

  it('refuses invalid requests', async () => {
    const { tasks } = await withLetters(shared.sqs, 'refused', ['a'])
    await shared.create('refused.fifo', FIFO)
    for (const [options, expected] of [
      [{ SourceArn: 'x' }, /^InvalidParameterValue.*SourceArn/],
      [{ SourceArn: arnOf('absent') }, /^ResourceNotFound/],
      [{ SourceArn: arnOf('refused') }, /^InvalidParameterValue.*not a dead-letter queue/],
      [{ DestinationArn: arnOf('absent') }, /^ResourceNotFound/],
      [{ DestinationArn: arnOf('refused.fifo') }, /^InvalidParameterValue.*another standard queue/],
      [{ DestinationArn: arnOf('dead-refused') }, /^InvalidParameterValue.*another standard queue/],
      [{ MaxNumberOfMessagesPerSecond: 501 }, /^InvalidParameterValue.*500/],
    ] as const)
      expect(await errorOf(tasks.start(options))).toMatch(expected)
    expect(await errorOf(shared.sqs.cancelMessageMoveTask({ TaskHandle: 'x' }))).toMatch(/^ResourceNotFound/)
  })

  it.runIf(isSecured)('requires write on the destination, is audited, and fails when a permission is revoked', async () => {
    const { cluster } = shared
    const { dead } = await withLetters(shared.sqs, 'guarded.fifo', ['a'])
    await dead.next({ VisibilityTimeout: 600 })
    await cluster.createUser('mover', [
      { operation: 'read', topic: 'dead-guarded.fifo' },
      { operation: 'read', group: 'sqs.dead-guarded.fifo' },
    ])
    const tasks = tasksOf(await sqsOf(cluster, 'mover'), 'dead-guarded.fifo')
    for (const options of [{}, { DestinationArn: arnOf('guarded.fifo') }])
      expect(await errorOf(tasks.start(options))).toMatch(/^AccessDenied/)
    await cluster.admin.admin.rules.add([{ user: 'mover', operation: 'write', topic: 'guarded.fifo' }])
    await cluster.untilInSync()
    await tasks.start()
    await cluster.admin.admin.rules.remove([{ user: 'mover', resource: { group: 'sqs.dead-guarded.fifo' } }])
    await tasks.until('FAILED', 0)
    await expect.poll(() => valuesIn(cluster.admin, AUDIT_TOPIC)).toContainEqual(expect.stringMatching(/(?=.*User:mover).*start-move-task/))
  })
})

it('continues a task after a restart, without another SQS request', async () => {
  const cluster = await OPEN_NODE.deploy({ settings: queueSettings({}) })
  const { tasks } = await withLetters(await sqsOf(cluster), 'work.fifo', ['a', 'b', 'c'])
  await tasks.start({ MaxNumberOfMessagesPerSecond: 1 })
  await cluster.restart()
  await expect.poll(() => valuesIn(cluster.tm, 'work.fifo')).toEqual('abcabc'.split(''))
})

it.each(['before', 'after'])('moves each message once if the coordinator stops %s a batch is written', async (moment) => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true, settings: queueSettings({ statePartitions: 1 }) })
  const first = await withLetters(await sqsOf(cluster), 'work', TEN)
  const coordinator = await cluster.leaderOf(QUEUE_STATE_TOPIC)
  const sqs = await sqsOf(
    cluster,
    'app',
    cluster.nodes.find((node) => node !== coordinator),
  )
  const { append } = Originals.prototype
  const [interrupted, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const spy = vi.spyOn(Originals.prototype, 'append').mockImplementationOnce(async function (this: Originals, ...request) {
    if (moment === 'after') await append.apply(this, request)
    interrupted.resolve()
    await resumed.promise
    throw new TidemarkError('UNAVAILABLE', 'connection lost', { outcome: 'indeterminate' })
  })
  onTestFinished(() => spy.mockRestore())
  await tasksOf(await sqsOf(cluster, 'app', coordinator), 'dead-work').start({ MaxNumberOfMessagesPerSecond: 6 })
  await interrupted.promise
  expect(await first.dead.receive()).toEqual([])
  const stopped = coordinator.stop()
  resumed.resolve()
  await stopped
  await tasksOf(sqs, 'dead-work').until('COMPLETED', 10)
  expect((await valuesIn(cluster.tm, 'work')).slice(10).sort()).toEqual(TEN)
  expect(await new TestQueue(sqs, 'dead-work').counts()).toEqual([0, 0, 0])
})
