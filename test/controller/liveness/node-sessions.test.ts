import { describe, expect, it } from 'vitest'
import { NodeSessions } from '../../../controller/liveness/node-sessions.ts'
import { clusterOf } from '../fixtures.ts'

const TIMEOUT_MS = 1000

function start(lastLeaderId = -1) {
  let nowMs = 0
  const image = clusterOf(3)
  const sessions = new NodeSessions({ now: () => 0, monotonic: () => nowMs }, TIMEOUT_MS)
  sessions.restart(image, lastLeaderId)
  return { image, sessions, at: (ms: number) => void (nowMs = ms) }
}

describe('sessions', () => {
  it('expire after the session timeout, and are renewed by every heartbeat', () => {
    const { image, sessions, at } = start()
    at(900)
    sessions.renew(1, 2, 5)
    at(1001)
    expect(sessions.expired(image)).toEqual([2, 3])
    at(1901)
    expect(sessions.expired(image)).toEqual([1, 2, 3])
  })

  it('restart in full under a new active controller, and at half length for the previous controller', () => {
    const { image, sessions, at } = start(2)
    at(501)
    expect(sessions.expired(image)).toEqual([2])
    at(1000)
    expect(sessions.expired(image)).toEqual([2])
  })

  it('track the metadata version that each node has applied', () => {
    const { image, sessions } = start()
    sessions.renew(1, 2, 10)
    sessions.renew(2, 3, 9)
    sessions.renew(3, 4, 12)
    expect([9, 10, 12].map((version) => sessions.othersReached(image, 3, version))).toEqual([true, false, false])
    expect(sessions.othersReached(image, 2, 10)).toBe(true)
  })
})
