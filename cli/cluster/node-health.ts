/** Fetches `/healthz` directly from a node. */
import type { IncomingMessage } from 'node:http'
import { splitAddress } from '../../protocol/naming/addresses.ts'
import type { GlobalOptions } from '../connection/connect.ts'
import { readCredentials } from '../connection/auth-options.ts'
import { readTlsFiles, tlsFilesOf } from '../connection/tls-options.ts'

export interface NodeHealth {
  readonly status: string
  /** The reasons why the node is unhealthy. Undefined if the caller lacks the describe permission on the cluster. */
  readonly reasons?: readonly { readonly code: string; readonly message: string }[]
  readonly warnings?: readonly { readonly code: string; readonly message: string }[]
}

const LOOPBACK_HOST = /^(127\.|localhost$|\[?::1)/

/** Requests `/healthz` from the node at `address`. Rejects if the node does not respond within `timeoutMs`. */
export async function fetchHealth(address: string, options: GlobalOptions, timeoutMs: number): Promise<NodeHealth> {
  const { host, port } = splitAddress(address) ?? { host: address, port: 0 }
  const tls = readTlsFiles(tlsFilesOf(options))
  const authorization = await authorizationFor(options, tls !== false || LOOPBACK_HOST.test(host))
  const headers = authorization === undefined ? {} : { authorization }
  const { get } = tls === false ? await import('node:http') : await import('node:https')
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const request = { host, port, path: '/healthz', headers, agent: false, signal: AbortSignal.timeout(timeoutMs) }
    get({ ...request, ...(tls !== false && tls) }, resolve).on('error', reject)
  })
  const text = Buffer.concat(await Array.fromAsync(response as AsyncIterable<Buffer>)).toString()
  return JSON.parse(text) as NodeHealth
}

/**
 * Builds the `Authorization` header for the health request. A password is sent only over TLS or loopback (`isPrivate`). Otherwise the
 * request is anonymous and the response has less detail.
 */
async function authorizationFor(options: GlobalOptions, isPrivate: boolean): Promise<string | undefined> {
  const login = await readCredentials(options, false)
  if (login === undefined) return undefined
  if ('token' in login) return `Bearer ${login.token}`
  return isPrivate ? `Basic ${Buffer.from(`${login.user}:${login.password}`).toString('base64')}` : undefined
}
