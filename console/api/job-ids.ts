/** Reads and builds job ids (`protocol/jobs/job-ids.ts`) and job headers (`protocol/jobs/job-headers.ts`). The node validates them. */
import type { QueueName } from './queues.ts'
import type { Message } from './records.ts'

export interface JobPlace extends QueueName {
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

/** The qualified form of an id that an application has chosen (`protocol/jobs/custom-ids.ts`). Undefined for any other id. */
export function customIdOf(id: string, current: QueueName): (QueueName & { readonly id: string }) | undefined {
  if (id !== '' && !id.startsWith('j~'))
    return { ...current, id: ['j', current.topic, escaped(current.group), 'id', escaped(id)].join('~') }
  const queue = /^j~[^~]+~[^~]+~id~/.test(id) ? placeOfJob(id.replace(/~id~[^~]*$/, '~0~')) : undefined
  return queue && { topic: queue.topic, group: queue.group, id }
}

function escaped(text: string): string {
  return text.replaceAll(/[^\w-]+/g, (part) =>
    Array.from(new TextEncoder().encode(part), (byte) => `.${byte.toString(16).padStart(2, '0')}`).join(''),
  )
}

type WithHeaders = Pick<Message, 'headers'>

/** The text of the header `tidemark-NAME`, or an empty string. */
export function headerOf(record: WithHeaders | undefined, name: string): string {
  return record?.headers.find(([one]) => one === `tidemark-${name}`)?.[1].text ?? ''
}

/** Undefined if the record was not added as a job of this topic, or was redriven. */
export function idOfJob(
  { topic, group }: QueueName,
  record: WithHeaders & Pick<Message, 'partition'> & Partial<Message>,
): string | undefined {
  const [, token = '', owner] = /^((?:a|[dt][\da-z]{9})[\w-]{12})~(.*)$/.exec(headerOf(record, 'job-id')) ?? []
  const position = token.startsWith('a') ? [record.offset] : []
  if (owner !== topic || position.includes(undefined) || headerOf(record, 'dead-count') !== '') return undefined
  return ['j', topic, escaped(group), record.partition, token, ...position].join('~')
}

/** Undefined unless the job was added with a delay. */
export function dueMsOf(id: string): number | undefined {
  const digits = /~d([\da-z]{9})[\w-]{12}$/.exec(id)?.[1]
  return digits === undefined ? undefined : Number.parseInt(digits, 36)
}

/** The ids in the job's `after` option. An entry of the header omits its queue if that is the same as in the previous entry. */
export function dependenciesOf(topic: string, record: WithHeaders): string[] {
  if ((headerOf(record, 'job-id').split('~')[1] ?? topic) !== topic) return []
  let queue = ''
  return headerOf(record, 'job-after')
    .split(',')
    .filter(Boolean)
    .map((entry) => {
      const id = entry.startsWith('~') ? queue + entry : entry.trim()
      queue = id.split('~', 3).join('~')
      return id
    })
}
