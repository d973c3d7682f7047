/** A secured cluster and a client that last for one test. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'
import { connect, type ConnectOptions, type Tidemark } from '../../client/index.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { ADMIN, authority, startSecuredCluster } from '../support/secured-cluster.ts'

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
  const prepare = (node: NodeProcess): void => {
    if (program !== undefined) node.program = program
  }
  const cluster = await startSecuredCluster(directory, { tlsMode: 'optional', environment, prepare })
  const connectAs: SecuredProcesses['connect'] = (auth) => connect(cluster.addresses, { auth, tls: { ca: authority.cert } })
  const tm = await connectAs(ADMIN)
  onTestFinished(async () => {
    await tm.close()
    await cluster.stop('SIGKILL')
    await rm(directory, { recursive: true, force: true })
  })
  return { tm, nodes: cluster.nodes, directory, connect: connectAs }
}
