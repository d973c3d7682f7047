/**
 * Detects and closes dead connections.
 *
 * HTTP/2 pings are not enough: on a slow link, the ping acknowledgement can be queued behind megabytes of data for longer than the
 * detection timeout. Instead, any byte sent or received counts as activity.
 */

/** The subset of `net.Socket` that this module uses. */
export interface WatchedSocket {
  readonly bytesRead: number
  setTimeout(ms: number): unknown
  on(event: 'timeout', listener: () => void): unknown
  destroy(): unknown
}

export interface WatchRules {
  /** The connection is closed after this long without activity. */
  readonly quietMs: number
  /**
   * The idle timeout that applies instead of `quietMs` while the socket has unsent bytes. The OS accepts such bytes megabytes at a time,
   * and Node reads nothing in between, so activity is seen less often.
   */
  readonly sendingMs: number
  /** The timeout for the first received byte. */
  readonly firstByteMs: number
  /** Whether a response is outstanding. While none is, a silent peer does not count as dead. */
  isAwaited(): boolean
  /** Sends a ping, for protocols without their own keepalive. Called when a response is outstanding and half of `quietMs` has elapsed. */
  ping?(): void
  /** Called before an inactive socket is destroyed. */
  onTimeout?(): void
}

/** Effectively no timeout: 24 days, the maximum delay of a Node timer. */
export const NEVER_MS = 2 ** 31 - 1

/** The minimum number of checks per timeout period. */
const CHECKS_MIN = 16
const CHECK_INTERVAL_MAX_MS = 2000

/**
 * Destroys the socket if it stays inactive for longer than the rules allow. The checks run on the socket's `timeout` event, which HTTP/2
 * does not use itself.
 */
export function watchConnection(socket: WatchedSocket, { quietMs, sendingMs, firstByteMs, isAwaited, ping, onTimeout }: WatchRules): void {
  const intervalFor = (limitMs: number): number => Math.min(CHECK_INTERVAL_MAX_MS, Math.ceil(limitMs / CHECKS_MIN))
  let intervalMs = intervalFor(Math.min(quietMs, firstByteMs))
  const bytesBefore = socket.bytesRead
  let readBytes = bytesBefore
  let unsentBytes = 0
  let idleChecks = 0
  const checksBeforePing = Math.floor(quietMs / intervalFor(quietMs) / 2)
  socket.on('timeout', () => {
    const hasReceived = socket.bytesRead !== bytesBefore
    if (hasReceived) intervalMs = intervalFor(quietMs)
    const stillUnsentBytes = unsentBytesOf(socket)
    const hasActivity = socket.bytesRead !== readBytes || stillUnsentBytes !== unsentBytes
    readBytes = socket.bytesRead
    unsentBytes = stillUnsentBytes
    // Count checks instead of measuring time, because a process that was blocked has not yet read the data that arrived meanwhile. While no
    // response is outstanding, the count is paused but not reset. Otherwise a series of calls with short deadlines would never detect a
    // half-open connection.
    if (hasActivity) idleChecks = 0
    else if (!hasReceived || isAwaited()) idleChecks++
    const limitMs = !hasReceived ? firstByteMs : unsentBytes > 0 ? sendingMs : quietMs
    // The last activity may have happened up to one interval before it was observed.
    if ((idleChecks + 1) * intervalMs >= limitMs) {
      onTimeout?.()
      socket.destroy()
      return
    }
    if (hasReceived && idleChecks === checksBeforePing) ping?.()
    socket.setTimeout(intervalMs)
  })
  socket.setTimeout(intervalMs)
}

/**
 * The number of written bytes that the OS has not accepted yet, read from a Node internal. Returns 0 if that internal is unavailable, so
 * that only received bytes count as activity.
 */
export function unsentBytesOf(socket: Pick<WatchedSocket, 'bytesRead'>): number {
  const { _handle: handle } = socket as { readonly _handle?: { readonly writeQueueSize?: number } | null }
  return handle?.writeQueueSize ?? 0
}
