/** Measures the live heap of a node exactly, by forcing a garbage collection through the Node.js inspector. */
import { once } from 'node:events'
import type { Tidemark } from '../../client/index.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { withNode } from './harness.ts'

/** Environment that enables a node's inspector. */
export const INSPECTED = { NODE_OPTIONS: '--inspect=127.0.0.1:0' }

/** The default of `limits.state_memory` with a heap of 2 GiB. */
export const STATE_BUDGET_MIB = 1200

/** Heap growth in KiB for each of the `count` objects that `make` creates. */
export function heapOfEach(count: number, make: (tm: Tidemark, node: NodeProcess) => Promise<unknown>): Promise<number> {
  const work = async (tm: Tidemark, node: NodeProcess): Promise<number> => {
    const before = await heapKib(node)
    await make(tm, node)
    return ((await heapKib(node)) - before) / count
  }
  return withNode(work, [], INSPECTED)
}

interface HeapUsage {
  readonly usedSize: number
  /** Bytes held by buffers. */
  readonly backingStorageSize: number
}

/** Returns the size of a node's live heap and buffers in KiB. The node must have been started with the `INSPECTED` environment. */
export async function heapKib(node: NodeProcess, withBuffers = true): Promise<number> {
  const url = /ws:\/\/\S+/.exec(node.stderr)?.[0]
  if (url === undefined) throw new Error('the node has no inspector')
  const socket = new WebSocket(url)
  await once(socket, 'open')
  let id = 0
  const call = async (method: string): Promise<unknown> => {
    const responded = once(socket, 'message')
    socket.send(JSON.stringify({ id: ++id, method }))
    const [{ data }] = (await responded) as [{ readonly data: string }]
    return (JSON.parse(data) as { readonly result: unknown }).result
  }
  // Run several garbage collections, because one can make further objects collectable.
  for (let round = 0; round < 3; round++) await call('HeapProfiler.collectGarbage')
  const { usedSize, backingStorageSize } = (await call('Runtime.getHeapUsage')) as HeapUsage
  socket.close()
  return (usedSize + (withBuffers ? backingStorageSize : 0)) / 1024
}
