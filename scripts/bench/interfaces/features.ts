/** The features of the table: the backlog that each starts with, and how to check that the work was done. */
import type { Tidemark } from '../../../client/index.ts'
import { type Cell, countValues, type FeatureName } from './cell.ts'
import { sizeOfMessage } from './library.ts'

export interface Feature {
  /** The 100 B records to store beforehand, per second of a cell, singly and in bulk. Undefined if the feature starts with an empty topic. */
  readonly backlog?: readonly [singly: number, bulk: number]
  /** True if a cell uses up its backlog. Otherwise the cells of a row share one. */
  readonly consumesBacklog?: boolean
  /** True if "singly" means that each record of the backlog is stored in a batch of its own. */
  readonly storesSingly?: boolean
  readonly hasOtherTopic?: boolean
  /** Asks the cluster how many records are done. Undefined if the driver's check of each value is all there is to check. */
  readonly countDone?: (cell: Cell) => Promise<number>
  /** True if more records can be done than the driver has counted, because it stops while work is in progress. */
  readonly mayExceed?: boolean
}

/** Reads the committed records, and checks the size of each. */
async function countStored(cell: Cell, ...topics: string[]): Promise<number> {
  let count = 0
  for (const topic of topics) {
    await untilStable(cell.tm, topic)
    for await (const { messages } of cell.tm.consumer(topic, { start: 'earliest', end: 'now' }).batches())
      count += countValues(cell, messages, sizeOfMessage)
  }
  return count
}

/** A commit is confirmed before its markers are written. */
async function untilStable(tm: Tidemark, topic: string): Promise<void> {
  for (;;) {
    const offsets = await tm.admin.offsets(topic)
    if (offsets.every(({ lastStableOffset, logEnd }) => (lastStableOffset ?? logEnd) === logEnd)) return
  }
}

const READ: Feature = { backlog: [30_000, 600_000], storesSingly: true }
const WRITE: Feature = { countDone: (cell) => countStored(cell, cell.topic) }

export const FEATURES: Readonly<Record<FeatureName, Feature>> = {
  write: WRITE,
  read: READ,
  filter: READ,
  group: {
    backlog: [10_000, 600_000],
    countDone: async ({ tm, group }) => Number((await tm.admin.groups.offsets(group))[0]?.offset ?? 0),
    mayExceed: true,
  },
  add: WRITE,
  work: {
    backlog: [20_000, 100_000],
    consumesBacklog: true,
    countDone: async ({ tm, topic, group }) => (await tm.admin.queues.describe({ topic, group }))[0]?.completed ?? 0,
    mayExceed: true,
  },
  delay: { countDone: async ({ tm, topic }) => (await tm.admin.delayed.count(topic)).waiting },
  transaction: { hasOtherTopic: true, countDone: (cell) => countStored(cell, cell.topic, cell.otherTopic) },
  copy: {
    backlog: [30_000, 300_000],
    storesSingly: true,
    hasOtherTopic: true,
    countDone: (cell) => countStored(cell, cell.otherTopic),
    mayExceed: true,
  },
}
