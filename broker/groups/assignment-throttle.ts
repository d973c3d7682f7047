/**
 * Limits how often a group's assignment is computed. That takes time in proportion to the group's size, so it must not happen once for
 * each member of a large deployment. Small groups do not reach the limit. Pure, with monotonic times.
 */

/** The interval that one member, subscribed topic or partition adds between assignments. It is about twenty times its CPU time. */
const INTERVAL_PER_ITEM_MS = 0.005

/** Assignments follow each other at once until their intervals add up to this. */
const BURST_MS = 100

const INTERVAL_MAX_MS = 500

export class AssignmentThrottle {
  #untilMs = 0

  isThrottled(nowMs: number): boolean {
    return this.#untilMs - nowMs > BURST_MS
  }

  assigned(itemCount: number, nowMs: number): void {
    this.#untilMs = Math.min(Math.max(this.#untilMs, nowMs) + itemCount * INTERVAL_PER_ITEM_MS, nowMs + BURST_MS + INTERVAL_MAX_MS)
  }
}
