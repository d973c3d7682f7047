/** Writes audit records to the topic `__audit`, forwarding them to its leader if necessary. The topic is created on the first write. */

import type { ActiveController } from '../../controller/requests/active-controller.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { AUDIT_TOPIC } from '../../protocol/naming/internal-topics.ts'
import type { Clock } from '../../runtime/runtime.ts'
import type { AuditRecord, WriteAudit } from '../access/audit/audit.ts'
import type { NodeConfig } from '../config/node-config.ts'
import { InternalTopic, replicationSettings } from '../coordinator/internal-topic.ts'
import type { PartitionRegistry } from '../partitions/partition-registry.ts'
import { type Router, THIS_NODE } from '../records/router.ts'

const COMMIT_TIMEOUT_MS = 5000

export interface AuditTopicParts {
  readonly config: NodeConfig
  readonly clock: Clock
  readonly view: MetadataView
  readonly controller: Pick<ActiveController, 'send'>
  /** Returns the broker's partitions and router, or undefined while the node is starting. */
  readonly broker: () => { readonly partitions: PartitionRegistry; readonly router: Router } | undefined
}

export function auditTopic({ config, clock, view, controller, broker }: AuditTopicParts): WriteAudit {
  // A single partition keeps all audit records in one order.
  const topic = new InternalTopic({ name: AUDIT_TOPIC, view, controller, partitions: 1, ...replicationSettings(config) })
  return async (records) => {
    const node = broker()
    if (node === undefined) throw new TidemarkError('UNAVAILABLE', 'the node is starting')
    if (await topic.ensure()) await node.partitions.opened([AUDIT_TOPIC])

    const target = { topic: AUDIT_TOPIC, partition: 0 }
    const batch = batchOf(records)
    const partitions = [{ ...target, topicId: undefined, leaderEpoch: undefined, batch }]
    await node.router.toLeader(THIS_NODE, target, {
      kind: 'write',
      timeoutMs: COMMIT_TIMEOUT_MS,
      local: () => appendLocally(node.partitions, batch, clock),
      remote: async (leader) => {
        await leader.produce({ acks: 'all', timeoutMs: COMMIT_TIMEOUT_MS, partitions })
      },
    })
  }
}

async function appendLocally(partitions: PartitionRegistry, batch: Buffer, clock: Clock): Promise<void> {
  const partition = partitions.find(AUDIT_TOPIC, 0, undefined)
  partition.checkLeadership(undefined)
  partition.checkEnoughReplicas()
  const { lastOffset } = partition.append(batch)
  await new Promise<void>((resolve, reject) => {
    partition.when('committed', lastOffset + 1, clock.monotonic() + COMMIT_TIMEOUT_MS, (error) => (error ? reject(error) : resolve()))
  })
}

function batchOf(records: readonly AuditRecord[]): Buffer {
  const builder = new BatchBuilder()
  for (const { key, value, atMs } of records) builder.append(Buffer.from(key), Buffer.from(value), atMs)
  return builder.buildSync()
}
