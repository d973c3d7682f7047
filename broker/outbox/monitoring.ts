/** The metrics and health warnings of the outboxes whose groups this node coordinates. They come from the commits of the relays. */
import { OUTBOX_GROUP_PREFIX, OUTBOX_TOPIC, type OutboxReport, parseReport } from '../../protocol/transactions/outbox-report.ts'
import type { Access } from '../access/access.ts'
import type { GroupLagDeps } from '../groups/operations/group-lag.ts'
import { collected, labelled, type Metrics, type Scrape, unlessEmpty, worstRows } from '../telemetry/metrics.ts'
import { type HealthReason, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'

interface Row extends OutboxReport {
  readonly group: string
  readonly topic: string
  /** The time since the last commit. */
  readonly silentMs: number
}

/** An outbox is reported once a row has waited this long, or no relay has committed for this long. */
const STALLED_MS = 5 * 60_000

export const METRICS: Metrics<GroupLagDeps> = [
  collected(shownRows, [
    labelled(
      (rows) => rows,
      ['group'],
      [
        {
          name: 'tidemark_outbox_lag_seconds',
          help: 'Age of the oldest unpublished row of an outbox, as its relay has last reported it; 0 if there was none',
          read: ({ lagMs }) => lagMs / 1000,
        },
        { name: 'tidemark_outbox_refused_rows', help: 'Rows of an outbox that are set aside', read: ({ refused }) => refused },
        {
          name: 'tidemark_outbox_last_report_seconds',
          help: 'Time since the relay of an outbox has last reported, which it does every 5 s',
          read: ({ silentMs }) => silentMs / 1000,
        },
      ],
    ),
  ]),
]

function rowsOf({ groups, time }: GroupLagDeps): Row[] {
  const rows: Row[] = []
  for (const shard of groups.shards())
    for (const [group, { state }] of shard.entities) {
      const committed = group.startsWith(OUTBOX_GROUP_PREFIX) ? state.offsets.values().next().value : undefined
      const report = committed && parseReport(committed.metadata)
      if (committed && report)
        rows.push({ ...report, group, topic: OUTBOX_TOPIC, silentMs: Math.max(0, time.atMost() - committed.commitTimeMs) })
    }
  return rows
}

function shownRows(broker: GroupLagDeps, scrape: Scrape): readonly Row[] | undefined {
  return unlessEmpty(worstRows(rowsOf(broker), scrape, ({ lagMs, silentMs, refused }) => lagMs + silentMs + refused * STALLED_MS))
}

const OUTBOXES: ResourceType<Row> = {
  plural: 'outboxes',
  command: 'tidemark outbox status',
  subjectOf: ({ group }) => `the outbox of group ${group}`,
  mayDescribe: (access, { group }) => access.allows('describe', 'group', group),
}

export function healthWarnings(access: Access, broker: GroupLagDeps): HealthReason[] {
  return resourceWarnings(access, OUTBOXES, rowsOf(broker), {
    OUTBOX_STALLED: ({ silentMs, lagMs }) => {
      if (silentMs >= STALLED_MS) return 'has no working relay: start one, or delete the group if the outbox is gone'
      return lagMs >= STALLED_MS ? `has a row that has waited ${Math.floor(lagMs / 60_000)} minutes` : undefined
    },
    OUTBOX_ROWS_REFUSED: ({ refused }) => (refused > 0 ? 'has refused rows: retry or drop them' : undefined),
  })
}
