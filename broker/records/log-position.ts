/** A leader's response to an offset lookup. */
export interface LogPosition {
  readonly logStartOffset: number
  readonly highWatermark: number
  /** The record that was looked up, or undefined if there is none. */
  readonly found: { readonly offset: number; readonly timestampMs: number } | undefined
}
