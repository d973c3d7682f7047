/** Maps the names of exchanges and queues to resource names, which are valid topic names. ACLs refer to these. Pure. */
import { createHash } from 'node:crypto'
import { HOST_SEPARATOR } from '../../controller/metadata/topology-lookup.ts'
import { GROUP_ID_MAX_LENGTH } from '../../protocol/naming/names.ts'

const GROUP_PREFIX = 'amqp.'
const LENGTH_MAX = GROUP_ID_MAX_LENGTH - GROUP_PREFIX.length

/** Characters that a topic name cannot have, or that would be mistaken for an escape, a separator or an internal topic. */
const ESCAPED = /[^\w.-]+|-(?=-(?:\.|[\dA-F]{2}))|^_(?=_)/g

/** `a@b` becomes `a--40b`, or `shop--.a--40b` in the virtual host `shop`. The end of a very long name is replaced by a hash. */
export function resourceOf(virtualHost: string, name: string): string {
  const resource = virtualHost === '/' ? escaped(name) : escaped(virtualHost) + HOST_SEPARATOR + escaped(name)
  if (resource.length <= LENGTH_MAX) return resource
  // No name has this escape, because UTF-8 has no such byte.
  const suffix = `--FF${createHash('sha256').update(resource).digest('hex').slice(0, 32)}`
  return resource.slice(0, LENGTH_MAX - suffix.length) + suffix
}

/** The topic and the group of a durable queue. */
export function queueNameOf(resource: string): { readonly topic: string; readonly group: string; readonly purpose: string } {
  return { topic: resource, group: GROUP_PREFIX + resource, purpose: 'AMQP queues' }
}

/** Uses RabbitMQ's words, because some clients match the text of errors. */
export function titleOf(
  kind: 'queue' | 'exchange',
  { virtualHost, name }: { readonly virtualHost: string; readonly name: string },
): string {
  return `${kind} '${name}' in vhost '${virtualHost}'`
}

function escaped(name: string): string {
  return name.replace(ESCAPED, (text) => Buffer.from(text).toString('hex').toUpperCase().replace(/../g, '--$&'))
}

/** Reverses `resourceOf` for a built-in exchange, which has no stored entry with its virtual host. */
export function virtualHostOf(resource: string): string {
  const end = resource.lastIndexOf(HOST_SEPARATOR)
  if (end < 0) return '/'
  return resource.slice(0, end).replace(/(--[\dA-F]{2})+/g, (text) => Buffer.from(text.replaceAll('-', ''), 'hex').toString())
}
