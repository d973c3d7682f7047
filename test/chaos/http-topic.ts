/** What the run itself does with the topic of the HTTP clients: it adds partitions, and waits for the clients to catch up. */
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
        // An earlier attempt, whose response was lost, has added the partition. Any other error is due to a fault.
        if (TidemarkError.from(error).code === 'INVALID_PARTITIONS') partitions++
      }
    }
    await sleep(GROW_CHECK_MS, signal)
  }
}

/** Waits until the readers, the workers and the webhook have reached `ends`. The checker reports a reader that has not. */
export async function drainHttpTopic(world: World, ends: ReadonlyMap<number, number>, patienceMs: number): Promise<void> {
  const readers = new LiveFollowers(world.histories, /^http-reader-/)
  const drainQueue = async (group: string): Promise<void> => {
    if (!(await until(() => world.isWorkedOff(HTTP_TOPIC, group), patienceMs)))
      world.nemesis.write({ op: 'not whole', what: `group ${group} still has unfinished jobs in ${HTTP_TOPIC}` })
  }
  await Promise.all([until(async () => readers.behind(ends).length === 0, patienceMs), drainQueue(HTTP_WORKERS), drainQueue(WEBHOOK)])
}
