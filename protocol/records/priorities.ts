/** The record header with the priority of a job. A node copies the highest value in a batch into the batch's attributes. Pure. */

export const PRIORITY_HEADER = 'tidemark-job-priority'
export const PRIORITY_MAX = 255

/** Parses the header's value, which is decimal text. Returns undefined if it is malformed or out of range. */
export function parsePriority(bytes: Buffer, from = 0, end: number = bytes.length): number | undefined {
  let priority = 0
  for (let at = from; at < end; at++) {
    const digit = (bytes[at] as number) - 0x30
    priority = priority * 10 + digit
    if (digit < 0 || digit > 9 || priority > PRIORITY_MAX) return undefined
  }
  return priority
}
