/** The fixture of the tests of `schema.required`. */
import { onTestFinished } from 'vitest'
import { INIT_PRODUCER_ID, PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { framePrefix } from '../../../schemas/framing.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { avroRecord, TestRegistry } from '../../support/registry.ts'
import { AS_ADMIN } from '../auth/auth-support.ts'
import { kafkaClient } from '../auth/raw-clients.ts'
import type { Deployment } from '../topologies.ts'

export const INVALID = { code: 'INVALID_RECORD', outcome: 'failed' }
export const UNKNOWN_ID = 999_999

export const framed = (id: number, text = ''): Buffer => Buffer.concat([framePrefix(id), Buffer.from(text)])

export const registryIn = (cluster: Deployment): TestRegistry => new TestRegistry(cluster.url(''), cluster.isSecured ? AS_ADMIN : {})

/** Creates a topic, and registers a schema for its values in the registry of `owner`. */
export async function strictTopic(cluster: Deployment, name: string, { required = 'value', owner = cluster, partitions = 1 } = {}) {
  await cluster.createTopic(name, { partitions, configs: { 'schema.required': required } })
  const register = (field: string, part = 'value') =>
    registryIn(owner).register(`${name}-${part}`, avroRecord(name, { name: field, type: 'int', default: 0 }))
  const id = await register('first')
  await cluster.untilInSync()
  await cluster.tm.admin.describeTopic(name)
  const values = async (): Promise<(string | undefined)[]> => {
    const all = await Array.fromAsync(cluster.tm.consumer(name, { start: 'earliest', end: 'now' }))
    return all.map(({ raw }) => raw?.toString('utf8', raw[0] === 0 ? 5 : 0))
  }
  // Waits until the leaders have opened their logs.
  await values()
  return {
    name,
    id,
    register,
    values,
    valid: (text: string) => ({ value: framed(id, text) }),
    async set(set: Record<string, string>): Promise<void> {
      await cluster.tm.admin.alterConfigs(name, { set })
      await cluster.untilInSync()
    },
  }
}

export async function post(cluster: Deployment, path: string, body: object | string): Promise<object> {
  const [type, text] = typeof body === 'string' ? ['x-ndjson', body] : ['json', JSON.stringify(body)]
  const response = await cluster.fetch(path, { method: 'POST', headers: { 'content-type': `application/${type}` }, body: text })
  const json = (await response.json()) as { error?: object }
  return { ...json, ...json.error, status: response.status }
}

export async function fromAllNodes(cluster: Deployment, path: string): Promise<string> {
  const headers = { ...cluster.user?.headers }
  return (await Promise.all(cluster.nodes.map(async (node) => (await fetch(cluster.url(path, node), { headers })).text()))).join('\n')
}

/** Returns a function that sends one batch to each of the first partitions. Without a sequence number, they are not idempotent. */
export async function kafkaProducer(cluster: Deployment, name: string, version = 11) {
  const leader = await cluster.leaderOf(name)
  const client = cluster.user === undefined ? await RawClient.connect(leader.port) : await kafkaClient(leader, cluster.user)
  onTestFinished(() => client[Symbol.dispose]())
  const { producerId: id } = await client.ask(INIT_PRODUCER_ID, 4, { transactionalId: null, transactionTimeoutMs: 0 })
  return async (batches: readonly Buffer[][], baseSequence?: number, timeoutMs = 60_000) => {
    const partitionData = batches.map((values, index) => {
      const builder = new BatchBuilder()
      for (const value of values) builder.append(null, value, Date.now())
      return { index, records: [builder.buildSync('none', baseSequence === undefined ? undefined : { id, epoch: 0, baseSequence })] }
    })
    return (await client.ask(PRODUCE, version, { acks: -1, timeoutMs, topicData: [{ name, partitionData }] })).responses[0]
      ?.partitionResponses
  }
}
