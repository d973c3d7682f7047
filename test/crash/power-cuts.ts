/** Repeatedly simulates a power loss under a real node on a real file system. */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Durability } from '../../client/index.ts'
import { between, streamOf } from '../support/random.ts'
import { NodeProcess } from '../support/node-process.ts'
import type { CuttableDisk } from './cuttable-disk.ts'
import { NodeAtWork } from './node-at-work.ts'

export interface PowerCuts {
  readonly cuts: number
  /** Records acknowledged or read up to the last cut. */
  readonly records: number
  /** Problems found after the last cut; empty on success. */
  readonly problems: readonly string[]
}

const WORK_MS_MAX = 1500
/** Makes the node check for compaction work frequently, so that compaction is likely to be running when the power is cut. */
const ENVIRONMENT = { TIDEMARK_COMPACTION_CHECK: '200ms' }

/**
 * Runs a workload on a node and cuts its power `cuts` times. After each cut, the node restarts and its data is checked. Stops at the first
 * cut that causes a problem.
 */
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
