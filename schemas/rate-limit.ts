/** Keeps many requests within the rate limit of a hosted registry, which answers further ones with status 429. */
import type { RegistryTransport } from './registry-api.ts'

/** 40 requests per second leave about half of Confluent Cloud's limit to the applications that share it. */
const REQUEST_GAP_MS = 25
const PAUSE_MIN_MS = 1000

/** The total of the pauses since the last accepted request, beyond which status 429 is returned. */
const PAUSED_MAX_MS = 120_000

/** After status 429, all requests pause for as long as the registry asks. From then on, they are spaced out. */
export function withinRateLimit(transport: RegistryTransport, wait: (ms: number) => Promise<void>): RegistryTransport {
  let lastTurn: Promise<void> | undefined
  let pause: Promise<void> | undefined
  let pausedMs = 0
  return async (request) => {
    for (;;) {
      lastTurn = lastTurn?.then(() => pause).then(() => wait(REQUEST_GAP_MS))
      await lastTurn
      const response = await transport(request)
      if (response.status !== 429) {
        pausedMs = 0
        return response
      }
      if (pause === undefined) {
        const pauseMs = Math.max(PAUSE_MIN_MS, response.retryAfterMs ?? 0)
        pausedMs += pauseMs
        if (pausedMs > PAUSED_MAX_MS) {
          pausedMs = 0
          return response
        }
        pause = wait(pauseMs).finally(() => (pause = undefined))
      }
      lastTurn ??= pause
      await pause
    }
  }
}
