/** The default delivery settings of a webhook. */

export const WEBHOOK_DEFAULTS = { concurrency: 10, attemptsMax: 10, timeoutMs: 15_000, backoffMs: 5000 } as const
