/** The URLs and ARNs of queues. Only the name in them is significant, so they are valid on every node and in every region. Pure. */
import { topicNameProblem } from '../../../protocol/naming/names.ts'
import { quoted, SqsError } from './errors.ts'

export const ACCOUNT = '000000000000'

export function queueUrl(origin: string, name: string): string {
  return `${origin}/${ACCOUNT}/${name}`
}

/** Like Amazon, also accepts a bare name. */
export function nameInUrl(url: string): string {
  const path = url.endsWith('/') ? url.slice(0, -1) : url
  const name = path.slice(path.lastIndexOf('/') + 1)
  if (topicNameProblem(name) === undefined) return name
  throw new SqsError('InvalidAddress', `QueueUrl is ${quoted(url)}, expected a URL that ends with the name of a queue`)
}

export function queueArn(region: string, name: string): string {
  return `arn:aws:sqs:${region}:${ACCOUNT}:${name}`
}

export function nameInArn(arn: string): string | undefined {
  const [, name = ''] = /^arn:[\w-]+:sqs:[\w-]*:\w*:(.*)$/.exec(arn) ?? []
  return topicNameProblem(name) === undefined ? name : undefined
}
