/** Many members that join a group at the same time. */
import { describe, expect, it, vi } from 'vitest'
import { ImageTopics } from '../../../broker/groups/image-topics.ts'
import { times } from '../jobs/job-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { retried } from '../transactions/support.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { TimeSlices } from '../../../runtime/turns.ts'

const MEMBERS = 100

interface Response {
  readonly memberEpoch: string
  readonly idle?: boolean
  readonly assignment?: readonly { readonly topicId: string; readonly partitions: readonly number[] }[]
}

/** Sends the heartbeat to each node in turn, until one is the coordinator. */
function heartbeat(cluster: Deployment, request: object): Promise<Response> {
  let attempt = 0
  return retried(async () => {
    const url = cluster.url('/tidemark.v1.Groups/Heartbeat', cluster.nodes[attempt++ % cluster.nodes.length])
    const headers = { ...cluster.user?.headers, 'content-type': 'application/json' }
    const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify(request) })
    if (response.ok) return (await response.json()) as Response
    const text = await response.text()
    throw new TidemarkError(text.includes('COORDINATOR') ? 'UNAVAILABLE' : 'INTERNAL', text)
  })
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('responds to every join with a share of the partitions, and gives each partition to one member', async () => {
    const cluster = await deploy()
    await cluster.createTopic('orders', { partitions: MEMBERS })
    const topics = ['orders', ...times(200, (at) => `unknown-${at}`)]
    const beat = (at: number, last?: Response) =>
      heartbeat(cluster, {
        group: 'g',
        memberId: `m${at}`,
        topics,
        sessionTimeoutMs: 300_000,
        memberEpoch: last?.memberEpoch,
        owned: last?.assignment?.map(({ topicId, partitions }) => ({ topicId, partitions })),
      })
    using lookUp = vi.spyOn(ImageTopics.prototype, 'byName')
    let responses = await Promise.all(times(MEMBERS, (at) => beat(at)))
    expect(responses.filter(({ idle }) => idle)).toEqual([])
    // Resolving the subscription of every member for each join would take a million lookups.
    expect(lookUp.mock.calls.length).toBeLessThan(10 * MEMBERS * topics.length)
    lookUp.mockRestore()
    const assigned = async (): Promise<unknown> => {
      responses = await Promise.all(responses.map((last, at) => beat(at, last)))
      return responses.map(({ assignment = [] }) => assignment.flatMap(({ partitions }) => partitions)).sort(([a = 0], [b = 0]) => a - b)
    }
    await expect.poll(assigned, { interval: 300 }).toEqual(times(MEMBERS, (partition) => [partition]))
    // A new subscription recomputes the assignment, so many at once must not share a turn of the event loop.
    using sliced = vi.spyOn(TimeSlices.prototype, 'run')
    const last = await beat(0, responses[0])
    // The HTTP server slices each request too.
    const usualCount = sliced.mock.calls.length
    sliced.mockClear()
    topics.pop()
    await beat(0, last)
    expect(sliced).toHaveBeenCalledTimes(usualCount + 1)
  })
})
