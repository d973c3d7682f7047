/** Helpers for group tests: a real in-process node with short group timeouts, and a recorder of member events. */
import type { GroupConsumer } from '../../../client/group/group-consumer.ts'
import type { GroupEvents } from '../../../client/group/events.ts'
import type { Tidemark } from '../../../client/index.ts'
import { startTidemark, type StartTidemarkOptions, type TestTidemark } from '../../../testing/index.ts'
import { afterEachInEveryFile } from '../../support/shared-hooks.ts'

const open: (() => Promise<void>)[] = []
afterEachInEveryFile(async () => {
  for (const close of open.splice(0).reverse()) await close()
})

export interface Started {
  readonly node: TestTidemark
  readonly tm: Tidemark
}

/** Starts a node, which is closed at the end of the test. */
export async function start(groups: NonNullable<StartTidemarkOptions['config']>['groups'] = {}): Promise<Started> {
  const node = await startTidemark({
    config: { groups: { offsetsPartitions: 2, heartbeatIntervalMs: 200, sessionTimeoutMinMs: 100, ...groups } },
  })
  open.push(() => node.close())
  return { node, tm: await node.connect() }
}

/** Sends `count` records with the values `from`, `from + 1`, … to one partition. */
export async function fill(tm: Tidemark, topic: string, partition: number, count: number, from = 0): Promise<void> {
  const records = Array.from({ length: count }, (_, n) => ({ key: `k${(from + n) % 7}`, value: `${from + n}`, partition }))
  await tm.producer().send(topic, records)
}

/** Records a member's events in order, as `event topic-partition…`. */
export function notes(member: GroupConsumer<Buffer, Buffer>): string[] {
  const events: string[] = []
  const names = (partitions: readonly { readonly topic: string; readonly partition: number }[]): string =>
    partitions
      .map(({ topic, partition }) => `${topic}-${partition}`)
      .sort()
      .join(' ')
  member.on('assigned', ({ partitions }) => void events.push(`assigned ${names(partitions)}`))
  member.on('revoked', ({ partitions }) => void events.push(`revoked ${names(partitions)}`))
  member.on('lost', ({ partitions }) => void events.push(`lost ${names(partitions)}`))
  member.on('idle', ({ isIdle }) => void events.push(isIdle ? 'idle' : 'needed'))
  member.on('paused', ({ isPaused }) => void events.push(isPaused ? 'paused' : 'resumed'))
  member.on('waiting', ({ error }) => void events.push(`waiting: ${error.code}`))
  member.on('stalled', ({ error }) => void events.push(`stalled: ${error.message}`))
  return events
}

/** Resolves with the next event of that name. */
export function once<Name extends keyof GroupEvents>(member: GroupConsumer<Buffer, Buffer>, name: Name): Promise<GroupEvents[Name]> {
  return new Promise((resolve) => {
    const off = member.on(name, (event) => {
      off()
      resolve(event)
    })
  })
}

/** The group's committed offsets, by `topic-partition`. */
export async function committed(tm: Tidemark, group: string): Promise<Record<string, number>> {
  const offsets = await tm.admin.groups.offsets(group)
  return Object.fromEntries(offsets.map(({ topic, partition, offset }) => [`${topic}-${partition}`, Number(offset)]))
}
