/** The credentials of the tests, and node processes that use them for TLS and authentication. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import tls from 'node:tls'
import { type CertificateOptions, createAuthority, issue, type Issued } from '../../cli/security/certificate-maker.ts'
import { ClusterProcess } from './cluster-process.ts'
import type { NodeProcess } from './node-process.ts'

export const SECRET = 'only the nodes of this cluster know it'
export const ADMIN = { user: 'admin', password: 'the first password' }

export const authority = createAuthority({ commonName: 'test authority', days: 30, nowMs: Date.now() })

export function certificate(wanted: Partial<CertificateOptions> = {}, by: Issued = authority): Issued {
  return issue(by, { commonName: 'test node', hosts: ['127.0.0.1', 'localhost'], days: 30, nowMs: Date.now(), ...wanted })
}

type TlsMode = 'required' | 'optional'

export interface SecuredOptions {
  /** With `required`, the default, the readiness check needs TLS, so the test CA becomes the only one that this process trusts. */
  readonly tlsMode?: TlsMode | 'off'
  /** Further node settings, as environment variables. */
  readonly environment?: Readonly<Record<string, string>>
  /** Called for each node before it starts. */
  readonly prepare?: (node: NodeProcess, nodeId: number) => void
}

/** Starts three nodes that require authentication, with their data and secrets in `directory`. The caller must stop them. */
export async function startSecuredCluster(
  directory: string,
  { tlsMode = 'required', environment, prepare }: SecuredOptions = {},
): Promise<ClusterProcess> {
  const cluster = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], {
    ...authSettings(directory),
    ...(tlsMode !== 'off' && tlsSettings(directory, tlsMode)),
    TIDEMARK_LIMITS_DISK_MIN_FREE: '0B',
    ...environment,
  })
  if (tlsMode === 'required') tls.setDefaultCACertificates([authority.cert])
  for (const [at, node] of cluster.nodes.entries()) {
    if (tlsMode === 'required') node.scheme = 'https'
    prepare?.(node, at + 1)
  }
  return cluster.start()
}

/** Writes the secrets into `directory`, and returns the node settings that require authentication. */
export function authSettings(directory: string): Record<string, string> {
  return {
    TIDEMARK_AUTH_MODE: 'required',
    TIDEMARK_AUTH_ADMIN_PASSWORD_FILE: writeSecret(join(directory, 'admin.password'), ADMIN.password),
    TIDEMARK_AUTH_CLUSTER_SECRET_FILE: writeSecret(join(directory, 'cluster.secret'), SECRET),
  }
}

/** Writes the certificates into `directory`, and returns the node settings for TLS. */
export function tlsSettings(directory: string, mode: TlsMode): Record<string, string> {
  const { cert, key } = certificate()
  return {
    TIDEMARK_TLS_MODE: mode,
    TIDEMARK_TLS_CERT: writeSecret(join(directory, 'node.pem'), cert),
    TIDEMARK_TLS_KEY: writeSecret(join(directory, 'node.key'), key),
    TIDEMARK_TLS_CA: writeSecret(caFileIn(directory), authority.cert),
  }
}

export function caFileIn(directory: string): string {
  return join(directory, 'ca.pem')
}

/** Writes a file that only its owner can read, and returns its path. */
export function writeSecret(path: string, text: string): string {
  writeFileSync(path, text, { mode: 0o600 })
  return path
}
