/** Reads the queue and the partition from a job id (`protocol/job-ids.ts`). The node validates the rest. */
export interface JobPlace {
  readonly topic: string
  readonly group: string
  readonly partition: string
}

/** Undefined if `id` is not a job id. */
export function placeOfJob(id: string): JobPlace | undefined {
  const [, topic, group = '', partition = ''] = /^j~([\w.-]+)~([\w.-]+)~(\d{1,9})~/.exec(id) ?? []
  try {
    return topic === undefined ? undefined : { topic, group: decodeURIComponent(group.replaceAll('.', '%')), partition }
  } catch {
    return undefined
  }
}
