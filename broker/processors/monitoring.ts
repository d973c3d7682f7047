/** The metrics of the processors whose groups this node coordinates. They come from the metadata of their offsets. */
import { type ProcessorReport, parseProcessorReport } from '../../protocol/transactions/processor-report.ts'
import type { GroupLagDeps } from '../groups/operations/group-lag.ts'
import { partitionOf, topicIdOf } from '../groups/partition-keys.ts'
import { collected, labelled, type Metrics, type Scrape, unlessEmpty, worstRows } from '../telemetry/metrics.ts'

interface Row extends ProcessorReport {
  readonly group: string
  readonly topic: string
  readonly partition: number
}

export const METRICS: Metrics<GroupLagDeps> = [
  collected(shownRows, [
    labelled(
      (rows) => rows,
      ['group', 'partition'],
      [
        {
          name: 'tidemark_processor_watermark_seconds',
          help: 'Watermark of a processor in a partition at its last commit, in seconds since 1970',
          read: ({ watermarkMs }) => watermarkMs / 1000,
        },
        {
          name: 'tidemark_processor_state_bytes',
          help: 'Size of the state of a processor in a partition',
          read: ({ stateBytes }) => stateBytes,
        },
        {
          name: 'tidemark_processor_late_records',
          help: 'Records that a processor has sent to its topic of late records since its state was created',
          read: ({ late }) => late,
        },
        {
          name: 'tidemark_processor_restoring_offsets',
          help: 'Offsets of its state topic that a processor has yet to read before it resumes a partition, updated every 5 s',
          read: ({ restoring }) => restoring,
        },
      ],
    ),
  ]),
]

function shownRows({ groups, view }: GroupLagDeps, scrape: Scrape): readonly Row[] | undefined {
  const rows = new Map<string, Row>()
  for (const shard of groups.shards())
    for (const [group, { state }] of shard.entities)
      for (const [key, { metadata }] of state.offsets) {
        const report = metadata === '' ? undefined : parseProcessorReport(metadata)
        if (report === undefined) continue
        const [topic = '', partition] = [view.image.topicNamesById.get(topicIdOf(key)), partitionOf(key)]
        rows.set(`${partition} ${group}`, { ...report, group, topic, partition })
      }
  return unlessEmpty(worstRows([...rows.values()], scrape, ({ stateBytes }) => stateBytes))
}
