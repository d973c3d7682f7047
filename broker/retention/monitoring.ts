/** The metrics and health warnings of the partitions in which retention waits for a reader, as of the last retention check. */
import type { Access } from '../access/access.ts'
import { labelled, type Metrics, type Scrape, worstRows } from '../telemetry/metrics.ts'
import { type HealthReason, listedWarnings } from '../telemetry/warnings.ts'
import { deadLetterSources } from '../../protocol/jobs/dead-letters.ts'
import { formatSize } from '../../protocol/text/units.ts'
import type { NodeServices } from '../membership/services.ts'
import type { Holder } from './holders.ts'
import type { Hold, Retention } from './retention.ts'

export type RetentionMonitoringDeps = Pick<NodeServices, 'view'> & { readonly retention: Retention }

export const METRICS: Metrics<RetentionMonitoringDeps> = [
  labelled(
    largestHolds,
    ['topic', 'partition'],
    [
      {
        name: 'tidemark_retention_held_bytes',
        help: 'Size of the expired records that are kept for a queue, a webhook, a route or a consumer group, or as unresolved dead letters',
        note: 'A partition without such records has no series.',
        read: ({ bytes }) => bytes,
      },
    ],
  ),
  labelled(
    mostUnresolved,
    ['topic', 'partition'],
    [
      {
        name: 'tidemark_dead_letters_unresolved',
        help: 'Dead letters that were neither redriven nor dropped, as of the last retention check',
        note: 'It includes the markers and aborted records of a transactional consumer, until a redrive or drop passes them.',
        read: ({ count }) => count,
      },
    ],
  ),
]

function largestHolds(broker: RetentionMonitoringDeps, scrape: Scrape) {
  const rows = broker.retention.holds.map(({ partition: { topic, partition }, bytes }) => ({ topic, partition, bytes }))
  return worstRows(rows, hidingSources(broker, scrape), ({ bytes }) => bytes)
}

function mostUnresolved(broker: RetentionMonitoringDeps, scrape: Scrape) {
  const rows = broker.retention.unresolvedCounts.map(([{ topic, partition }, count]) => ({ topic, partition, count }))
  return worstRows(rows, hidingSources(broker, scrape), ({ count }) => count)
}

/** The name of a dead-letter topic contains the name of its source. */
function hidingSources({ view }: RetentionMonitoringDeps, scrape: Scrape): Scrape {
  const sourcesOf = (topic: string): string[] => deadLetterSources(topic).filter((source) => view.image.topics.has(source))
  return { ...scrape, isShown: (topic) => [topic, ...sourcesOf(topic)].every(scrape.isShown) }
}

/** What retention waits for, and how to end the wait. */
const CAUSES: Readonly<Record<Holder['kind'], (group: string) => string>> = {
  queue: (group) => `the unfinished jobs of group ${group}; start its workers, or run \`tidemark queue delete\` if it is no longer used`,
  webhook: (group) => `webhook ${group}; resume or repair it, or delete it and its queue`,
  route: (group) => `route ${group}; resume, repair or delete it`,
  group: (group) =>
    `consumer group ${group}, which has not read its tombstones; start it, or run \`tidemark group delete\` if it is no longer used`,
  'dead-letters': () => 'unresolved dead letters; run `tidemark queue dead redrive` or `tidemark queue dead drop`',
  'no-queue': () => 'a first queue, because the topic sets retention.hold.unfinished=true; start a worker, or reset the setting',
  unknown: () => 'the progress of its readers, which a coordinator does not report; check for offline partitions',
}

export function healthWarnings(access: Access, { retention }: RetentionMonitoringDeps): HealthReason[] {
  const visible = retention.holds.filter(({ partition }) => access.allows('describe', 'topic', partition.topic))
  const causeOf = ({ holder: { kind, group } }: Hold): string =>
    CAUSES[kind](group !== undefined && access.allows('describe', 'group', group) ? group : '(hidden)')
  const warnings = (code: string, holds: readonly Hold[], consequence: string): HealthReason[] => {
    const subjects = [...Map.groupBy(holds, (hold) => `${hold.partition.topic} waits for ${causeOf(hold)}`)]
    const messageOf = ([subject, same]: [string, Hold[]]): string =>
      `${consequence}the retention of ${subject} (${formatSize(roundedSize(same))} of expired records)`
    return listedWarnings(code, subjects, messageOf, 'topics have this warning')
  }
  const { refused = [], accepted = [] } = Object.groupBy(visible, ({ partition }) =>
    retention.refusesWrites(partition.topic) ? 'refused' : 'accepted',
  )
  const stalled = accepted.filter(({ isStalled }) => isStalled)
  return [
    ...warnings('RETENTION_WRITES_REFUSED', refused, 'writes are refused because disk space is low, and '),
    ...warnings('RETENTION_HELD', stalled, ''),
  ]
}

function roundedSize(holds: readonly Hold[]): number {
  const bytes = holds.reduce((sum, hold) => sum + hold.bytes, 0)
  const unit = bytes < 1024 ** 2 ? 1024 : 1024 ** 2
  return Math.ceil(bytes / unit) * unit
}
