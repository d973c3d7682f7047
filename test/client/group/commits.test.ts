/** Interactions between concurrent offset commits, with a mock coordinator. */
import { expect, it } from 'vitest'
import type { GroupCalls } from '../../../client/group-calls.ts'
import { PartitionState } from '../../../client/group/partition-state.ts'
import { Commits, type OffsetCommit } from '../../../client/group/commits.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { codeOf, fastRuntime } from '../support.ts'

function reading(partition: number): PartitionState {
  const assigned = new PartitionState({ key: `t/${partition}`, topic: 't', topicId: Buffer.alloc(16), partition, epoch: 1 })
  assigned.state = 'reading'
  return assigned
}

it('a partition that is lost before its commit is sent settles without waiting for the commits of other partitions', async () => {
  const answer = Promise.withResolvers<{ partitions: object[] }>()
  const calls = { group: 'billing', call: () => answer.promise } as unknown as GroupCalls
  const commits = new Commits({
    calls,
    runtime: fastRuntime(1),
    memberId: 'm',
    instanceId: '',
    fenced: () => {},
    isRevocation: () => false,
  })
  const [lost, kept] = [reading(0), reading(1)]
  const commit = { offset: 5, leaderEpoch: -1, metadata: '', mayGoBack: false }
  const refused = codeOf(commits.request(lost, commit))
  const committed = commits.request(kept, commit)
  lost.state = 'over'
  let isSettled = false
  const settled = commits.settled(lost).then(() => (isSettled = true))
  // A busy-wait bug could starve timers, so this waits with microtasks only. The pending call is resolved before any assertion can fail.
  for (let turn = 0; turn < 100; turn++) await Promise.resolve()
  const wasSettled = isSettled
  answer.resolve({ partitions: [{}] })
  await Promise.all([committed, settled])
  expect([wasSettled, await refused]).toEqual([true, 'STALE_MEMBER_EPOCH'])
})

it('an explicit commit of a lower offset stays in effect when an earlier commit fails', async () => {
  const answers = [Promise.withResolvers<{ partitions: object[] }>(), Promise.withResolvers<{ partitions: object[] }>()]
  const sent = Promise.withResolvers<void>()
  let count = 0
  const call = (): Promise<{ partitions: object[] }> | undefined => {
    sent.resolve()
    return answers[count++]?.promise
  }
  const calls = { group: 'billing', call } as unknown as GroupCalls
  const commits = new Commits({
    calls,
    runtime: fastRuntime(1),
    memberId: 'm',
    instanceId: '',
    fenced: () => {},
    isRevocation: () => false,
  })
  const assigned = reading(0)
  assigned.startAt(0)
  assigned.watermark.finish(assigned.plan(11, 1))
  const commit: OffsetCommit = { offset: 11, leaderEpoch: -1, metadata: '', mayGoBack: false }
  const failed = codeOf(commits.request(assigned, commit))
  await sent.promise
  const wentBack = commits.request(assigned, { ...commit, offset: 5, mayGoBack: true })
  answers[0]?.reject(new TidemarkError('REQUEST_TIMED_OUT'))
  expect(await failed).toBe('REQUEST_TIMED_OUT')
  answers[1]?.resolve({ partitions: [{}] })
  await wentBack
  expect([assigned.committed, assigned.offsetToCommit(false)]).toEqual([5, -1])
})
