/**
 * Waits for MirrorMaker to catch up, by the migration guide's criteria: its positions in `mm2-offsets.kafka.internal`, and the lag of the
 * groups.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { type Tidemark, TidemarkError } from '../../../client/index.ts'
import type { StartedProcess } from '../../support/started-process.ts'
import type { Partitions } from './java-client.ts'
import type { SourceGroup } from './source-data.ts'

const TIMEOUT_MS = 300_000
const POLL_INTERVAL_MS = 1000

/** Polls until `pending` returns an empty list. Rejects with the remaining items if MirrorMaker exits or the wait times out. */
export async function waitFor(mirrorMaker: StartedProcess, pending: () => Promise<readonly string[]>): Promise<void> {
  const deadlineMs = performance.now() + TIMEOUT_MS
  for (;;) {
    const remaining = await pending().catch((error: unknown) => {
      // MirrorMaker has not created the topic or the group yet, or a leader is changing.
      if (error instanceof TidemarkError) return [error.message]
      throw error
    })
    if (remaining.length === 0) return
    if (!mirrorMaker.isRunning) throw new Error(`MirrorMaker exited: ${remaining.join('; ')}`)
    if (performance.now() > deadlineMs) throw new Error(`timed out after ${TIMEOUT_MS / 1000} s: ${remaining.join('; ')}`)
    await sleep(POLL_INTERVAL_MS)
  }
}

/** The partitions whose last record MirrorMaker has not copied yet. */
export async function uncopiedPartitions(tm: Tidemark, source: ReadonlyMap<string, Partitions>): Promise<string[]> {
  const copied = new Map<string, number>()
  for await (const { key, value } of tm.consumer('mm2-offsets.kafka.internal', { start: 'earliest', end: 'now' })) {
    const [connector, { topic, partition }] = JSON.parse(String(key)) as [string, { topic: string; partition: number }]
    if (connector === 'MirrorSourceConnector') copied.set(`${topic}-${partition}`, (JSON.parse(String(value)) as { offset: number }).offset)
  }
  return [...source].flatMap(([topic, partitions]) =>
    partitions.flatMap((records, partition) =>
      (copied.get(`${topic}-${partition}`) ?? -1) < (records.at(-1)?.offset ?? -1) ? [`${topic}-${partition} is not copied`] : [],
    ),
  )
}

/**
 * The groups whose offsets MirrorMaker has not finished translating: an offset is missing, or the group has no lag on Kafka but some on
 * tidemark. Empty partitions are ignored, because they get no offset.
 */
export async function untranslatedGroups(tm: Tidemark, groups: readonly SourceGroup[]): Promise<string[]> {
  const pending: string[] = []
  for (const { group, topic, lag } of groups) {
    const ends = (await tm.admin.offsets(topic)).filter(({ highWatermark }) => highWatermark > 0n)
    const committed = ends.length === 0 ? [] : await tm.admin.groups.offsets(group)
    for (const { partition, highWatermark: end } of ends) {
      const offset = committed.find((one) => one.topic === topic && one.partition === partition)?.offset
      if (offset === undefined || (lag === 0 && offset < end))
        pending.push(`group ${group} has ${offset === undefined ? 'no offset' : `lag ${end - offset}`} in ${topic}-${partition}`)
    }
  }
  return pending
}
