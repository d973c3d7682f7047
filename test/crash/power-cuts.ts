/** Cuts the power of a real node on a real file system, again and again. */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Durability } from '../../client/index.ts'
import { between, streamOf } from '../support/random.ts'
import { NodeProcess } from '../support/node-process.ts'
import type { CuttableDisk } from './cuttable-disk.ts'
import { NodeAtWork } from './node-at-work.ts'

export interface PowerCuts {
  readonly cuts: number
  /** Acknowledged or read by the last one. */
  readonly records: number
  /** What was wrong after the last cut; with an empty list all was well. */
  readonly problems: readonly string[]
}

const WORK_MS_MAX = 1500
/** Compaction is to be under way when the power goes. */
const ENVIRONMENT = { TIDEMARK_COMPACTION_CHECK: '200ms' }

/** Each time the node goes on with what the cut has left. Ends with the first cut after which something is wrong. */
export async function cutPower(
  disk: CuttableDisk,
  { seed, cuts, durability = 'fsync' }: { readonly seed: number; readonly cuts: number; readonly durability?: Durability },
): Promise<PowerCuts> {
  const chance = streamOf(seed, 'cuts')
  const node = await NodeProcess.start(join(disk.path, 'data'), [], ENVIRONMENT)
  const atWork = new NodeAtWork(node.address)
  let done = 0
  let problems: string[] = []
  try {
    await atWork.prepare(durability)
    while (done < cuts && problems.length === 0) {
      await atWork.work(sleep(between(chance, 20, WORK_MS_MAX)), () => disk.cut())
      await node.stop('SIGKILL')
      disk.restore()
      done++
      await node.start()
      problems = await atWork.check()
    }
  } finally {
    await node.stop('SIGKILL')
  }
  return { cuts: done, records: atWork.recordCount, problems }
}
