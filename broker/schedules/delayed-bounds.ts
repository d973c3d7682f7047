/** The bounds of a previewed cancellation: for each shard, the offset at which its log ended when the dry run reached it. Pure. */
import { invalidRequest } from '../limits/request-checks.ts'

export function formatBounds(endOffsets: ReadonlyMap<number, number>): string {
  return Array.from(endOffsets, ([shard, offset]) => `${shard}-${offset}`).join('.')
}

/** Returns the end offsets by shard. Throws `INVALID_REQUEST` if the text is malformed. */
export function parseBounds(text: string): Map<number, number> {
  const entries = (text === '' ? [] : text.split('.')).map((entry): [number, number] => {
    const match = /^(\d{1,9})-(\d{1,15})$/.exec(entry)
    if (match === null) throw invalidRequest('bounds is malformed: use the bounds that a dry run returned')
    return [Number(match[1]), Number(match[2])]
  })
  return new Map(entries)
}
