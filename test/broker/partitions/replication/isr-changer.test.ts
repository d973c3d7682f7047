/** How a leader handles the controller's responses to ISR changes. */
import { describe, expect, it } from 'vitest'
import { IsrChanger, type IsrPartition } from '../../../../broker/partitions/replication/isr-changer.ts'
import type { IsrProposal } from '../../../../broker/partitions/replication/leader-state.ts'
import type { AlterPartitionResult, ResponseOf } from '../../../../controller/requests/requests.ts'
import { type ErrorCode, TidemarkError } from '../../../../protocol/errors.ts'
import { createWorld, TOPIC_ID } from '../../../log/support.ts'

const PROPOSAL: IsrProposal = { leaderEpoch: 4, partitionEpoch: 7, isr: [{ nodeId: 1, nodeEpoch: 0 }] }

type Answer = AlterPartitionResult['error'] | 'done'

class Rig {
  readonly world = createWorld()
  readonly told: string[] = []
  readonly asked: number[] = []
  readonly partition: IsrPartition
  readonly changer: IsrChanger
  #next = Promise.withResolvers<ResponseOf<'alterPartitions'>>()

  constructor() {
    this.partition = {
      topic: 'orders',
      topicId: TOPIC_ID,
      partition: 0,
      isLeader: true,
      isRetired: false,
      leaderEpoch: 4,
      metadata: { partitionEpoch: 7 } as IsrPartition['metadata'],
      isrDecided: ({ partitionEpoch }) => void this.told.push(`decided ${partitionEpoch}`),
      isrRefused: () => void this.told.push('refused'),
    }
    this.changer = new IsrChanger({
      runtime: this.world.runtime,
      node: () => ({ clusterId: 'c', nodeId: 1, nodeEpoch: 3 }),
      controller: {
        send: (async (_name: string, request: { partitions: readonly unknown[] }) => {
          this.asked.push(request.partitions.length)
          this.#next = Promise.withResolvers()
          return this.#next.promise
        }) as never,
      },
    })
  }

  async tick(ms = 0): Promise<void> {
    this.world.time.advance(ms)
    for (let turn = 0; turn < 3; turn++) await new Promise(setImmediate)
  }

  async answer(what: Answer, partition = 0): Promise<void> {
    const state = what === 'done' ? ({ replicas: [1], isr: [1], partitionEpoch: 8 } as AlterPartitionResult['state']) : undefined
    const error = what === 'done' ? undefined : what
    this.#next.resolve({ partitions: [{ topicId: TOPIC_ID, partition, error, state }] })
    await this.tick()
  }

  async lose(): Promise<void> {
    this.#next.reject(new TidemarkError('UNAVAILABLE', 'the answer is lost'))
    await this.tick()
  }
}

function refusal(code: ErrorCode): Answer {
  return new TidemarkError(code)
}

async function asking(): Promise<Rig> {
  const rig = new Rig()
  rig.changer.propose(rig.partition, PROPOSAL)
  await rig.tick()
  expect(rig.asked).toEqual([1])
  return rig
}

describe('an ISR change', () => {
  it('is reported to the partition once it is decided', async () => {
    const rig = await asking()
    await rig.answer('done')
    await rig.tick(1000)
    expect([rig.told, rig.asked]).toEqual([['decided 8'], [1]])
  })

  it('is abandoned when the controller rejects it', async () => {
    const rig = await asking()
    await rig.answer(refusal('INELIGIBLE_REPLICA'))
    await rig.tick(1000)
    expect([rig.told, rig.asked]).toEqual([['refused'], [1]])
  })

  it('is retried after a lost response, and is not abandoned if the retry is rejected as already applied', async () => {
    const rig = await asking()
    await rig.lose()
    expect(rig.told).toEqual([])
    await rig.tick(100)
    expect(rig.asked).toEqual([1, 1])
    await rig.answer(refusal('INVALID_UPDATE_VERSION'))
    await rig.tick(1000)
    // The first request, whose response was lost, may have added the replica. The leader therefore waits for the metadata to show the
    // outcome.
    expect([rig.told, rig.asked]).toEqual([[], [1, 1]])
  })

  it('is retried if the response is for another partition', async () => {
    const rig = await asking()
    await rig.answer('done', 7)
    expect(rig.told).toEqual([])
    await rig.tick(100)
    expect(rig.asked).toEqual([1, 1])
  })

  it('is not abandoned by a deposed leader, which waits for the metadata', async () => {
    const rig = await asking()
    await rig.answer(refusal('FENCED_LEADER_EPOCH'))
    expect(rig.told).toEqual([])
  })

  it('is retried after a backoff if the controller does not have the current state yet', async () => {
    const rig = await asking()
    await rig.answer(refusal('NOT_CONTROLLER'))
    expect([rig.told, rig.asked]).toEqual([[], [1]])
    await rig.tick(100)
    expect(rig.asked).toEqual([1, 1])
    await rig.answer('done')
    expect(rig.told).toEqual(['decided 8'])
  })

  it('is batched with those of other partitions, one request at a time', async () => {
    const rig = await asking()
    const others = [1, 2].map((partition) => ({ ...rig.partition, partition }))
    for (const other of others) rig.changer.propose(other, PROPOSAL)
    await rig.tick(1000)
    expect(rig.asked).toEqual([1])
    await rig.answer('done')
    await rig.tick()
    expect(rig.asked).toEqual([1, 2])
  })
})
