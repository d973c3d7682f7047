/** `tidemark offsets`: shows the start and end offsets of a topic's partitions. */
import type { Command } from 'commander'
import { durationOf } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { printRows, type Row } from '../terminal/output.ts'

export function addOffsets(program: Command): void {
  program
    .command('offsets <topic>')
    .description('show the earliest and latest offset, high watermark and size of each partition')
    .action((topic: string, _flags: object, command: Command) => offsets(topic, command.optsWithGlobals()))
}

/** How long to wait for a partition without a leader. A normal failover completes within seconds. */
const LEADER_WAIT_MS = 5000

function offsets(topic: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const timeoutMs = Math.min(LEADER_WAIT_MS, durationOf(options.timeout, '--timeout'))
    const { offsets: known, failed } = await admin.knownOffsets(topic, { timeoutMs })
    const rows: (Row & { readonly partition: number })[] = [
      ...known.map(({ partition, earliest, highWatermark, logEnd, sizeBytes, segmentCount }) => ({
        partition,
        earliest,
        latest: logEnd,
        highWatermark,
        records: highWatermark - earliest,
        bytes: sizeBytes,
        segments: segmentCount,
      })),
      ...failed.map(({ partition, error }) => ({ partition, error: error.code })),
    ]
    await printRows(
      rows.sort((a, b) => a.partition - b.partition),
      options.output,
    )
    if (failed[0] !== undefined) throw failed[0].error
  })
}
