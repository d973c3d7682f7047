/** `tidemark log`: inspects log files offline, without a running node. */
import { resolve } from 'node:path'
import type { Command } from 'commander'
import { TidemarkError } from '../../protocol/errors.ts'
import { plural } from '../terminal/arguments.ts'
import type { GlobalOptions } from '../connection/connect.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { jsonText, note, printRows, type Row, write } from '../terminal/output.ts'

export function addLog(program: Command): void {
  const log = program
    .command('log')
    .description('inspect and verify segments and data directories offline')
    .addHelpText(
      'after',
      `
After a crash, the newest records may be only in the journal, which these commands do not read.`,
    )
  log
    .command('dump <segment>')
    .description('print the batches and transaction markers of a .log file')
    .action((segment: string, _flags: object, command: Command) => dump(segment, command.optsWithGlobals()))
  log
    .command('export <segment>')
    .description('print the records of a .log file, such as salvaged records, as NDJSON')
    .option('--uncommitted', 'also print the records of open and aborted transactions')
    .action((segment: string, flags: { uncommitted?: boolean }) => exportRecords(segment, flags.uncommitted ?? false))
  log
    .command('verify <directory>')
    .description('verify every batch, index and snapshot in a data directory or partition directory')
    .action((directory: string, _flags: object, command: Command) => verify(directory, command.optsWithGlobals()))
}

async function checkSegment(segment: string): Promise<void> {
  const [{ LOG_SUFFIX }, { nodeFiles }] = await Promise.all([import('../../log/file-names.ts'), import('../../runtime/node-files.ts')])
  if ((await nodeFiles.stat(segment)) === undefined) throw missing(segment)
  if (!segment.endsWith(LOG_SUFFIX))
    throw new TidemarkError('USAGE', `${segment} is not a segment: segment file names end in ${LOG_SUFFIX}`)
}

async function dump(segment: string, options: GlobalOptions): Promise<void> {
  const [{ dumpSegment, transactionRole }, { nodeFiles }, { compressionOfNumber }, { codecOf }] = await Promise.all([
    import('../../log/tools/dump.ts'),
    import('../../runtime/node-files.ts'),
    import('../../protocol/compression/compression.ts'),
    import('../../protocol/records/batch-header.ts'),
  ])
  await checkSegment(segment)
  const rows: Row[] = []
  for await (const item of dumpSegment(nodeFiles, segment)) {
    if (item.kind === 'damage') {
      rows.push({ position: item.position, damage: item.what })
    } else {
      const { header, position } = item
      const transaction = transactionRole(item.batch)
      rows.push({
        position,
        baseOffset: header.baseOffset,
        lastOffset: header.lastOffset,
        records: header.recordCount,
        bytes: header.sizeBytes,
        epoch: header.leaderEpoch,
        codec: compressionOfNumber(codecOf(header.attributes)),
        maxTimestamp: header.maxTimestamp,
        producer: header.producerId,
        sequence: header.baseSequence,
        checksum: checksumLabel(item.isChecksumRight, options),
        ...(transaction !== undefined && { producerEpoch: header.producerEpoch, transaction }),
      })
    }
    if (item.kind === 'damage' || !item.isChecksumRight) process.exitCode = EXIT.failed
  }
  await printRows(rows, options.output)
  await noteJournal(resolve(segment, '../../..'))
}

/** Scripts depend on the labels in JSON and YAML. */
function checksumLabel(isValid: boolean, { output }: GlobalOptions): string {
  if (output === 'table') return isValid ? 'valid' : 'INVALID'
  return isValid ? 'right' : 'WRONG'
}

async function exportRecords(path: string, includesUncommitted: boolean): Promise<void> {
  const [{ dumpSegment, transactionRole, uncommittedBatches }, { nodeFiles }, { readRecords }, { recordJson }] = await Promise.all([
    import('../../log/tools/dump.ts'),
    import('../../runtime/node-files.ts'),
    import('../../protocol/records/batch-reader.ts'),
    import('../../protocol/json/record-json.ts'),
  ])
  await checkSegment(path)
  const omitted = includesUncommitted ? new Set() : await uncommittedBatches(nodeFiles, path)
  let omittedCount = 0
  for await (const item of dumpSegment(nodeFiles, path)) {
    if (item.kind === 'damage') throw new TidemarkError('CORRUPT_LOG', `${path} at byte ${item.position}: ${item.what}`)
    const { batch, header, position } = item
    if (!item.isChecksumRight) {
      note(`Omitted offsets ${header.baseOffset} to ${header.lastOffset}: the checksum of their batch is wrong.`)
      process.exitCode = EXIT.failed
    } else if (omitted.has(position)) omittedCount += header.recordCount
    else if ((transactionRole(batch) ?? 'records') === 'records') {
      for (const record of await readRecords(batch))
        await write(`${jsonText({ offset: record.offset, timestamp: record.timestampMs, ...recordJson(record) })}\n`)
    }
  }
  if (omittedCount > 0)
    note(`Omitted ${plural(omittedCount, 'record')} of transactions without a commit marker in this file; --uncommitted prints them.`)
  await noteJournal(resolve(path, '../../..'))
}

async function verify(directory: string, options: GlobalOptions): Promise<void> {
  const [{ machineDataDirs, verifyDataDir, verifyPartition }, { nodeFiles }] = await Promise.all([
    import('../../log/tools/verify.ts'),
    import('../../runtime/node-files.ts'),
  ])
  if ((await nodeFiles.stat(directory)) === undefined) throw missing(directory)
  const isPartition = (await nodeFiles.stat(`${directory}/partition.json`)) !== undefined
  if (!isPartition && (await nodeFiles.stat(`${directory}/topics`)) === undefined)
    throw new TidemarkError('USAGE', `${directory} is neither a data directory nor a partition directory`)
  const dataDirs = isPartition ? [resolve(directory, '../..')] : await machineDataDirs(nodeFiles, directory)
  const partitions = isPartition
    ? [await verifyPartition(nodeFiles, directory)]
    : (await Array.fromAsync(dataDirs, (path) => Array.fromAsync(verifyDataDir(nodeFiles, path)))).flat()
  const findings = partitions.flatMap((partition) => partition.findings)
  await printRows(
    findings.map(({ severity, file, position, problem }) => ({ severity, file, position, problem })),
    options.output,
  )
  const damageCount = findings.filter(({ severity }) => severity === 'damage').length
  const batchCount = partitions.reduce((sum, partition) => sum + partition.batchCount, 0)
  note(
    `${plural(partitions.length, 'partition')}, ${plural(batchCount, 'batch', 'batches')}: ${plural(damageCount, 'corruption')}, ${plural(findings.length - damageCount, 'problem')} that the next start repairs`,
  )
  await noteJournal(...dataDirs)
  if (damageCount > 0) process.exitCode = EXIT.failed
}

/** Warns if the segments of a data directory may lack their newest records, as after a crash. */
async function noteJournal(...dataDirs: string[]): Promise<void> {
  const [{ journalFiles }, { nodeFiles }] = await Promise.all([
    import('../../log/journal/journal-replay.ts'),
    import('../../runtime/node-files.ts'),
  ])
  if ((await Promise.all(dataDirs.map((path) => journalFiles(nodeFiles, path)))).flat().length > 0)
    note('The newest records may be only in the journal, which this command does not read. The next start copies them to the segments.')
}

function missing(path: string): TidemarkError {
  return new TidemarkError('USAGE', `${path} does not exist`)
}
