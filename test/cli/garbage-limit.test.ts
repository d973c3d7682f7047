import { expect, it } from 'vitest'
import { limitGarbage } from '../../cli/node/garbage-limit.ts'

const MIB = 1024 * 1024

/** Returns, for each sample of resident memory and buffer memory (both in MiB), whether it forces a garbage collection. */
function collections(samples: readonly (readonly [resident: number, buffers: number])[], total = 8192): boolean[] {
  let check = (): void => {}
  let [current, isCollected] = [samples[0], false]
  const after = (_ms: number, callback: () => void) => {
    check = callback
    return { cancel: () => {} }
  }
  const collect = (): void => {
    isCollected = true
  }
  limitGarbage(
    { after },
    {
      totalBytes: () => total * MIB,
      residentBytes: () => (current?.[0] ?? 0) * MIB,
      bufferBytes: () => (current?.[1] ?? 0) * MIB,
      collect,
    },
  )
  return samples.map((sample) => {
    ;[current, isCollected] = [sample, false]
    check()
    return isCollected
  })
}

it('collects only in a large process, and only after buffers have grown', () => {
  const buffers = [300, 130, 200, 240, 130].map((mib) => [600, mib] as const)
  expect(collections([[400, 300], ...buffers])).toEqual([false, true, false, false, true, false])
})

it('allows more growth when much memory is live, so that a large cache does not cause constant collections', () => {
  expect(collections([4000, 4000, 4900, 5100].map((mib) => [6000, mib] as const))).toEqual([true, false, false, true])
})

it('collects before a small container is full', () => {
  expect(
    collections(
      [
        [120, 60],
        [200, 60],
        [200, 80],
        [200, 90],
      ],
      256,
    ),
  ).toEqual([false, true, false, true])
})
