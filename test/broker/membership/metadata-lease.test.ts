/** Tests the metadata lease, which determines when a node may act as a coordinator. */
import { beforeEach, expect, it } from 'vitest'
import { MetadataLease } from '../../../broker/membership/metadata-lease.ts'
import { EMPTY_IMAGE } from '../../../controller/metadata/image.ts'

const SESSION_MS = 6000

let nowMs: number
let view: { image: typeof EMPTY_IMAGE }
let lease: MetadataLease

beforeEach(() => {
  nowMs = 0
  view = { image: { ...EMPTY_IMAGE, version: 10 } }
  lease = new MetadataLease({ monotonic: () => nowMs }, view, SESSION_MS)
})

function heartbeat(sentAtMs: number, metadataVersion: number, fenced = false): void {
  nowMs = sentAtMs + 100
  lease.onHeartbeat(sentAtMs, { fenced, metadataVersion })
}

function isValidAt(timeMs: number): boolean {
  nowMs = timeMs
  return lease.isValid
}

it('begins when the announced version is applied, and lasts one session from the sending of the heartbeat', () => {
  expect(lease.isValid).toBe(false)
  heartbeat(1000, 11)
  expect(lease.isValid).toBe(false)
  view.image = { ...view.image, version: 11 }
  expect([isValidAt(6999), isValidAt(7000)]).toEqual([true, false])
})

it('is neither ended nor extended by versions that are not applied', () => {
  heartbeat(0, 10)
  heartbeat(2000, 11)
  heartbeat(4000, 12)
  expect([isValidAt(5999), isValidAt(6000)]).toEqual([true, false])
})

it('holds on a node that always trails the controller by one heartbeat', () => {
  for (let beat = 0; beat < 20; beat++) {
    heartbeat(beat * 2000, 10 + beat)
    expect(lease.isValid).toBe(true)
    view.image = { ...view.image, version: 10 + beat }
  }
})

it('is revoked by fencing, and does not return before the node has caught up', () => {
  heartbeat(0, 10)
  heartbeat(1000, 10, true)
  expect(lease.isValid).toBe(false)
  heartbeat(2000, 12)
  expect(lease.isValid).toBe(false)
})
