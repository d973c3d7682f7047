/** `tidemark offsets`: shows the start and end offsets of a topic's partitions, and the transactions that block consumers. */
import type { Command } from 'commander'
import type { Admin } from '../../client/admin/admin.ts'
import { gapsIn } from '../../client/admin/offset-gaps.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import { durationOf } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { type OutputFormat, printRows, type Row } from '../terminal/output.ts'
import { ageText, nameOf } from '../transactions/transaction-text.ts'

export function addOffsets(program: Command): void {
  program
    .command('offsets <topic>')
    .description('show the earliest and latest offset, high watermark and size of each partition')
    .addHelpText(
      'after',
      `
Also names any transaction that blocks consumers. Exits with status 1 if a partition has no leader after 5 s.`,
    )
    .action((topic: string, _flags: object, command: Command) => offsets(topic, command.optsWithGlobals()))
}

/** How long to wait for a partition without a leader. A normal failover completes within seconds. */
const LEADER_WAIT_MS = 5000

function offsets(topic: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const timeoutMs = Math.min(LEADER_WAIT_MS, durationOf(options.timeout, '--timeout'))
    const { offsets: known, failed } = await admin.knownOffsets(topic, { timeoutMs })
    const isBlocked = known.some(({ highWatermark, lastStableOffset = highWatermark }) => lastStableOffset < highWatermark)
    const blockers = isBlocked ? await blockersOf(admin, topic, options.output) : undefined
    const rows: (Row & { readonly partition: number })[] = [
      ...known.map(({ partition, earliest, highWatermark, lastStableOffset = highWatermark, logEnd, sizeBytes, segmentCount, ...log }) => ({
        partition,
        earliest,
        latest: logEnd,
        highWatermark,
        records: BigInt(countOffsets(gapsIn(log), Number(earliest), Number(highWatermark))),
        bytes: sizeBytes,
        segments: segmentCount,
        ...(blockers && { lastStableOffset, ...blockers.get(partition) }),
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

/** The columns that describe the oldest open transaction of each partition that has one. */
async function blockersOf(admin: Admin, topic: string, output: OutputFormat): Promise<Map<number, Row>> {
  const { transactions } = await admin.transactions.list({ topic })
  const newestFirst = transactions
    .flatMap((transaction) => transaction.openPartitions.map((open) => ({ ...open, transaction })))
    .sort((a, b) => Number(b.firstOffset - a.firstOffset))
  return new Map(
    newestFirst.map(({ partition, ageMs, transaction }) => {
      const { id, producerId, owner } = transaction
      const row =
        output === 'table'
          ? { blockedBy: nameOf(transaction), blockedFor: ageText(ageMs) }
          : { blockedBy: { id, producerId, owner }, blockedMs: ageMs }
      return [partition, row]
    }),
  )
}
