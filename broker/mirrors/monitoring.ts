/** The metrics and health warnings of mirrors. A node reports the partitions that it leads and the tasks that it runs. */
import { responsibleNode } from '../../controller/metadata/lookup.ts'
import { topicsOfMirror } from '../../controller/metadata/mirror-state.ts'
import type { MirrorPartition } from '../../protocol/gen/tidemark/v1/mirrors.ts'
import { type Access, CLUSTER_NAME } from '../access/access.ts'
import { visibleTo } from '../access/topic-visibility.ts'
import { collected, labelled, type Metrics, type Scrape, unlessEmpty, worstRows } from '../telemetry/metrics.ts'
import { type HealthReason, listedWarnings } from '../telemetry/warnings.ts'
import type { Mirrors } from './mirrors.ts'
import type { MirrorServices } from './services.ts'
import { ownerProblem } from './settings.ts'
import { perCause } from './summaries.ts'

export type MirrorMonitoringDeps = Pick<MirrorServices, 'view' | 'guard' | 'config'> & { readonly mirrors: Mirrors }

/** A paused mirror causes a warning when it is this far behind. */
const PAUSED_MINUTES = 10

type Statuses = ReturnType<typeof statusesOf>

function statusesOf({ view, mirrors }: MirrorMonitoringDeps) {
  return [...view.image.mirrors.values()].map((stored) => ({ mirror: stored.name, stored, ...mirrors.report(stored.name) }))
}

export const METRICS: Metrics<MirrorMonitoringDeps> = [
  collected(statusesOf, [
    labelled(
      (statuses: Statuses) => unlessEmpty(statuses),
      ['mirror'],
      [
        { name: 'tidemark_mirror_paused', help: 'Whether a mirror is paused: 1 or 0', read: ({ stored }) => Number(stored.paused) },
        {
          name: 'tidemark_mirror_uncopied_records',
          help: 'Offsets that the source has beyond the ends of the promoted topics',
          note: 'One node watches the source, and the others report 0.',
          read: ({ warnings }) => warnings.reduce((sum, { uncopied = 0 }) => sum + uncopied, 0),
        },
      ],
    ),
    labelled(
      topicRows,
      ['mirror', 'topic'],
      [
        { name: 'tidemark_mirror_lag_records', help: 'Offsets of the source that are known and not copied yet', read: ({ lag }) => lag },
        {
          name: 'tidemark_mirror_lag_seconds',
          help: 'Time since the copy was last known to be complete',
          note: 'It is an upper bound, and also grows while the source is unreachable or the mirror is paused.',
          read: ({ lagMs }) => lagMs / 1000,
        },
        {
          name: 'tidemark_mirror_blocked_partitions',
          help: 'Partitions that cannot continue without an operator',
          read: ({ blocked }) => blocked,
        },
      ],
    ),
  ]),
]

function topicRows(statuses: Statuses, scrape: Scrape) {
  const rows = statuses.flatMap(({ mirror, partitions }) =>
    [...Map.groupBy(partitions, ({ topic }) => topic)].map(([topic, led]) => ({
      mirror,
      topic,
      lag: led.reduce((sum, { lag = 0 }) => sum + lag, 0),
      lagMs: led.reduce((max, { lagMs }) => Math.max(max, lagMs), 0),
      blocked: led.filter(({ state }) => state === 'blocked').length,
    })),
  )
  return unlessEmpty(worstRows(rows, scrape, ({ blocked, lagMs }) => (blocked > 0 ? Number.MAX_SAFE_INTEGER : lagMs)))
}

export function healthWarnings(access: Access, broker: MirrorMonitoringDeps): HealthReason[] {
  if (!access.allows('describe', 'cluster', CLUSTER_NAME)) return []
  const isVisible = visibleTo(access)
  const found: HealthReason[] = []
  for (const { mirror, stored, partitions, warnings } of statusesOf(broker)) {
    const add = (code: string, topic: string, message: string | undefined): void => {
      if (message !== undefined && (topic === '' || isVisible(topic))) found.push({ code, message: `mirror ${mirror}: ${message}` })
    }
    const topics = topicsOfMirror(broker.view.image, mirror)
    const seesAll = topics.every(({ name }) => isVisible(name))
    // All nodes have the same metadata, so only one reports these.
    if (responsibleNode(broker.view.image) === broker.config.nodeId) {
      add('MIRROR_BLOCKED', '', ownerProblem(broker.guard, stored))
      for (const { name } of topics.filter((topic) => topic.mirror.stopped))
        add('MIRROR_BLOCKED', name, `the forced promotion of ${name} is unfinished; repeat it, or resume the mirror`)
    }
    if (stored.paused && partitions.some(({ lagMs }) => lagMs > PAUSED_MINUTES * 60_000))
      add(
        'MIRROR_PAUSED',
        '',
        `it is paused and over ${PAUSED_MINUTES} minutes behind; resume it before the source deletes uncopied records`,
      )
    const addPerCause = (code: string, affected: readonly MirrorPartition[]): void => {
      const causes = affected.filter(({ topic }) => isVisible(topic)).map((one) => [`${one.topic}-${one.partition}`, one.error] as const)
      for (const message of perCause(causes, (names, cause) => `cannot copy ${names}: ${cause}`)) add(code, '', message)
    }
    addPerCause(
      'MIRROR_BLOCKED',
      partitions.filter(({ state }) => state === 'blocked'),
    )
    addPerCause(
      'MIRROR_FAILING',
      broker.mirrors.failingCopies(mirror).map(({ progress }) => progress),
    )
    for (const { topic, message, uncopied } of warnings) {
      if (uncopied !== undefined) add('MIRROR_SOURCE_WRITTEN', topic, message)
      // The source of a promoted mirror is expected to be shut down.
      else if (!stored.promoted) add('MIRROR_FAILING', topic, topic !== '' || seesAll ? message : 'a task is failing')
    }
  }
  return [...Map.groupBy(found, ({ code }) => code)].flatMap(([code, all]) =>
    listedWarnings(code, [...new Set(all.map(({ message }) => message))], String, 'warnings about mirrors'),
  )
}
