/** The page token of a list, redrive or drop of dead letters. */
import { TidemarkError } from '../errors.ts'

/** Where a page starts. A page covers one partition of one dead-letter topic. */
export interface Cursor {
  /** The id of the dead-letter topic. */
  readonly topicId: string
  readonly partition: number
  readonly offset: number
  /**
   * The offset at which paging through this partition ends: its high watermark when its first page was read. Redriven jobs that fail again
   * are written after this offset, so a redrive always terminates.
   */
  readonly endOffset?: number | undefined
  /** If set, the page ends at or before this offset (exclusive). */
  readonly stopOffset?: number | undefined
}

export function encodeCursor({ topicId, partition, offset, endOffset, stopOffset }: Cursor): string {
  return [topicId, partition, offset, endOffset, stopOffset].join('.')
}

export function decodeCursor(token: string): Cursor {
  const [, topicId, partition, offset, end, stop] = /^([\w-]{22})\.(\d{1,9})\.(\d{1,15})\.(\d{0,15})\.(\d{0,15})$/.exec(token) ?? []
  if (topicId === undefined) throw new TidemarkError('INVALID_REQUEST', 'page_token is malformed', { outcome: 'failed' })
  const [endOffset, stopOffset] = [end, stop].map((text) => (text ? Number(text) : undefined))
  return { topicId, partition: Number(partition), offset: Number(offset), endOffset, stopOffset }
}
