/** `tidemark archive …`: inspects and verifies the archive, and restores from it. */
import type { Command } from 'commander'
import type { ArchiveSourceOptions } from '../../client/index.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { collect, plural } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note, printOne, printRows, write } from '../terminal/output.ts'
import { startProgress, startStatusLine } from '../terminal/progress.ts'
import { type RestoreFlags, restore } from './archive-restore.ts'
import { type StatusFlags, status } from './archive-status.ts'
import { offsetsText, sizeText, sumOf } from './archive-text.ts'

export function addArchive(program: Command): void {
  const parent = program.command('archive').description('inspect the archive in the object store, and restore topics or a cluster from it')
  parent
    .command('status [topics...]')
    .description('show how far each topic is archived, and what is waiting and why')
    .option('--partitions', 'show each partition')
    .option(
      '--wait',
      'wait until the current records are archived and in a restore point, and restored topics no longer depend on their source',
    )
    .action((topics: readonly string[], flags: StatusFlags, command: Command) => status(topics, flags, command.optsWithGlobals()))
  withSource(parent.command('list'))
    .description('list the clusters in the store, their restore points, and the topics that can be restored')
    .action((flags: ArchiveSourceOptions, command: Command) => list(flags, command.optsWithGlobals()))
  parent
    .command('point')
    .description('take a restore point of the whole cluster now, for example before a deployment')
    .action((_flags: object, command: Command) => createPoint(command.optsWithGlobals()))
  parent
    .command('verify [topics...]')
    .description('make a node download the archive and verify its checksums; exits with status 1 if an object is missing or corrupt')
    .action((topics: readonly string[], _flags: object, command: Command) => verify(topics, command.optsWithGlobals()))
  withSource(parent.command('restore [topic]'))
    .description('create a topic from the archive, or restore a whole cluster with --everything')
    .option('--as <name>', 'name of the new topic; default: the archived name')
    .option(
      '--until <time>',
      'restore the state at this time, such as -2h or 2026-01-31T09:00; with --everything, the last restore point before it',
    )
    .option('--include-deleted', 'also restore the records that were deleted within archive.kept')
    .option('--topic-id <id>', 'which of several archived topics with this name to restore; default: the most recent')
    .option('-r, --replicas <count>', 'replication factor, or with --everything the highest one; default: as archived')
    .option('-c, --config <key=value>', 'a topic setting that replaces the archived one; may be repeated', collect)
    .option('--everything', 'restore all topics, groups, queues, users and schedules of another cluster into this empty one')
    .option('--latest', "with --everything: restore each partition's newest records instead of a restore point; transactions can be torn")
    .option('--reuse-offsets', 'with --everything: do not skip offsets; only for a planned migration in which no record is lost')
    .action((topic: string | undefined, flags: RestoreFlags, command: Command) => restore(topic, flags, command.optsWithGlobals()))
}

function withSource(command: Command): Command {
  return command
    .option('--url <url>', "the store, such as s3://acme/prod; default: the node's archive.url")
    .option('--cluster <id>', 'id of the archived cluster, if the store has several')
}

function list(source: ArchiveSourceOptions, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const contents = await admin.archive.list(source)
    if (options.output !== 'table') return printOne({ ...contents }, options.output)
    const { clusters, clusterId, topics, points } = contents
    if (clusters.length === 0) return note('the store has no archive yet')
    const clusterRows = clusters.map((one) => ({
      cluster: one.clusterId,
      metadataWritten: one.archivedAt?.toISOString() ?? 'never',
      topicsListed: one.clusterId === clusterId,
    }))
    await printRows(clusterRows, 'table')
    if (topics.length > 0) {
      await write('\n')
      await printRows(
        topics.map(({ name, topicId, partitions, deleted }) => ({ topic: name, id: topicId, partitions, deleted })),
        'table',
      )
    }
    if (points.length > 0) {
      await write('\n')
      await printRows(
        points.map(({ takenAt, requested }) => ({ restorePoint: takenAt.toISOString(), requested })),
        'table',
      )
    }
    if (clusters.some((one) => one.clusterId !== clusterId)) note('to list the topics of another cluster, pass --cluster <id>')
  })
}

function createPoint(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const line = startStatusLine()
    line.update('uploading the records for the restore point')
    const time = (await admin.archive.createPoint().finally(() => line.stop())).takenAt.toISOString()
    await printOne({ takenAt: time }, options.output)
    note(`to restore it, run this on an empty cluster: tidemark archive restore --everything --until ${time}`)
  })
}

function verify(names: readonly string[], options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin: { archive } }) => {
    const selection = names.length === 0 ? {} : { topics: names }
    const partitions = (await archive.status(selection)).topics.flatMap((topic) => topic.partitions)
    const totalBytes = sumOf(partitions, ({ sizeBytes }) => sizeBytes)
    const bar = await startProgress('verify', totalBytes, sizeText)
    const { verifiedBytes, problems } = await archive
      .verify({ ...selection, onProgress: (progress) => bar.update(Math.min(totalBytes, progress.verifiedBytes)) })
      .finally(() => bar.stop())
    if (problems.length > 0) process.exitCode = EXIT.failed
    if (options.output !== 'table') await printOne({ verifiedBytes, problems }, options.output)
    else if (problems.length > 0)
      await printRows(
        problems.map((one) => ({ topic: one.topic, partition: one.partition, offsets: offsetsText(one), problem: one.message })),
        'table',
      )
    note(`verified ${sizeText(verifiedBytes)}: ${problems.length === 0 ? 'no problems' : plural(problems.length, 'problem')}`)
  })
}
