/** Manages the topic of the HTTP clients during a chaos run: adds partitions, and waits for the clients to catch up at the end. */
import { TidemarkError } from '../../client/index.ts'
import { sleep } from './client-process.ts'
import { LiveFollowers } from './followers.ts'
import { HTTP_PARTITIONS, HTTP_TOPIC, HTTP_WORKERS, WEBHOOK } from './topics.ts'
import { until, type World } from './world.ts'

const GROW_CHECK_MS = 500

/** Adds a partition after the 2nd, 4th, 8th, … fault, so that the topic grows during faults and stays small in a long run. */
export async function growHttpTopic(world: World, faultCount: () => number, signal: AbortSignal): Promise<void> {
  let partitions = HTTP_PARTITIONS
  while (!signal.aborted) {
    if (faultCount() >= 2 ** (partitions - HTTP_PARTITIONS + 1)) {
      try {
        await world.admin.admin.growTopic(HTTP_TOPIC, partitions + 1)
        partitions++
      } catch (error) {
        // INVALID_PARTITIONS means that an earlier attempt added the partition but its response was lost. Other errors are due to faults.
        if (TidemarkError.from(error).code === 'INVALID_PARTITIONS') partitions++
      }
    }
    await sleep(GROW_CHECK_MS, signal)
  }
}

/**
 * Waits until the HTTP readers, the workers and the webhook have reached the offsets in `ends`. A timeout of the workers or the webhook is
 * recorded in the history; the checker detects a lagging reader by itself.
 */
export async function drainHttpTopic(world: World, ends: ReadonlyMap<number, number>, patienceMs: number): Promise<void> {
  const readers = new LiveFollowers(world.histories, /^http-reader-/)
  const drainQueue = async (group: string): Promise<void> => {
    if (!(await until(() => world.isWorkedOff(HTTP_TOPIC, group), patienceMs)))
      world.nemesis.write({ op: 'not whole', what: `group ${group} still has unfinished jobs in ${HTTP_TOPIC}` })
  }
  await Promise.all([until(async () => readers.behind(ends).length === 0, patienceMs), drainQueue(HTTP_WORKERS), drainQueue(WEBHOOK)])
}
