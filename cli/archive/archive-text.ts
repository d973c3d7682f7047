/** Formats the numbers of the archive commands. */
import { gapsIn, type WithGaps } from '../../client/admin/offset-gaps.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'

const SIZE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']

/** Rounds to one decimal, as in `1.5GiB`. */
export function sizeText(bytes: number): string {
  let power = 0
  while (bytes / 1024 ** power >= 1023.95 && power < SIZE_UNITS.length - 1) power++
  return `${Number((bytes / 1024 ** power).toFixed(1))}${SIZE_UNITS[power]}`
}

/** Rounds down to a whole unit, as in `12m`. */
export function durationText(ms: number): string {
  const seconds = Math.floor(ms / 1000)
  if (seconds === 0) return `${ms}ms`
  if (seconds < 120) return `${seconds}s`
  return seconds < 7200 ? `${Math.floor(seconds / 60)}m` : `${Math.floor(seconds / 3600)}h`
}

/** The first and the last offset of a range, as in `0-99`. */
export function offsetsText({ startOffset, endOffset }: { readonly startOffset: bigint; readonly endOffset: bigint }): string {
  return endOffset > startOffset ? `${startOffset}-${endOffset - 1n}` : 'none'
}

/** The offsets of a single partition, or the number of offsets in several. */
export function rangesText(ranges: readonly (WithGaps & { readonly startOffset: bigint; readonly endOffset: bigint })[]): string {
  const [only] = ranges
  if (only !== undefined && ranges.length === 1 && only.gaps === undefined) return offsetsText(only)
  const count = sumOf(ranges, (range) => countOffsets(gapsIn(range), Number(range.startOffset), Number(range.endOffset)))
  return count === 0 ? 'none' : `${count} in total`
}

export function sumOf<Item>(items: readonly Item[], read: (item: Item) => number): number {
  return items.reduce((sum, item) => sum + read(item), 0)
}
