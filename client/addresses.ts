/** Parses bootstrap addresses. */
import { TidemarkError } from '../protocol/errors.ts'

export const PORT_DEFAULT = 9092

/**
 * Parses bootstrap addresses into `host:port` strings. Accepts `host`, `host:port` or `[::1]:port`, optionally prefixed with `tidemark://`,
 * or just a local port. A string can list several addresses, separated by commas. Throws `USAGE` for an invalid address or an empty list.
 */
export function parseBootstrap(bootstrap: string | number | readonly string[]): string[] {
  const texts = (typeof bootstrap === 'string' || typeof bootstrap === 'number' ? String(bootstrap).split(',') : [...bootstrap])
    .map((text) => text.trim())
    .filter((text) => text !== '')
  if (texts.length === 0) throw new TidemarkError('USAGE', 'no address to connect to')
  return texts.map(parseAddress)
}

function parseAddress(text: string): string {
  // Host names are never purely numeric, so this is a local port.
  const address = /^\d+$/.test(text) ? `127.0.0.1:${text}` : text
  const match = /^(?:tidemark:\/\/)?(\[[0-9a-fA-F:.]+\]|[^\s:/[\]]+)(?::(\d{1,5}))?\/?$/.exec(address)
  const port = Number(match?.[2] ?? PORT_DEFAULT)
  if (match === null || port === 0 || port > 65_535)
    throw new TidemarkError('USAGE', `${JSON.stringify(text)} is not an address such as 127.0.0.1:9092 or a port number`)
  return `${match[1]}:${port}`
}
