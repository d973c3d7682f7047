import type { Duration } from '../../protocol/text/units.ts'
import { brand } from '../../runtime/identity.ts'
import { pauseMs, pauseOutcome } from './settings.ts'
import type { PauseOptions } from './types.ts'

/** Thrown by a handler to pause its queue or key for all workers, for at most one day. The job is redelivered without using an attempt. */
export class RateLimited extends Error {
  /** The duration of the pause. */
  readonly pauseMs: number
  /** What is paused. */
  readonly scope: 'queue' | 'key'

  constructor(pause: Duration, options?: ErrorOptions & PauseOptions) {
    super('the job was rate-limited', options)
    this.name = 'RateLimited'
    this.pauseMs = pauseMs(pause)
    this.scope = options?.scope ?? 'queue'
    pauseOutcome(this)
  }
}
brand(RateLimited, 'RateLimited')
