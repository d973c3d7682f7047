/** Decides whether a virtual host exists. Virtual hosts are not stored: each is a prefix of resource names. Pure. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { virtualHostOf } from './names.ts'

/** `/` always exists, and any other while it has a resource. Exclusive queues do not count, or it would depend on who is connected. */
export function hasVirtualHost({ topology }: MetadataImage, name: string): boolean {
  const { exchanges, queues, bindingsFrom } = topology
  if (name === '/' || exchanges.values().some(({ virtualHost }) => virtualHost === name)) return true
  if (queues.values().some(({ virtualHost, session }) => virtualHost === name && session === '')) return true
  // Built-in exchanges are not stored, but the bindings between them are.
  return bindingsFrom.entries().some(([source, from]) => virtualHostOf(source) === name && from.values().some((one) => one.toExchange))
}
