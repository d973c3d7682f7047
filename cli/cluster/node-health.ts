/** What a node says about itself over HTTP, at its own address. */
import type { IncomingMessage } from 'node:http'
import { splitAddress } from '../../protocol/addresses.ts'
import type { GlobalOptions } from '../connection/connect.ts'
import { readLogin } from '../connection/auth-options.ts'
import { readTlsFiles, tlsFilesOf } from '../connection/tls-options.ts'

export interface NodeHealth {
  readonly status: string
  /** Undefined: the node says them only to those who may describe the cluster. */
  readonly reasons?: readonly { readonly code: string; readonly message: string }[]
  readonly warnings?: readonly { readonly code: string; readonly message: string }[]
}

const THIS_MACHINE = /^(127\.|localhost$|\[?::1)/

/** Rejects when the node does not answer within `timeoutMs`. */
export async function askHealth(address: string, options: GlobalOptions, timeoutMs: number): Promise<NodeHealth> {
  const { host, port } = splitAddress(address) ?? { host: address, port: 0 }
  const tls = readTlsFiles(tlsFilesOf(options))
  const authorization = await authorizationFor(options, tls !== false || THIS_MACHINE.test(host))
  const headers = authorization === undefined ? {} : { authorization }
  const { get } = tls === false ? await import('node:http') : await import('node:https')
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const about = { host, port, path: '/healthz', headers, agent: false, signal: AbortSignal.timeout(timeoutMs) }
    get({ ...about, ...(tls !== false && tls) }, resolve).on('error', reject)
  })
  const text = Buffer.concat(await Array.fromAsync(response as AsyncIterable<Buffer>)).toString()
  return JSON.parse(text) as NodeHealth
}

/** A password crosses the network only with TLS. Without it the node tells a little less. */
async function authorizationFor(options: GlobalOptions, isPrivate: boolean): Promise<string | undefined> {
  const login = await readLogin(options, false)
  if (login === undefined) return undefined
  if ('token' in login) return `Bearer ${login.token}`
  return isPrivate ? `Basic ${Buffer.from(`${login.user}:${login.password}`).toString('base64')}` : undefined
}
