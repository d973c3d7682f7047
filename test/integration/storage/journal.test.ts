/** The journal and direct replica streams on running nodes. */
import { describe, expect, it } from 'vitest'
import { NodeSecret } from '../../../broker/access/node-secret.ts'
import { openDirectStream } from '../../../broker/partitions/replication/direct-stream.ts'
import { DataDir } from '../../../log/directory/data-dir.ts'
import { journalFiles } from '../../../log/journal/journal-replay.ts'
import { ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import { TlsClient } from '../../../runtime/tls-client.ts'
import { configOf, contentOf, createWorld } from '../../log/support.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { SECRET } from '../auth/auth-support.ts'
import { authority } from '../tls-support.ts'
import { Deployment, TOPOLOGIES } from '../topologies.ts'

describe.each(TOPOLOGIES)('on $name', ({ deploy }) => {
  it('every replica has the acknowledged records after a power loss, although they were only journaled', async () => {
    const cluster = await deploy({ failover: true, limits: { journalPartitionsMin: 1 } })
    await cluster.createTopic('orders', { partitions: 12 })
    const sent: string[] = []
    for (let round = 0; round < 10; round++) {
      const values = Array.from({ length: 48 }, (_, at) => `${round}-${at}`)
      await Promise.all(values.map((value) => cluster.tm.producer().send('orders', { key: value, value })))
      sent.push(...values)
    }
    const images = cluster.nodes.map(({ files }) => files.imageAfterCrash({ keep: () => false }))
    for (const image of images) {
      expect(await journalFiles(image, '/tidemark')).not.toEqual([])
      const dir = await DataDir.open('/tidemark', {
        runtime: createWorld(image).runtime,
        tailCacheBytes: 0,
        openFilesMax: 16,
        diskMinFreeBytes: 0,
      })
      const present = (await dir.presentLogs()).filter(({ topic }) => topic === 'orders')
      const found = await Promise.all(present.map(async (one) => contentOf(await dir.openLog({ ...one, config: configOf() }))))
      expect(found.flatMap((records) => records.map(([, value]) => value)).toSorted()).toEqual(sent.toSorted())
    }
  })
})

it('a direct replica stream is served only with the cluster secret and TLS, and falls back to gRPC otherwise', async () => {
  const { entry } = await Deployment.secured({ failover: true })
  const tls = new TlsClient({ ca: authority.cert })
  const request = fromPartial(ReplicaFetchRequest, { correlationId: 7, clusterId: 'another', maxBytes: 1 })
  const outcomeOf = (proof: string | undefined, security: TlsClient | undefined): Promise<unknown> =>
    new Promise((resolve, reject) => {
      const received = (response: unknown): void => {
        stream.close()
        resolve(response)
      }
      const viaGrpc = () => ({ send: (repeated: unknown) => resolve({ viaGrpc: repeated }), close() {} })
      const stream = openDirectStream(
        { host: '127.0.0.1', port: entry.port },
        { proof, tls: security },
        { received, broken: reject },
        viaGrpc,
      )
      stream.send(request)
    })
  const { proof } = new NodeSecret(SECRET)
  expect(await outcomeOf(proof, tls)).toMatchObject({ correlationId: 7, error: { message: expect.stringContaining('cluster another') } })
  expect(await outcomeOf(undefined, tls)).toEqual({ viaGrpc: request })
  expect(await outcomeOf(new NodeSecret('the secret of another cluster').proof, tls)).toEqual({ viaGrpc: request })
  expect(await outcomeOf(proof, undefined)).toEqual({ viaGrpc: request })
})
