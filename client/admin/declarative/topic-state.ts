/** Reads the current topics and their settings. */
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import { type ConfigEntry, ConfigScope, type TopicDescription } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import type { ClusterClient } from '../../cluster-client.ts'
import { metadataRequest } from '../../topic-metadata.ts'
import type { AdminCall } from '../admin-call.ts'
import { inRequests } from '../../transport/transport.ts'
import { BATCH_SIZE } from './planner.ts'

export type Setting = Pick<ConfigEntry, 'key' | 'value' | 'defaultValue' | 'source'>

/** The topics that the caller may describe, sorted by name. Fails unless the node can confirm that its metadata is current. */
export async function currentTopics(client: ClusterClient, call: AdminCall): Promise<Map<string, TopicDescription>> {
  const { topics } = await client.call('describeTopics', { ...metadataRequest(), current: true }, call)
  return new Map(topics.map((topic) => [topic.name, topic]))
}

/** The effective settings of each topic, or the error that prevented reading them. */
export async function currentSettings(
  client: ClusterClient,
  names: readonly string[],
  call: AdminCall,
): Promise<Map<string, readonly Setting[] | TidemarkError>> {
  const settings = new Map<string, readonly Setting[] | TidemarkError>()
  for (const batch of inRequests(names, BATCH_SIZE)) {
    const request = { resources: batch.map((name) => ({ scope: ConfigScope.TOPIC, name })) }
    for (const [at, { error, entries }] of (await client.call('describeConfigs', request, call)).resources.entries()) {
      const found = entries.map(({ key, value, defaultValue, source }) => ({ key, value, defaultValue, source }))
      settings.set(batch[at] as string, error === undefined ? found : fromErrorDetail(error))
    }
  }
  return settings
}

/** The cluster-wide topic defaults. They only refine warnings, so they are empty if they cannot be read. */
export async function currentDefaults(client: ClusterClient, call: AdminCall): Promise<Record<string, string>> {
  const request = { resources: [{ scope: ConfigScope.CLUSTER, name: '' }] }
  const response = await client.call('describeConfigs', request, call).catch(() => undefined)
  return Object.fromEntries(response?.resources[0]?.entries.map(({ key, value }) => [key, value]) ?? [])
}

/** Whether the cluster has an archive. Undefined if that cannot be determined. */
export async function archiveEnabled(client: ClusterClient, call: AdminCall): Promise<boolean | undefined> {
  return (await client.call('describeArchive', { topics: [] }, call).catch(() => undefined))?.enabled
}

/** Whether a queue created the topic: it is named `<topic>.<group>.dead` or `.results`, and has the message size that queues set. */
export function isDerived({ name, configs }: TopicDescription, all: ReadonlyMap<string, unknown>): boolean {
  const [, stem = '', suffix] = /^(.+)\.(dead|results)$/.exec(name) ?? []
  return (
    configs['max.message.bytes'] === (suffix === 'dead' ? '64MiB' : '2MiB') &&
    [...stem.matchAll(/\./g)].some(({ index }) => all.has(stem.slice(0, index)))
  )
}
