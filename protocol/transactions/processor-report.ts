/** What a processor commits as the metadata of its offsets. It ties them to the changelog, and nodes read it for their metrics. */

export interface ProcessorReport {
  /** Identifies the commit, and is also in the changelog. */
  readonly commit: string
  readonly watermarkMs: number
  readonly stateBytes: number
  /** The number of late records so far. */
  readonly late: number
  /** The number of changelog offsets that the owner has yet to restore, or 0. */
  readonly restoring: number
}

const REPORT = /^state=(\S+) watermark_ms=(\d+) state_bytes=(\d+) late=(\d+)(?: restoring=(\d+))?/

export function formatProcessorReport({ commit, watermarkMs, stateBytes, late, restoring }: ProcessorReport): string {
  const text = `state=${commit} watermark_ms=${Math.max(0, watermarkMs)} state_bytes=${stateBytes} late=${late}`
  return restoring === 0 ? text : `${text} restoring=${restoring}`
}

/** Undefined for the metadata of any other program. */
export function parseProcessorReport(metadata: string): ProcessorReport | undefined {
  const [, commit, watermarkMs, stateBytes, late, restoring = 0] = REPORT.exec(metadata) ?? []
  if (commit === undefined) return undefined
  return { commit, watermarkMs: Number(watermarkMs), stateBytes: Number(stateBytes), late: Number(late), restoring: Number(restoring) }
}
