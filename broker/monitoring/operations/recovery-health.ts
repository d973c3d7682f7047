/** The health problems and warnings that follow disk damage, or a restart of all in-sync replicas. */
import { formatTimeSpan } from '../../../protocol/text/times.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import type { NodeStatus } from '../node-status.ts'

type RecoveryDeps = Pick<PartitionServices, 'config' | 'partitions' | 'view'> & { readonly status: NodeStatus }

type Findings = { readonly code: string; readonly message: string }[]

export function recoveryReasons(broker: RecoveryDeps): Findings {
  return [...comparisonReasons(broker), ...lossReasons(broker), ...blockedSalvageReasons(broker)]
}

export function salvageWarnings({ status }: RecoveryDeps): Findings {
  const [example, ...others] = status.salvagedFiles()
  if (example === undefined) return []
  const more = others.length === 0 ? '' : ` and ${others.length} more files`
  const message =
    `a leader lacks records that may have been acknowledged, and this node has saved them in ${example}${more}. ` +
    'Print them with `tidemark log export FILE`, produce those that you need again, and only then remove the file'
  return [{ code: 'RECORDS_SALVAGED', message }]
}

/** Reports the partitions that have a replica on this node, but stay offline until other replicas report their logs. */
function comparisonReasons({ config, partitions, view }: RecoveryDeps): Findings {
  const [example, ...others] = partitions.open().flatMap(({ name, metadata: { leader, elr, replicas } }) => {
    if (leader >= 0 || !elr.includes(config.nodeId)) return []
    const awaited = replicas.filter((id) => id !== config.nodeId && view.image.nodes.get(id)?.fenced !== false)
    return awaited.length === 0 ? [] : { name, awaited }
  })
  if (example === undefined) return []
  const message =
    `the election for ${example.name}${andMore(others)} waits to compare the log of node ${config.nodeId} with that of node ${example.awaited.join(' or ')}, ` +
    `in case a disk is damaged. Start that node. Otherwise node ${config.nodeId} is elected after recovery_wait (${formatTimeSpan(config.recoveryWaitMs)}) ` +
    'unless it has found damage; `tidemark cluster leaders elect --unclean` elects it now'
  return [{ code: 'AWAITING_REPLICAS', message }]
}

function lossReasons({ status }: RecoveryDeps): Findings {
  const [example, ...others] = status.lostRecords()
  if (example === undefined) return []
  const message =
    `${example.name} (from offset ${example.endOffset} on)${andMore(others)} may have lost records, and no other replica is known to have them: ${example.cause}. ` +
    'The log event partition.records-lost names each partition. A restart of this node clears the report'
  return [{ code: 'RECORDS_LOST', message }]
}

function blockedSalvageReasons({ partitions }: RecoveryDeps): Findings {
  const [example, ...others] = partitions.salvageFailures()
  if (example === undefined) return []
  const message = `replication of ${example.name}${andMore(others)} is blocked until the records that the leader lacks are saved: ${example.error.message}`
  return [{ code: 'SALVAGE_BLOCKED', message }]
}

function andMore({ length }: readonly unknown[]): string {
  return length === 0 ? '' : ` and ${length} more partitions`
}
