import { expect, it } from 'vitest'
import { watchConnection } from '../../protocol/grpc/connection-watch.ts'

it.each([
  { bytesRead: 0, limitMs: 5000 },
  { bytesRead: 1, limitMs: 8000 },
])('closes a connection that is silent after $bytesRead bytes within $limitMs ms and 16 checks', ({ bytesRead, limitMs }) => {
  const intervals: number[] = []
  let check = (): void => {}
  let isDestroyed = false
  const socket = {
    bytesRead: 0,
    setTimeout: (ms: number) => intervals.push(ms),
    on(_event: string, listener: () => void) {
      check = listener
    },
    destroy() {
      isDestroyed = true
    },
  }
  watchConnection(socket, { quietMs: 8000, sendingMs: 32_000, firstByteMs: 5000, isAwaited: () => true })
  socket.bytesRead = bytesRead
  for (let count = 0; count < 16; count++) if (!isDestroyed) check()
  expect(isDestroyed).toBe(true)
  const totalMs = intervals.reduce((sum, ms) => sum + ms)
  expect(totalMs).toBeGreaterThan(0.9 * limitMs)
  expect(totalMs).toBeLessThanOrEqual(limitMs)
})
