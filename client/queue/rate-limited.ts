import type { Duration } from '../../protocol/text/units.ts'
import { brand } from '../../runtime/identity.ts'
import { pauseMs } from './settings.ts'

/** Thrown by a handler to pause its queue for all workers, for at most one day. The job is redelivered without using an attempt. */
export class RateLimited extends Error {
  /** The duration of the pause. */
  readonly pauseMs: number

  constructor(pause: Duration, options?: ErrorOptions) {
    super('the job was rate-limited', options)
    this.name = 'RateLimited'
    this.pauseMs = pauseMs(pause)
  }
}
brand(RateLimited, 'RateLimited')
