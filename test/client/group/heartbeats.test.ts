/** The heartbeat loop while the application blocks the event loop. Runs on virtual time, with a stub coordinator. */
import { expect, it, vi } from 'vitest'
import { type HeartbeatEvents, Heartbeats } from '../../../client/group/heartbeats.ts'
import { groupSettings } from '../../../client/group/settings.ts'
import type { GroupCalls } from '../../../client/group-calls.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { HeartbeatRequest, HeartbeatResponse } from '../../../protocol/gen/tidemark/v1/groups.ts'
import { SimProcess } from '../../sim/process.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

const ROUND_TRIP_MS = 10
const RESPONSE = {
  memberEpoch: 1,
  sessionTimeoutMs: 30_000,
  heartbeatIntervalMs: 3000,
  assignment: [{ topic: 'orders', topicId: Buffer.alloc(16), assignedEpoch: 1, partitions: [0] }],
  paused: false,
  idle: false,
} satisfies Partial<HeartbeatResponse>

/** Blocks the member's process ten times, with the pause that the library makes between long handler calls. Returns its losses. */
async function lossesOf(blockMs: number, startMs: number): Promise<unknown[]> {
  const time = new VirtualTime()
  const process = new SimProcess('member', time, () => 0.9)
  // After a block, Node.js runs an overdue timeout before it reads a response that has arrived in time.
  const once = (_name: string, { maxWaitMs }: HeartbeatRequest, { timeoutMs }: { readonly timeoutMs: number }) => {
    const deadlineMs = time.nowMs + timeoutMs
    return new Promise((resolve, reject) =>
      process.timers.after(maxWaitMs + ROUND_TRIP_MS, () =>
        time.nowMs < deadlineMs ? resolve(RESPONSE) : reject(new TidemarkError('REQUEST_TIMED_OUT')),
      ),
    )
  }
  const lost = vi.fn<HeartbeatEvents['lost']>()
  const heartbeats = new Heartbeats(
    process,
    { once } as unknown as GroupCalls,
    groupSettings({ group: 'billing', start: 'earliest' }),
    { topics: ['orders'], topicPattern: '', clientId: '' },
    { assigned() {}, lost } as unknown as HeartbeatEvents,
  )
  heartbeats.start()
  await time.advance(startMs)
  for (let count = 0; count < 10; count++) {
    process.pause()
    await time.advance(blockMs)
    process.resume()
    await time.advance(100)
  }
  heartbeats.stop()
  return lost.mock.calls.map(([, error]) => error.message)
}

it.each([5500, 8000, 8500, 9900])('keeps a session of 30 s through repeated blocks of %i ms', async (blockMs) => {
  for (const startMs of [3100, 4500, 6000]) expect(await lossesOf(blockMs, startMs)).toEqual([])
})

it('loses the session in a longer block, and names that as the cause', async () => {
  expect(await lossesOf(31_000, 3100)).toContainEqual(expect.stringContaining('the event loop was blocked'))
})
