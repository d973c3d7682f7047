import { expect, it } from 'vitest'
import type { PartitionMetadata } from '../../controller/metadata/image.ts'
import { chooseLeader } from '../../controller/metadata/log-comparison.ts'
import type { LogReport } from '../../controller/requests/requests.ts'

const ALL_UP = {
  isAlive: () => true,
  mayLead: () => true,
  hasRoom: () => true,
  isDegraded: () => false,
  machineOf: (id: number) => id,
}

/** A log with the given end offset for each leader epoch. */
function logOf(ends: Record<number, number>, startOffset = 0): LogReport {
  const epochs = Object.entries(ends).map(([epoch, endOffset]) => ({ epoch: Number(epoch), endOffset }))
  const log = { startOffset, endOffset: epochs.at(-1)?.endOffset ?? startOffset, epochs }
  return { topicId: '', partition: 0, leaderEpoch: 9, isDamaged: false, wasInSync: false, log }
}

it.each<[what: string, elr: number[], logs: LogReport[], chosen: number | undefined]>([
  ['the first of equal logs', [1, 2], [logOf({ 1: 10 }), logOf({ 1: 10 })], 1],
  ['a later epoch over a longer log', [1, 2], [logOf({ 1: 20 }), logOf({ 1: 10, 2: 11 })], 2],
  ['a log whose records have expired over one that has lost its end', [1, 2], [logOf({ 1: 5 }), logOf({}, 10)], 2],
  ['a log outside the ELR that continues the eligible one', [1], [logOf({ 1: 5 }), logOf({ 1: 8, 2: 10 })], 2],
  ['a log outside the ELR that starts where the eligible one ends', [1], [logOf({ 0: 9 }, 9), logOf({ 6: 15 }, 9)], 2],
  ['a log outside the ELR that starts after the end of the eligible one', [1], [logOf({ 0: 5 }), logOf({ 6: 15 }, 9)], 2],
  ['the eligible log over one that has diverged from it at its start', [1], [logOf({ 0: 10 }), logOf({ 6: 15 }, 9)], 1],
  ['the eligible log over a stale one from before an unclean election', [1], [logOf({ 0: 3, 7: 5 }), logOf({ 6: 15 }, 9)], 1],
  ['the eligible log over one that has diverged from it', [1], [logOf({ 1: 9 }), logOf({ 1: 8, 2: 10 })], 1],
  ['the longest log if none is eligible', [], [logOf({ 1: 5 }), logOf({ 1: 7 }), logOf({ 1: 6 })], 2],
  ['no log outside the ELR before all live replicas have reported', [], [logOf({ 1: 5 })], undefined],
])('the comparison chooses %s', (_what, elr, logs, chosen) => {
  const state = { replicas: [1, 2, 3], elr } as unknown as PartitionMetadata
  const reports = new Map(logs.map((log, at) => [at + 1, log]))
  expect(chooseLeader(state, { reports, isWaitOver: false }, ALL_UP)).toBe(chosen)
})
