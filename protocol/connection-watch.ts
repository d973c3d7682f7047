/**
 * Closes a connection on which nothing moves any more.
 *
 * HTTP/2 has a ping for this, but over a slow link its answer may wait behind megabytes, for longer than a dead node may go unnoticed. So
 * any byte that arrives or leaves counts as a sign of life here, not the answer to a ping.
 */

/** The part of a socket that is used. */
export interface WatchedSocket {
  readonly bytesRead: number
  setTimeout(ms: number): unknown
  on(event: 'timeout', listener: () => void): unknown
  destroy(): unknown
}

export interface WatchRules {
  /** The connection is closed when nothing moves for this long. */
  readonly quietMs: number
  /** The limit while the system has yet to take sent bytes. It takes megabytes at a time, and Node reads nothing in between. */
  readonly sendingMs: number
  /** How long the first byte may take. */
  readonly firstByteMs: number
  /** Whether an answer is due. Without one the other end may stay silent. */
  isAwaited(): boolean
  /** Asks the other end for a sign of life: an answer is due, and half of `quietMs` has gone by. For protocols that do not do this themselves. */
  ask?(): void
}

/** Stands for "no timeout": 24 days, the longest that a timer of Node runs. */
export const NEVER_MS = 2 ** 31 - 1

/** A connection is checked at least so often within the time that it may be quiet. */
const LOOKS_MIN = 16
const LOOK_EVERY_MAX_MS = 2000

/** Uses the timeout of the socket, which HTTP/2 leaves alone: every `timeout` event is a check. */
export function watchConnection(socket: WatchedSocket, { quietMs, sendingMs, firstByteMs, isAwaited, ask }: WatchRules): void {
  const everyMs = Math.min(LOOK_EVERY_MAX_MS, Math.ceil(Math.min(quietMs, firstByteMs) / LOOKS_MIN))
  const bytesBefore = socket.bytesRead
  let readBytes = bytesBefore
  let unsentBytes = 0
  let quietLooks = 0
  const looksBeforeAsking = Math.floor(quietMs / everyMs / 2)
  socket.on('timeout', () => {
    const hasSpoken = socket.bytesRead !== bytesBefore
    const stillUnsentBytes = unsentBytesOf(socket)
    const hasMoved = socket.bytesRead !== readBytes || stillUnsentBytes !== unsentBytes
    readBytes = socket.bytesRead
    unsentBytes = stillUnsentBytes
    // Checks are counted, not time: a process that was busy has not yet read what arrived meanwhile.
    // The count pauses between calls. If it restarted, calls with short deadlines would never detect a half-open connection.
    if (hasMoved) quietLooks = 0
    else if (!hasSpoken || isAwaited()) quietLooks++
    const limitMs = !hasSpoken ? firstByteMs : unsentBytes > 0 ? sendingMs : quietMs
    // The last movement may have been up to one check earlier than it was seen.
    if ((quietLooks + 1) * everyMs >= limitMs) {
      socket.destroy()
      return
    }
    if (hasSpoken && quietLooks === looksBeforeAsking) ask?.()
    socket.setTimeout(everyMs)
  })
  socket.setTimeout(everyMs)
}

/** The bytes that the system has yet to take. Node keeps this number for its own timeouts. Without it only arriving bytes count. */
export function unsentBytesOf(socket: Pick<WatchedSocket, 'bytesRead'>): number {
  const { _handle: handle } = socket as { readonly _handle?: { readonly writeQueueSize?: number } | null }
  return handle?.writeQueueSize ?? 0
}
