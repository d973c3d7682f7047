/** What a node keeps on its heap, to the byte: its garbage is collected first, through the inspector of Node. */
import { once } from 'node:events'
import type { Tidemark } from '../../client/index.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { withNode } from './harness.ts'

/** Environment of a node that can be asked. */
export const INSPECTED = { NODE_OPTIONS: '--inspect=127.0.0.1:0' }

/** KiB that each of `count` things adds. */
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
  /** Of buffers. */
  readonly backingStorageSize: number
}

/** Live heap and buffers of a node that was started with `INSPECTED`. */
export async function heapKib(node: NodeProcess): Promise<number> {
  const url = /ws:\/\/\S+/.exec(node.stderr)?.[0]
  if (url === undefined) throw new Error('the node has no inspector')
  const socket = new WebSocket(url)
  await once(socket, 'open')
  let id = 0
  const ask = async (method: string): Promise<unknown> => {
    const answered = once(socket, 'message')
    socket.send(JSON.stringify({ id: ++id, method }))
    const [{ data }] = (await answered) as [{ readonly data: string }]
    return (JSON.parse(data) as { readonly result: unknown }).result
  }
  // What a first collection lets go of may have held something else.
  for (let round = 0; round < 3; round++) await ask('HeapProfiler.collectGarbage')
  const { usedSize, backingStorageSize } = (await ask('Runtime.getHeapUsage')) as HeapUsage
  socket.close()
  return (usedSize + backingStorageSize) / 1024
}
