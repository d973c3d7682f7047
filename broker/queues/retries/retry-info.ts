/** What the outcome of a failed job stores so that the job can be retried. Pure. */

export interface LetterPosition {
  readonly topicId: string
  readonly partition: number
  readonly offset: number
}

export interface RetryInfo {
  /** The job's key hash, or 0 if it was not ordered by key. */
  readonly key: number
  readonly letter?: LetterPosition | undefined
}

export function formatRetryInfo({ key, letter }: RetryInfo): string {
  return letter === undefined ? String(key) : [key, letter.topicId, letter.partition, letter.offset].join('.')
}

export function parseRetryInfo(text: string): RetryInfo {
  const [key, topicId, partition, offset] = text.split('.')
  return { key: Number(key), letter: topicId === undefined ? undefined : { topicId, partition: Number(partition), offset: Number(offset) } }
}
