/** What a processor commits as the metadata of its offsets. It ties them to the changelog, and nodes read it for their metrics. */

export interface ProcessorReport {
  /** Identifies the commit, and is also in the changelog. */
  readonly commit: string
  readonly watermarkMs: number
  readonly stateBytes: number
  /** The number of late records so far. */
  readonly late: number
}

export function formatProcessorReport({ commit, watermarkMs, stateBytes, late }: ProcessorReport): string {
  return `state=${commit} watermark_ms=${Math.max(0, watermarkMs)} state_bytes=${stateBytes} late=${late}`
}

/** Undefined for the metadata of any other program. */
export function parseProcessorReport(metadata: string): ProcessorReport | undefined {
  const [, commit, watermarkMs, stateBytes, late] = /^state=(\S+) watermark_ms=(\d+) state_bytes=(\d+) late=(\d+)/.exec(metadata) ?? []
  return commit === undefined ? undefined : { commit, watermarkMs: Number(watermarkMs), stateBytes: Number(stateBytes), late: Number(late) }
}
