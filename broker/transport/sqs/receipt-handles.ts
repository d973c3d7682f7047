/** Receipt handles. Each identifies one lease, so any node can settle it. The worker id is random, so a handle cannot be guessed. Pure. */
import type { Receipt } from '../../queues/operations/receipts.ts'
import { quoted, SqsError } from './errors.ts'

/** The topic id makes the handle invalid in other queues, including a later one with the same name. */
export interface Handle extends Omit<Receipt, 'topic' | 'group'> {
  readonly topicId: string
}

const HANDLE = /^([\w-]{1,64})\.([\w-]{22})\.(\d{1,4})\.(\d{1,16})\.([1-9]\d{0,9})$/

export function encodeHandle({ worker, topicId, partition, offset, attempt }: Handle): string {
  return `${worker}.${topicId}.${partition}.${offset}.${attempt}`
}

export function decodeHandle(text: string): Handle {
  const [, worker = '', topicId = '', partition, offset, attempt] = HANDLE.exec(text) ?? []
  const handle = { worker, topicId, partition: Number(partition), offset: Number(offset), attempt: Number(attempt) }
  if (Number.isSafeInteger(handle.offset) && handle.attempt <= 0xffff_ffff) return handle
  throw new SqsError('ReceiptHandleIsInvalid', `${quoted(text)} is not the ReceiptHandle of a received message`)
}
