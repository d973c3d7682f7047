/** Generic gRPC tools, such as `buf curl` and grpcurl, discover the API through server reflection and then call it. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { ApiDescriptors } from '../../../protocol/grpc/api-descriptors.ts'
import { startTidemark, type TestTidemark } from '../../../testing/index.ts'

const BUF = join(import.meta.dirname, '../../../node_modules/.bin/buf')

let node: TestTidemark
beforeAll(async () => {
  node = await startTidemark()
})
afterAll(() => node?.close())

async function curl(path: string, ...args: readonly string[]): Promise<string> {
  const all = ['curl', '--protocol', 'grpc', '--http2-prior-knowledge', ...args, `http://${node.address}${path}`]
  return (await promisify(execFile)(BUF, all)).stdout
}

const call = async (method: string, request: object): Promise<unknown> =>
  JSON.parse(await curl(`/${method}`, '--data', JSON.stringify(request)))

describe('a tool that uses server reflection', () => {
  it.each(['grpc-v1', 'grpc-v1alpha'])('lists the client services and no inter-node services (%s)', async (version) => {
    const services = (await curl('', '--list-services', '--reflect-protocol', version)).trim().split('\n')
    expect(services).toEqual(
      expect.arrayContaining(['grpc.health.v1.Health', 'tidemark.v1.Cluster', 'tidemark.v1.Log', 'tidemark.v1.TransactionAdmin']),
    )
    expect(services.filter((name) => /Controller|Coordinator|Quorum|Replica|reflection/.test(name))).toEqual([])
  })

  it('can call the services with maps, oneofs and nested messages in its requests', async () => {
    const request = { topics: [{ name: 'made', partitions: 2, configs: { 'retention.ms': '1d' } }] }
    expect(await call('tidemark.v1.Cluster/CreateTopics', request)).toMatchObject({ topics: [{ name: 'made', partitions: 2 }] })
    const offsets = await call('tidemark.v1.Log/ListOffsets', { partitions: [{ topic: 'made', partition: 1, timestampMs: '5' }] })
    expect(offsets).toMatchObject({ partitions: [{ topic: 'made', partition: 1 }] })
    expect(await call('grpc.health.v1.Health/Check', {})).toEqual({ status: 'SERVING' })
  })

  it('reports an unknown method or service', async () => {
    await expect(curl('/tidemark.v1.Cluster/Explode', '--data', '{}')).rejects.toMatchObject({ stderr: expect.stringContaining('Explode') })
    await expect(curl('/nothing.Here/AtAll', '--data', '{}')).rejects.toMatchObject({ stderr: expect.stringContaining('nothing.Here') })
  })
})

describe('API descriptors', () => {
  const contract = new ApiDescriptors()

  it('finds the file of a service, method, message or field', () => {
    const file = contract.fileNamed('tidemark/v1/log.proto')
    for (const symbol of ['Log', 'Log.Produce', 'ProduceRequest', 'ProduceRequest.acks'])
      expect(contract.fileOfSymbol(`tidemark.v1.${symbol}`)).toEqual(file)
  })

  it('returns undefined for an unknown symbol or file', () => {
    for (const symbol of ['', '.', 'tidemark', 'tidemark.v1.Nothing', 'tidemark.v1.Log.Produce.deeper'])
      expect(contract.fileOfSymbol(symbol)).toBeUndefined()
    expect(contract.fileNamed('nothing.proto')).toBeUndefined()
  })

  it('returns a file with all its imports', () => {
    const errors = contract.fileNamed('tidemark/v1/errors.proto') ?? []
    expect(errors).toHaveLength(1)
    expect(contract.fileNamed('tidemark/v1/log.proto')).toEqual(expect.arrayContaining([...errors]))
  })
})
