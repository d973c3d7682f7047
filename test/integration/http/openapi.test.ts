/** `/openapi.json` lists every operation, and real responses match its schemas. */
import { Ajv2020 } from 'ajv/dist/2020.js'
import { describe, expect, it } from 'vitest'
import { GRPC_PERMISSIONS } from '../../../broker/api/methods.ts'
import { ROUTES } from '../../../broker/transport/http/routes.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { call, post } from './http-support.ts'

interface Operation {
  readonly operationId: string
  readonly responses: Readonly<Record<string, { readonly content: Readonly<Record<string, { readonly schema: object }>> }>>
}

interface Document {
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>
  readonly components: object
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('lists every unary call and every route, and its schemas match their responses', async () => {
    const cluster = await deploy()
    const document = (await (await cluster.fetch('/openapi.json')).json()) as Document
    const unary = [...Object.keys(GRPC_PERMISSIONS), 'Access/Authenticate'].filter((name) => !name.endsWith('Stream'))
    const expected = [...unary.map((name) => `POST /tidemark.v1.${name}`), ...ROUTES.map(({ method, path }) => `${method} ${path}`)]
    const named = Object.entries(document.paths).flatMap(([path, methods]) =>
      Object.keys(methods).map((method) => `${method.toUpperCase()} ${path}`),
    )
    expect(new Set(named)).toEqual(new Set(expected))
    const ids = Object.values(document.paths).flatMap((methods) => Object.values(methods).map(({ operationId }) => operationId))
    expect(new Set(ids).size).toBe(expected.length)

    const ajv = new Ajv2020({ strict: false, validateFormats: false })
    const check = (path: string, method: string, { status, body }: { status: number; body: unknown }): void => {
      const { schema } = document.paths[path]?.[method]?.responses[status === 200 ? 200 : 'default']?.content['application/json'] ?? {}
      const isValid = ajv.compile({ components: document.components, ...schema })
      expect(isValid(body), `${path} ${status} ${JSON.stringify(body)} ${JSON.stringify(isValid.errors)}`).toBe(true)
    }
    const requests: [name: string, request: object][] = [
      ['Cluster/CreateTopics', { topics: [{ name: 'orders' }] }],
      ['Cluster/DescribeTopics', { all: true }],
      ['Cluster/DescribeCluster', {}],
      ['Cluster/DescribeConfigs', { resources: [{ name: 'orders' }] }],
      ['Cluster/DescribeQuorum', {}],
      ['Log/DescribeLogs', {}],
      ['Log/ListOffsets', { partitions: [{ topic: 'orders', position: 'OFFSET_POSITION_LATEST' }] }],
      ['Groups/CommitOffsets', { group: 'g', partitions: [{ topic: 'orders', offset: 0 }] }],
      ['Groups/DescribeGroups', { groups: ['g'] }],
      ['Quotas/AlterQuotas', { quotas: [{ clientId: 'a', set: { producer_byte_rate: 1e9 } }] }],
      ['Quotas/DescribeQuotas', {}],
      ['Cluster/DescribeTopics', { nonsense: 1 }],
    ]
    for (const [name, request] of requests) check(`/tidemark.v1.${name}`, 'post', await call(cluster, name, request))
    const records = '/topics/{topic}/records'
    check(records, 'post', await post(cluster, '/topics/orders/records', { records: [{ value: 1 }, { valueBase64: '/w==' }] }))
    check(records, 'post', await post(cluster, '/topics/orders/records', { records: [{ value: 1 }, {}] }))
    check(records, 'post', await post(cluster, '/topics/orders/records', { value: 1, delay: '1h' }))
    const read = await cluster.fetch('/topics/orders/records')
    check(records, 'get', { status: read.status, body: await read.json() })
    for (const topic of ['orders', '__queue_state'])
      check('/transactions', 'post', await post(cluster, '/transactions', { records: [{ topic, value: 1 }] }))
    const received = await post(cluster, '/queues/orders/receive', { group: 'workers' })
    check('/queues/{topic}/receive', 'post', received)
    const { jobs } = received.body as { jobs: { receipt: string }[] }
    for (let time = 0; time < 2; time++)
      check('/queues/{topic}/ack', 'post', await post(cluster, '/queues/orders/ack', { receipt: jobs[0]?.receipt }))
  })
})
