/** Helpers for nodes with TLS certificates, which are stored in each node's in-memory file system. */
import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import https from 'node:https'
import type { TlsSettings } from '../../broker/config/node-config.ts'
import type { Issued } from '../../cli/security/certificate-maker.ts'
import { connect, type ConnectOptions, type Tidemark } from '../../client/index.ts'
import type { Files, Log } from '../../runtime/runtime.ts'
import { authority, certificate } from '../support/secured-cluster.ts'
import { clients, type TestNode } from './cluster-support.ts'

export { authority, certificate }

export async function writeFile(files: Files, path: string, text: string): Promise<void> {
  const handle = await files.open(path, 'create')
  await handle.truncate(0)
  await handle.write([Buffer.from(text)], 0)
  await handle.close()
}

/** Installs a certificate on a node. It takes effect at the next start. */
export async function giveCertificate(node: TestNode, settings: Partial<TlsSettings> = {}, issued: Issued = certificate()): Promise<void> {
  await node.files.makeDirectory('/certs')
  await writeFile(node.files, '/certs/node.pem', issued.cert)
  await writeFile(node.files, '/certs/node.key', issued.key)
  await writeFile(node.files, '/certs/ca.pem', authority.cert)
  const files = { cert: '/certs/node.pem', key: '/certs/node.key', ca: '/certs/ca.pem' }
  node.settings = { ...node.settings, tls: { ...files, isRequired: true, clientAuth: 'none', ...settings } }
}

export async function secureClient(node: TestNode, tls: ConnectOptions['tls'] = { ca: authority.cert }): Promise<Tidemark> {
  const tm = await connect(node.address, { tls })
  clients.push(tm)
  return tm
}

export interface Page {
  readonly text: string
  /** The serial number of the certificate that the node presented. */
  readonly serialNumber: string
}

export async function page(node: TestNode, path: string): Promise<Page> {
  const request = https.get({ host: '127.0.0.1', port: node.port, path, ca: authority.cert, agent: false })
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  const { serialNumber } = (response.socket as import('node:tls').TLSSocket).getPeerCertificate()
  return { text: Buffer.concat(await Array.fromAsync(response as AsyncIterable<Buffer>)).toString(), serialNumber }
}

/** Collects the log entries of a node from its next start on. */
export function recordLog(node: TestNode): Record<string, unknown>[] {
  const entries: Record<string, unknown>[] = []
  const record: Log['info'] = (event, fields) => void entries.push({ event, ...fields })
  node.log = { debug: () => {}, info: record, warn: record, error: record }
  return entries
}
