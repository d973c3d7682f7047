/** The parts of an S3 request that are computed without a network. */
import { createHash, randomBytes } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import { BodyHasher, slicesOf } from '../../../broker/archive/store/body-slices.ts'
import { nodeTimers } from '../../../runtime/node.ts'
import { signal } from './store-contract.ts'

describe('the body of a request', () => {
  const body = randomBytes(2 * 1024 ** 2)

  it('is sliced without copying', () => {
    const slices = [...slicesOf([body.subarray(0, 1), Buffer.alloc(0), body.subarray(1)])]
    expect(slices).toHaveLength(4)
    expect(slices.flat().every(({ buffer }) => buffer === body.buffer)).toBe(true)
    expect(Buffer.concat(slices.flat()).equals(body)).toBe(true)
  })

  it('is hashed at one slice per turn of the event loop, over all uploads', async () => {
    let [pending, pendingMax, turns] = [0, 0, 0]
    const nextTurn = (run: () => void): void => {
      pendingMax = Math.max(pendingMax, ++pending)
      nodeTimers.nextTurn(() => {
        pending--
        turns++
        run()
      })
    }
    const hasher = new BodyHasher({ ...nodeTimers, nextTurn })
    const digests = await Promise.all([1, 2, 3].map(() => hasher.hash([body], signal)))
    expect(digests).toEqual(new Array(3).fill(createHash('sha256').update(body).digest('hex')))
    expect({ pendingMax, turns }).toEqual({ pendingMax: 1, turns: 12 })
  })
})
