/**
 * Hash-based routing, as in `#/topics/orders?tab=partitions`. The URL holds the whole state of a page, so it can be shared. The route is in
 * the fragment because URL paths belong to the node's HTTP API.
 */
import { useEffect, useState } from 'preact/hooks'

export interface Route {
  readonly path: readonly string[]
  readonly query: URLSearchParams
}

/** Query parameters. A list becomes a repeated parameter, and empty values are omitted. */
export type Query = Readonly<Record<string, string | number | readonly string[] | undefined>>

export function hrefOf(path: readonly string[], query: Query = {}): string {
  const entries = Object.entries(query).flatMap(([key, value]) =>
    [value].flat().flatMap((one) => (one === undefined || one === '' ? [] : [[key, String(one)]])),
  )
  const search = new URLSearchParams(entries).toString()
  return `#/${path.map(encodeURIComponent).join('/')}${search === '' ? '' : `?${search}`}`
}

export function parseRoute(hash: string): Route {
  const [path = '', search = ''] = hash.replace(/^#\/?/, '').split('?', 2)
  return { path: path.split('/').filter(Boolean).map(decoded), query: new URLSearchParams(search) }
}

/** Decodes a path segment. A segment with invalid percent-encoding is returned unchanged, because the user may have typed the URL. */
function decoded(part: string): string {
  try {
    return decodeURIComponent(part)
  } catch {
    return part
  }
}

export function useRoute(): Route {
  const [hash, setHash] = useState(location.hash)
  useEffect(() => {
    const changed = (): void => setHash(location.hash)
    addEventListener('hashchange', changed)
    return () => removeEventListener('hashchange', changed)
  }, [])
  return parseRoute(hash)
}

export function go(href: string): void {
  location.hash = href
}

/** Updates query parameters of the current page without adding a history entry. */
export function setQuery(changes: Query): void {
  const { path, query } = parseRoute(location.hash)
  const current = Object.fromEntries([...query.keys()].map((key) => [key, query.getAll(key)]))
  location.replace(hrefOf(path, { ...current, ...changes }))
  // The browser's own event comes later, and a field that renders in between would lose what was just typed.
  dispatchEvent(new Event('hashchange'))
}
