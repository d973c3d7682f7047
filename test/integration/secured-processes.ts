/** Three node processes with TLS and authentication, for tests that kill them. They are stopped after the test. */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'
import { connect, type ConnectOptions, type Tidemark } from '../../client/index.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { ADMIN, SECRET } from './auth/auth-support.ts'
import { authority, certificate } from './tls-support.ts'

export interface SecuredProcesses {
  /** A client that is connected as the superuser. */
  readonly tm: Tidemark
  readonly nodes: readonly NodeProcess[]
  /** Contains the data directories. */
  readonly directory: string
  connect(auth: NonNullable<ConnectOptions['auth']>): Promise<Tidemark>
}

/** `program` replaces the `tidemark` executable. */
export async function startSecuredProcesses(
  environment: Readonly<Record<string, string>> = {},
  program?: string,
): Promise<SecuredProcesses> {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-secured-'))
  const file = async (name: string, text: string): Promise<string> => {
    await writeFile(join(directory, name), text)
    return join(directory, name)
  }
  const { cert, key } = certificate()
  const settings = {
    TIDEMARK_AUTH_MODE: 'required',
    TIDEMARK_AUTH_ADMIN_PASSWORD_FILE: await file('admin', ADMIN.password),
    TIDEMARK_AUTH_CLUSTER_SECRET_FILE: await file('secret', SECRET),
    TIDEMARK_TLS_CERT: await file('node.pem', cert),
    TIDEMARK_TLS_KEY: await file('node.key', key),
    TIDEMARK_TLS_CA: await file('ca.pem', authority.cert),
    // The nodes use TLS with each other. Only the readiness check of the test is plaintext.
    TIDEMARK_TLS_MODE: 'optional',
    TIDEMARK_LIMITS_DISK_MIN_FREE: '0B',
    ...environment,
  }
  const cluster = await ClusterProcess.start(directory, 3, settings, program)
  const connectAs: SecuredProcesses['connect'] = (auth) => connect(cluster.addresses, { auth, tls: { ca: authority.cert } })
  const tm = await connectAs(ADMIN)
  onTestFinished(async () => {
    await tm.close()
    await cluster.stop('SIGKILL')
    await rm(directory, { recursive: true, force: true })
  })
  return { tm, nodes: cluster.nodes, directory, connect: connectAs }
}
