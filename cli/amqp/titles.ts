/** Names AMQP resources in messages. */
import type { AmqpResource } from '../../client/index.ts'

export function inVhost(subject: string, vhost = '/'): string {
  return vhost === '/' ? subject : `${subject} in ${vhost}`
}

export function titleOf(one: AmqpResource): string {
  return inVhost(`${one.kind} ${one.kind === 'binding' ? `${one.source} -> ${one.destination}` : one.name}`, one.vhost)
}
