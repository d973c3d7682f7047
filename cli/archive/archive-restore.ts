/** `tidemark archive restore`. */
import type { ArchiveStatus, RestoreClusterOptions, RestoredTopic } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { parseTime } from '../../protocol/text/times.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { asUsage, pairOf, plural, wholeNumber } from '../terminal/arguments.ts'
import { note, printOne, printRows, type Row } from '../terminal/output.ts'
import { startStatusLine } from '../terminal/progress.ts'
import { rangesText, sizeText, sumOf } from './archive-text.ts'
import { untilReadable } from './archive-wait.ts'

export interface RestoreFlags {
  readonly url?: string
  readonly cluster?: string
  readonly replicas?: string
  readonly everything?: boolean
  readonly latest?: boolean
  readonly reuseOffsets?: boolean
  readonly as?: string
  readonly until?: string
  readonly includeDeleted?: boolean
  readonly topicId?: string
  readonly config?: readonly string[]
}

const TOPIC_FLAGS = { as: '--as', includeDeleted: '--include-deleted', topicId: '--topic-id', config: '--config' }

export function restore(topic: string | undefined, flags: RestoreFlags, options: GlobalOptions): Promise<void> {
  if (flags.everything && topic !== undefined) throw new TidemarkError('USAGE', 'pass either a topic or --everything, not both')
  if (flags.latest && !flags.everything)
    throw new TidemarkError('USAGE', '--latest applies to --everything; a single topic is restored from its newest records anyway')
  if (flags.reuseOffsets && !flags.everything) throw new TidemarkError('USAGE', '--reuse-offsets applies to --everything')
  if (flags.latest && flags.until !== undefined) throw new TidemarkError('USAGE', 'pass either --until or --latest, not both')
  if (topic !== undefined) return restoreTopic(topic, flags, options)
  if (!flags.everything)
    throw new TidemarkError('USAGE', 'pass the topic to restore, or --everything; `tidemark archive list` shows the topics')
  const [, misplaced] = Object.entries(TOPIC_FLAGS).find(([name]) => name in flags) ?? []
  if (misplaced !== undefined) throw new TidemarkError('USAGE', `${misplaced} applies to a single topic, not to --everything`)
  return restoreCluster(flags, options)
}

function restoreTopic(name: string, flags: RestoreFlags, options: GlobalOptions): Promise<void> {
  const { as, includeDeleted = false, topicId, config = [] } = flags
  const request = {
    ...commonOptions(flags),
    ...(as !== undefined && { as }),
    ...(topicId !== undefined && { topicId }),
    includeDeleted,
    config: Object.fromEntries(config.map(pairOf)),
  }
  return withClient(options, async ({ admin: { archive } }) => {
    const line = startStatusLine()
    line.update(`restoring ${name}`)
    const restored = await archive.restoreTopic(name, request).finally(() => line.stop())
    const rows = restored.partitions.map((one) => ({ partition: one.partition, offsets: rangesText([one]), size: sizeText(one.sizeBytes) }))
    await printResult({ ...restored }, rows, restored.warnings, options)
    const status = await waitUntilReadable(() => archive.status({ topics: [restored.name] }), `topic ${restored.name}`)
    note(`topic ${restored.name} is restored and readable${restored.asOf === undefined ? '' : `, as of ${restored.asOf.toISOString()}`}`)
    noteSkipped([restored])
    noteBorrowed(status, ` ${restored.name}`)
  })
}

function restoreCluster(flags: RestoreFlags, options: GlobalOptions): Promise<void> {
  const request = { ...commonOptions(flags), latest: flags.latest ?? false, reuseOffsets: flags.reuseOffsets ?? false }
  return withClient(options, async ({ admin }) => {
    const line = startStatusLine()
    line.update('reading the archive')
    const restored = await admin.archive
      .restoreCluster({
        ...request,
        onProgress: ({ restoredTopics, remainingTopics }) =>
          line.update(`restored ${restoredTopics} of ${plural(restoredTopics + remainingTopics, 'topic')}`),
      })
      .finally(() => line.stop())
    await printResult({ ...restored }, restored.topics.map(topicRow), restored.warnings, options)
    const status = await waitUntilReadable(() => admin.archive.status(), `cluster ${restored.clusterId}`)
    const moment = restored.asOf === undefined ? "from each partition's newest records" : `as of ${restored.asOf.toISOString()}`
    note(`cluster ${restored.clusterId} is restored and readable, ${moment}`)
    noteSkipped(restored.topics)
    note('webhooks, routes and schedules are paused, because they may repeat work, or the original cluster may still be running')
    for (const kind of ['webhook', 'route', 'schedule'])
      note(`  to resume a ${kind}: \`tidemark ${kind} list\`, then \`tidemark ${kind} resume <name>\``)
    noteBorrowed(status, '')
  })
}

function commonOptions({
  url,
  cluster,
  replicas,
  until,
}: RestoreFlags): Omit<RestoreClusterOptions, 'onProgress' | 'latest' | 'reuseOffsets'> {
  return {
    ...(until !== undefined && { until: new Date(asUsage(() => parseTime(until, Date.now()), '--until: ')) }),
    ...(url !== undefined && { url }),
    ...(cluster !== undefined && { cluster }),
    ...(replicas !== undefined && { replicas: wholeNumber(replicas, '--replicas') }),
  }
}

function topicRow({ name, partitions }: RestoredTopic): Row {
  const size = sizeText(sumOf(partitions, ({ sizeBytes }) => sizeBytes))
  return { topic: name, partitions: partitions.length, offsets: rangesText(partitions), size }
}

async function printResult(result: Row, rows: readonly Row[], warnings: readonly string[], { output }: GlobalOptions): Promise<void> {
  await (output === 'table' ? printRows(rows, output) : printOne(result, output))
  for (const warning of warnings) note(`warning: ${warning}`)
}

/** An error says that the restore itself has succeeded, so that the user does not repeat it. */
async function waitUntilReadable(read: () => Promise<ArchiveStatus>, subject: string): Promise<ArchiveStatus> {
  try {
    return await untilReadable(read)
  } catch (caught) {
    const { code, message } = TidemarkError.from(caught)
    const advice = 'the nodes keep loading it, and `tidemark archive status` shows the progress'
    throw new TidemarkError(code, `${subject} was restored, but may not be readable yet: ${message}; ${advice}`, { cause: caught })
  }
}

function noteSkipped(topics: readonly RestoredTopic[]): void {
  const offsets = topics.flatMap(({ partitions }) => partitions.flatMap(({ nextOffset }) => nextOffset ?? []))
  if (offsets.length === 0) return
  const lowest = offsets.reduce((a, b) => (a < b ? a : b))
  note(`new records start at offset ${lowest} or above, so that they do not get the ids of lost records`)
}

function noteBorrowed({ topics }: ArchiveStatus, argument: string): void {
  const bytes = sumOf(topics, ({ partitions }) => sumOf(partitions, ({ borrowedBytes }) => borrowedBytes))
  if (bytes === 0) return
  note(`${sizeText(bytes)} is still read from the source, and is being copied in the background`)
  note(
    `keep the source until \`tidemark archive status${argument}\` shows nothing borrowed, and \`tidemark archive verify${argument}\` passes`,
  )
}
