/** The directory of one partition, and the file in it that says whose it is. The name is for people; the topic id decides. */
import { TidemarkError } from '../protocol/errors.ts'
import type { Files, Log } from '../runtime/runtime.ts'
import { writeFileAtomic } from '../runtime/atomic-file.ts'
import { inGroups, jsonFile, parseJsonFile, readLogFile, whyUnreadable } from './data-dir-files.ts'
import { asideName, DELETED_SUFFIX, LOG_SUFFIX, PARTITION_FILE, STRAY_SUFFIX } from './file-names.ts'
import { damaged } from './segment-files.ts'

/** Files that are read at the same time. */
const CONCURRENCY = 32

export interface PresentLog {
  readonly topic: string
  readonly partition: number
  readonly topicId: string
}

interface Surroundings {
  readonly files: Files
  readonly log: Log
}

/**
 * Creates the directory durably, or checks that it is the right one. When the topic was deleted and created again while this node was away,
 * the directory of the old topic is kept under another name. `present` is the current owner. Throws `DATA_DIR_INVALID`; then nothing was changed.
 */
export async function claimPartitionDirectory(
  { files, log }: Surroundings,
  directory: string,
  present: PresentLog | undefined,
  wanted: PresentLog,
): Promise<void> {
  if (present?.topicId === wanted.topicId && present.partition === wanted.partition) return
  if (present !== undefined) {
    const aside = strayPath(directory, present)
    log.warn('partition.set-aside', { topic: present.topic, partition: present.partition, topicId: present.topicId, path: aside })
    await files.rename(directory, aside)
  }
  await makePartitionDirectory(files, directory, wanted)
}

/** The new path of a directory that makes room. It is not deleted: only the metadata decides that, and it no longer knows the old topic. */
function strayPath(directory: string, { topicId, partition }: PresentLog): string {
  const at = directory.lastIndexOf('/') + 1
  return directory.slice(0, at) + asideName(directory.slice(at), `${topicId}-${partition}`, STRAY_SUFFIX)
}

/** Undefined when there is no such file. Throws `CORRUPT_LOG` when it is damaged. */
export async function readPartitionFile(files: Files, directory: string): Promise<PresentLog | undefined> {
  const path = `${directory}/${PARTITION_FILE}`
  const content = await readLogFile(files, path)
  if (content === undefined) return undefined
  const { topic, partition, topicId } = parseJsonFile(content) ?? {}
  if (typeof topic !== 'string' || typeof partition !== 'number' || typeof topicId !== 'string')
    throw damaged(`${path}, which says whose the directory is, ${whyUnreadable(content)}`)
  return { topic, partition, topicId }
}

/** Finds the directories of logs and whose they are. Other directories are left out, with a line in the node's log. */
export async function findPresentLogs({ files, log }: Surroundings, topics: string): Promise<PresentLog[]> {
  const names = (await files.list(topics)).filter((name) => !name.endsWith(DELETED_SUFFIX))
  const found: PresentLog[] = []
  await inGroups(names, CONCURRENCY, async (name) => {
    try {
      const present = await readPartitionFile(files, `${topics}/${name}`)
      if (present !== undefined) found.push(present)
    } catch (error) {
      log.error('partition.unreadable', { path: `${topics}/${name}`, error: TidemarkError.from(error).message })
    }
  })
  return found
}

async function makePartitionDirectory(files: Files, directory: string, { topic, partition, topicId }: PresentLog): Promise<void> {
  await files.makeDirectory(directory)
  const names = await files.list(directory)
  if (names.some((name) => name.endsWith(LOG_SUFFIX))) {
    throw new TidemarkError(
      'DATA_DIR_INVALID',
      `${directory} has data but no ${PARTITION_FILE}, so nobody knows whose; it was left as it is`,
    )
  }
  await writeFileAtomic(files, directory, PARTITION_FILE, jsonFile({ topic, partition, topicId }))
  await files.syncDirectory(directory.slice(0, directory.lastIndexOf('/')))
}
