/** The `--throttle` option of the commands that reassign replicas. */
import { TidemarkError } from '../../protocol/errors.ts'
import { formatSize } from '../../protocol/text/units.ts'
import { sizeOf } from '../terminal/arguments.ts'

export interface ThrottleFlags {
  readonly throttle?: string
}

export const THROTTLE_OPTION = [
  '--throttle <rate>',
  'limit replication to this many bytes per second per node, such as 10MiB; `off` removes the limit',
] as const

/** Parses `--throttle` to bytes per second. The value is `off`, or a size with an optional `/s`. Throws `USAGE` if it is invalid. */
export function throttleOf({ throttle }: ThrottleFlags): number | 'off' | undefined {
  if (throttle === undefined || throttle === 'off') return throttle
  const rate = sizeOf(throttle.replace(/\/s$/, ''), '--throttle')
  if (rate < 1) throw new TidemarkError('USAGE', '--throttle must be at least 1 byte per second; `--throttle off` removes it')
  return rate
}

export function formatRate(bytesPerSecond: number | undefined): string {
  return bytesPerSecond === undefined ? '' : `${formatSize(bytesPerSecond)}/s`
}

/** The throttle suffix for a message that confirms a reassignment. */
export function throttleNote(throttle: number | 'off' | undefined): string {
  return typeof throttle === 'number' ? `, throttled to ${formatRate(throttle)}` : ''
}
