/** What the outcome of a failed job stores so that the job can be retried. Pure. */

export interface LetterPosition {
  readonly topicId: string
  readonly partition: number
  readonly offset: number
  /** An interrupted attempt may have written another letter for the same failure. */
  readonly mayHaveDuplicates?: boolean
}

export interface RetryInfo {
  /** The job's key hash, or 0 if it was not ordered by key. */
  readonly key: number
  readonly letter?: LetterPosition | undefined
}

export function formatRetryInfo({ key, letter }: RetryInfo): string {
  if (letter === undefined) return String(key)
  return [key, letter.topicId, letter.partition, letter.offset, ...(letter.mayHaveDuplicates === true ? ['d'] : [])].join('.')
}

export function parseRetryInfo(text: string): RetryInfo {
  const [key, topicId, partition, offset, flags] = text.split('.')
  if (topicId === undefined) return { key: Number(key) }
  return { key: Number(key), letter: { topicId, partition: Number(partition), offset: Number(offset), mayHaveDuplicates: flags === 'd' } }
}
