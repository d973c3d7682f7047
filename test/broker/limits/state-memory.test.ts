import { describe, expect, it } from 'vitest'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import { compactionMemoryOf, stateMemoryOf } from '../../../broker/limits/memory-limits.ts'
import { takeoverFactor } from '../../../broker/limits/state-memory.ts'
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { oldGenerationBytes } from '../../../runtime/node-memory.ts'

const MIB = 1024 * 1024

describe('the derived budgets', () => {
  it.each([
    { heap: 128, total: 16_384, nodeCount: 1, state: 48, compaction: 512 },
    { heap: 4096, total: 256, nodeCount: 1, state: 48, compaction: 16 },
    { heap: 4096, total: 4096, nodeCount: 16, state: 48, compaction: 16 },
    { heap: 32, total: 256, nodeCount: 1, state: 8, compaction: 16 },
  ])('follow a heap of $heap MiB and $total MiB for $nodeCount nodes', ({ heap, total, nodeCount, state, compaction }) => {
    const config = { limits: { stateMemoryBytes: 0, compactionMemoryBytes: 0 }, machine: { nodeCount } }
    const host = { memoryLimits: () => ({ heapBytes: heap * MIB, totalBytes: total * MIB }) }
    expect([stateMemoryOf(config, host) / MIB, compactionMemoryOf(config, host) / MIB]).toEqual([state, compaction])
  })

  it('do not count the young generation as heap', () => {
    expect(oldGenerationBytes(320 * MIB, '--max-old-space-size=64 --max_old_space_size=128')).toBe(128 * MIB)
    expect(oldGenerationBytes(400 * MIB, '')).toBe(300 * MIB)
  })

  it.each(['limits.state_memory', 'limits.compaction_memory'])('are not replaced by a value of %s without a unit', (key) => {
    expect(() => loadNodeConfig({ flags: { [key]: '512' }, environment: {} })).toThrow(`${key} is 512 bytes`)
  })
})

it('a node reserves memory for the shards that it has not taken over yet', () => {
  const factorWith = (down: readonly number[]): number => {
    const partitions = [
      [1, 2, 3],
      [2, 1, 3],
      [3, 1, 2],
      [1, 3, 2],
      [2, 3, 1],
      [3, 2, 1],
    ].map((replicas) => ({ replicas, addingReplicas: [], leader: replicas.find((id) => !down.includes(id)) }))
    return takeoverFactor({ topics: new Map([['__queue_state', { internal: true, partitions }]]) } as unknown as MetadataImage, 1)
  }
  expect([[], [1], [2], [2, 3]].map(factorWith)).toEqual([3, 3, 2, 1])
})
