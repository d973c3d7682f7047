/** Measures the live heap of a node process through its inspector, after garbage collection. */
import { once } from 'node:events'
import type { NodeProcess } from '../support/node-process.ts'

/** Environment variables that enable the inspector of a node. */
export const INSPECTED: Readonly<Record<string, string>> = { NODE_OPTIONS: '--inspect=127.0.0.1:0' }

/** Returns the bytes that a running node uses for its heap and for off-heap buffers. */
export async function heapBytes({ stderr }: NodeProcess): Promise<number> {
  const [url] = /ws:\/\/\S+/.exec(stderr) ?? []
  if (url === undefined) throw new Error(`the node did not say where its debugger listens: ${stderr}`)
  const socket = new WebSocket(url)
  await once(socket, 'open')
  try {
    // Collect twice: the second pass frees the objects that the first one finalized.
    for (const id of [1, 2]) await call(socket, id, 'HeapProfiler.collectGarbage')
    const { usedSize, backingStorageSize = 0 } = await call(socket, 3, 'Runtime.getHeapUsage')
    return (usedSize ?? 0) + backingStorageSize
  } finally {
    socket.close()
  }
}

async function call(socket: WebSocket, id: number, method: string): Promise<{ usedSize?: number; backingStorageSize?: number }> {
  socket.send(JSON.stringify({ id, method }))
  for (;;) {
    const [event] = (await once(socket, 'message')) as [{ readonly data: string }]
    const answer = JSON.parse(event.data) as { id?: number; result: { usedSize?: number; backingStorageSize?: number } }
    if (answer.id === id) return answer.result
  }
}
