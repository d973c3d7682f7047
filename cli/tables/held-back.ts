/** Keeps the `table` commands from silently missing records that an open transaction holds back. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Tidemark } from '../../client/index.ts'
import { note } from '../terminal/output.ts'

const WAIT_MS = 2000
const POLL_MS = 100

/** Waits briefly until every record that is in the topic now is readable. Prints a warning if an open transaction prevents that. */
export async function waitForTransactions({ admin }: Tidemark, topic: string): Promise<void> {
  const deadlineMs = performance.now() + WAIT_MS
  const initial = await admin.offsets(topic)
  const ends = new Map(initial.map(({ partition, highWatermark }) => [partition, highWatermark]))
  for (let offsets = initial; ; offsets = await admin.offsets(topic)) {
    const blocked = offsets.find(({ partition, lastStableOffset: stable }) => stable !== undefined && stable < (ends.get(partition) ?? 0n))
    if (blocked === undefined) return
    if (performance.now() >= deadlineMs) {
      const cause = `an open transaction holds back the records of ${topic}-${blocked.partition} from offset ${blocked.lastStableOffset}`
      return note(`warning: the table may be out of date, because ${cause}; see \`tidemark transaction list\``)
    }
    await sleep(POLL_MS)
  }
}
