/** `tidemark mirror promote`: ends the copying, and makes the topics writable. */
import type { MirrorDescription, MirrorPartition, PromotedPartition } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { plural } from '../terminal/arguments.ts'
import { note, plainTable, printRows, type Row } from '../terminal/output.ts'
import { isPrompted } from '../terminal/previewed.ts'
import { confirm } from '../terminal/prompt.ts'
import { partitionRow } from './mirror-output.ts'

interface PromoteFlags {
  readonly topic?: readonly string[]
  readonly force?: boolean
}

export function promote(name: string, { topic: topics, force = false }: PromoteFlags, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin: { mirrors } }) => {
    const mirror = await mirrors.describe(name)
    const { partitions } = mirror
    const unknown = topics?.find((topic) => !partitions.some((one) => one.topic === topic))
    if (unknown !== undefined) throw new TidemarkError('USAGE', `mirror ${name} has no topic ${JSON.stringify(unknown)}`)
    const pending = partitions.filter(({ topic, state }) => state !== 'promoted' && (topics?.includes(topic) ?? true))
    if (force && pending.length > 0) warnAboutLoss(mirror, pending)
    const subject = `${topics?.join(', ') ?? 'all topics'} of mirror ${name}`
    await confirm(`${force ? 'Force the promotion of' : 'Promote'} ${subject}, which ends the copying permanently`, options)
    const expectedTopics = isPrompted(options) ? [...new Set(pending.map(({ topic }) => topic))] : []
    const ends = await mirrors.promote(name, { force, expectedTopics, ...(topics !== undefined && { topics }) })
    await printRows(ends.map(options.output === 'table' ? endRow : (end) => ({ ...end })), options.output)
    for (const { topic, partition, abortedTransactions } of ends)
      for (const { producerId, firstOffset } of abortedTransactions)
        note(
          `warning: ${topic}-${partition}: the transaction of producer ${producerId} at offset ${firstOffset} is aborted here, but may have committed at the source`,
        )
    note(`promoted ${subject}; producers can now write here`)
  })
}

function warnAboutLoss(mirror: MirrorDescription, partitions: readonly MirrorPartition[]): void {
  const known = partitions.reduce((sum, { lag = 0 }) => sum + lag, 0)
  process.stderr.write(plainTable(partitions.map((one) => partitionRow(mirror, one))))
  note('warning: a forced promotion does not check the source:')
  note('  - all records beyond these end offsets are lost here, and new records reuse their offsets')
  note(
    `  - ${known > 0 ? `the last known lag is ${plural(known, 'record')}, and ` : ''}the source may have received more since the last fetch`,
  )
  note('  - open transactions are aborted, even if they have committed at the source or in other partitions')
  note('  - groups resume from their last copied offsets, and can process records again')
}

function endRow({ topic, partition, endOffset, lastTimestampMs }: PromotedPartition): Row {
  // Unlike `toISOString`, `toJSON` returns null for a missing or out-of-range time.
  return { topic, partition, endOffset, lastRecord: new Date(lastTimestampMs ?? Number.NaN).toJSON() }
}
