/** What the relay of an outbox commits as the metadata of its group's offset, and nodes read for their metrics. */

/** The relay that is assigned the first partition of this empty topic is the active one of its group. */
export const OUTBOX_TOPIC = 'outbox.relays'
export const OUTBOX_GROUP_PREFIX = 'outbox.'

/** An active relay commits at least this often. */
export const REPORT_INTERVAL_MS = 5000

export interface OutboxReport {
  /** The id of the last batch that was published, or `-`. */
  readonly batch: string
  /** The age of the oldest row that was waiting. */
  readonly lagMs: number
  readonly refused: number
}

export function formatReport({ batch, lagMs, refused }: OutboxReport): string {
  return `batch=${batch} lag_ms=${Math.round(lagMs)} refused=${refused}`
}

/** Undefined for the metadata of any other program. */
export function parseReport(metadata: string): OutboxReport | undefined {
  const [, batch, lagMs, refused] = /^batch=(\S+) lag_ms=(\d+) refused=(\d+)/.exec(metadata) ?? []
  return batch === undefined ? undefined : { batch, lagMs: Number(lagMs), refused: Number(refused) }
}
