/** Checks that a topic can back a table. */
import { TidemarkError } from '../../protocol/errors.ts'
import { isCompacted, parseTopicConfig } from '../../protocol/settings/topic-config.ts'
import type { Admin } from '../admin/admin.ts'

/** The assumed `delete.retention.ms` of a topic that inherits it, because reading an inherited setting needs another permission. */
const INHERITED_DELETE_RETENTION = '1h'

/** Returns how long the topic retains tombstones. Throws `UNKNOWN_TOPIC` or `TOPIC_NOT_COMPACTED`. */
export async function checkCompacted(admin: Admin, topic: string, signal?: AbortSignal): Promise<{ readonly deleteRetentionMs: number }> {
  const call = signal === undefined ? {} : { signal }
  const { configs } = await admin.describeTopic(topic, call)
  const policy = configs['cleanup.policy'] ?? (await inheritedPolicy(admin, topic, call))
  const config = parseTopicConfig({
    'cleanup.policy': policy ?? '',
    'delete.retention.ms': configs['delete.retention.ms'] ?? INHERITED_DELETE_RETENTION,
  })
  if (isCompacted(config)) return config
  const found = policy === undefined ? 'does not set cleanup.policy' : `has cleanup.policy=${policy}`
  const fix = `tidemark topic alter ${topic} --config cleanup.policy=compact`
  throw new TidemarkError('TOPIC_NOT_COMPACTED', `a table requires a compacted topic, but ${topic} ${found}; run: ${fix}`)
}

/** The cluster's default policy for the topic. Undefined if the user may not read it. */
async function inheritedPolicy(admin: Admin, topic: string, call: { readonly signal?: AbortSignal }): Promise<string | undefined> {
  try {
    return (await admin.describeConfigs(topic, call)).find(({ key }) => key === 'cleanup.policy')?.value
  } catch (error) {
    if (TidemarkError.is(error) && error.code === 'TOPIC_AUTHORIZATION_FAILED') return undefined
    throw error
  }
}
