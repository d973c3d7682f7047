/** The text form of receipts. */
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Receipt } from '../../queues/operations/receipts.ts'

const RECEIPTS_MAX = 1000

export function encodeReceipt({ group, worker, partition, offset, attempt, topic }: Receipt): string {
  return Buffer.from(JSON.stringify([group, worker, partition, offset, attempt, topic])).toString('base64url')
}

/**
 * Decodes the `receipts` field of a request, and maps each receipt to its text. `topic` is the topic in the request's path, if it has one.
 * Throws `INVALID_REQUEST` if a receipt is invalid.
 */
export function decodeReceipts(given: unknown, topic?: string): Map<Receipt, string> {
  if (!Array.isArray(given) || given.length > RECEIPTS_MAX)
    throw invalidRequest(`receipts must be an array of at most ${RECEIPTS_MAX} receipts`)
  return new Map(given.map((text) => [decodeReceipt(text, topic), text as string]))
}

function decodeReceipt(text: unknown, pathTopic: string | undefined): Receipt {
  const [group, worker, partition, offset, attempt, ownTopic] = fieldsOf(text)
  const topic = pathTopic ?? ownTopic
  if (typeof topic !== 'string' || typeof group !== 'string' || typeof worker !== 'string' || ![partition, offset, attempt].every(isCount))
    throw invalidRequest(`invalid receipt ${JSON.stringify(text)?.slice(0, 80) ?? '(missing)'}: use the receipt of a received job`)
  return { topic, group, worker, partition: Number(partition), offset: Number(offset), attempt: Number(attempt) }
}

function isCount(value: unknown): boolean {
  return Number.isSafeInteger(value) && Number(value) >= 0
}

/** Returns no fields if the text is malformed. */
function fieldsOf(text: unknown): readonly unknown[] {
  try {
    const fields: unknown = JSON.parse(Buffer.from(String(text), 'base64url').toString())
    return Array.isArray(fields) ? fields : []
  } catch {
    return []
  }
}
