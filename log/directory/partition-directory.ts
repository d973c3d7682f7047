/**
 * Manages a partition's directory and its `partition.json`. The topic id in that file determines which topic the directory belongs to; the
 * directory name is only for readability.
 *
 * The file also has the log id, which journal records name. It is random, and changes whenever a position in a segment file can get other
 * content: when the directory is created, and before a truncation. Versions up to 0.3.0 ignore it.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { encodeUuid } from '../../protocol/naming/ids.ts'
import type { Files, Runtime } from '../../runtime/runtime.ts'
import { replaceFile } from '../../runtime/atomic-file.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import { jsonFile, parseJsonFile, readLogFile, whyUnreadable } from './data-dir-files.ts'
import type { DirectoryHealth } from './directory-health.ts'
import { asideName, DELETED_SUFFIX, LOG_SUFFIX, PARTITION_FILE, STRAY_SUFFIX } from '../file-names.ts'
import { corruptLogError } from '../segments/segment-files.ts'

/** Number of files read concurrently. */
const CONCURRENCY = 32

const LOG_ID_BYTES = 9

export interface PresentLog {
  readonly topic: string
  readonly partition: number
  readonly topicId: string
}

export interface PartitionFile extends PresentLog {
  /** The topic id if the file was written by a version without log ids. */
  readonly logId: string
}

type DirectoryContext = Pick<Runtime, 'files' | 'log' | 'random'> & { readonly health: DirectoryHealth }

/**
 * Durably creates the directory, or verifies that it belongs to the `expected` partition. `present` is the partition currently stored
 * there, if any. If the topic was deleted and recreated while this node was down, the old directory is renamed and kept. Throws
 * `DATA_DIR_INVALID`, without changing anything, if the directory has data but no `partition.json`, unless `wasCreated` says that it was
 * created for this partition. Returns the log id.
 */
export async function claimPartitionDirectory(
  context: DirectoryContext,
  directory: string,
  present: PartitionFile | undefined,
  expected: PresentLog,
  wasCreated: boolean,
): Promise<string> {
  const { files, log } = context
  if (present?.topicId === expected.topicId && present.partition === expected.partition) return present.logId
  if (present !== undefined) {
    const aside = strayPath(directory, present)
    log.warn('partition.set-aside', { topic: present.topic, partition: present.partition, topicId: present.topicId, path: aside })
    await files.rename(directory, aside)
  }
  return makePartitionDirectory(context, directory, expected, wasCreated)
}

/**
 * Returns the path to which the directory of an earlier topic with the same name is renamed. The directory is not deleted, because only the
 * metadata can authorize a deletion, and the metadata no longer contains that topic.
 */
function strayPath(directory: string, { topicId, partition }: PresentLog): string {
  const at = directory.lastIndexOf('/') + 1
  return directory.slice(0, at) + asideName(directory.slice(at), `${topicId}-${partition}`, STRAY_SUFFIX)
}

/** Reads a directory's `partition.json`. Returns undefined if the file does not exist, and throws `CORRUPT_LOG` if it is corrupt. */
export async function readPartitionFile(files: Files, directory: string): Promise<PartitionFile | undefined> {
  const path = `${directory}/${PARTITION_FILE}`
  const content = await readLogFile(files, path)
  if (content === undefined) return undefined
  const { topic, partition, topicId, logId = topicId } = parseJsonFile(content) ?? {}
  if (typeof topic !== 'string' || typeof partition !== 'number' || typeof topicId !== 'string' || typeof logId !== 'string')
    throw corruptLogError(`${path}, which identifies the directory's partition, ${whyUnreadable(content)}`)
  return { topic, partition, topicId, logId }
}

/** Lists the partitions stored under `topics`. Skips other directories, and logs an error for unreadable ones. */
export async function findPresentLogs({ files, log }: Pick<Runtime, 'files' | 'log'>, topics: string): Promise<PresentLog[]> {
  const names = (await files.list(topics)).filter((name) => !name.endsWith(DELETED_SUFFIX))
  const found: PresentLog[] = []
  await mapConcurrently(names, CONCURRENCY, async (name) => {
    try {
      const present = await readPartitionFile(files, `${topics}/${name}`)
      if (present !== undefined) found.push({ topic: present.topic, partition: present.partition, topicId: present.topicId })
    } catch (error) {
      log.error('partition.unreadable', { path: `${topics}/${name}`, error: TidemarkError.from(error).message })
    }
  })
  return found
}

async function makePartitionDirectory(context: DirectoryContext, directory: string, log: PresentLog, wasCreated: boolean): Promise<string> {
  const { files } = context
  await files.makeDirectory(directory)
  const names = await files.list(directory)
  if (!wasCreated && names.some((name) => name.endsWith(LOG_SUFFIX))) {
    throw new TidemarkError(
      'DATA_DIR_INVALID',
      `${directory} has data but no ${PARTITION_FILE}, so its topic cannot be identified; the directory was not changed`,
    )
  }
  const logId = await assignLogId(context, directory, log)
  await files.syncDirectory(directory.slice(0, directory.lastIndexOf('/')))
  return logId
}

/** Durably writes `partition.json` with a new log id, and returns that id. The log must be closed, and must not need its journal records. */
export async function assignLogId(
  { files, random, health }: DirectoryContext,
  directory: string,
  { topic, partition, topicId }: PresentLog,
): Promise<string> {
  const logId = encodeUuid(random.bytes(LOG_ID_BYTES))
  await replaceFile(files, directory, PARTITION_FILE, jsonFile({ topic, partition, topicId, logId }))
  // If this fails, the directory must go offline: a replay would skip records with an id that has not become durable.
  await health.syncDirectory(directory)
  return logId
}
