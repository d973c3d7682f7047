/** ElasticMQ, a server for the Amazon SQS API, with its default in-memory storage. */
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { freePort } from '../../../test/support/node-process.ts'
import { outputOf, type Peer, ServerProcess } from './peer.ts'

const libraries = join(import.meta.dirname, 'bin/elasticmq')

export const elasticmq: Peer = {
  name: 'ElasticMQ',
  version() {
    if (!existsSync(libraries) || outputOf('java', '-version') === undefined) return undefined
    return readdirSync(libraries).flatMap((name) => /^elasticmq-server_[\d.]+-([\d.]+)\.jar$/.exec(name)?.[1] ?? [])[0]
  },
  syncing: undefined,
  async prepare() {
    const port = await freePort()
    const listener = ['-Drest-sqs.bind-hostname=127.0.0.1', `-Drest-sqs.bind-port=${port}`, '-Dgenerate-node-address=true']
    return { port, start: () => new ServerProcess('java', '-Xms1G', ...listener, '-cp', join(libraries, '*'), 'org.elasticmq.server.Main') }
  },
}
