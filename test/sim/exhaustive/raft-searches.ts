/**
 * The Raft searches. Each has default bounds, and larger bounds for `TIDEMARK_EXHAUSTIVE=full`. A full run takes several minutes and a few
 * GiB of memory.
 */
import type { Disk, RaftBounds } from './raft-bounds.ts'

const EMPTY: Disk = { log: [], term: 0, vote: 0, commit: 0 }

const BASE: RaftBounds = {
  preVote: false,
  checkQuorum: false,
  hasTicks: false,
  termMax: 2,
  proposals: 0,
  crashes: 0,
  pauses: 0,
  duplicates: 0,
  messagesMax: 2,
  compactions: 0,
  transfers: 0,
  removals: 0,
  reads: 0,
  disks: [EMPTY, EMPTY, EMPTY],
}

/** The settings that the controller uses in production. */
const PRODUCTION = { ...BASE, preVote: true, checkQuorum: true }

export interface RaftSearch {
  readonly about: string
  readonly bounds: RaftBounds
  /** Larger bounds that override `bounds` if `TIDEMARK_EXHAUSTIVE=full` is set. */
  readonly full?: Partial<RaftBounds>
}

export const RAFT_SEARCHES = {
  elections: {
    about: 'two terms, an entry, a crash',
    bounds: { ...BASE, proposals: 1, crashes: 1 },
    full: { messagesMax: 3, duplicates: 1 },
  },
  pauses: {
    about: 'a driver paused between two steps, an entry, a crash',
    bounds: { ...BASE, termMax: 1, proposals: 1, crashes: 1, pauses: 1 },
    full: { termMax: 2 },
  },
  'pauses in two terms': {
    about: 'a driver paused between two steps, two terms, a crash',
    bounds: { ...BASE, crashes: 1, pauses: 1, messagesMax: 1 },
    full: { pauses: 2, proposals: 1 },
  },
  'figure 8': {
    about: 'figure 8 of the Raft paper from step (c): an entry of an earlier term is on a majority, one of a later term is not',
    bounds: {
      ...BASE,
      termMax: 4,
      disks: [
        { log: ['1'], term: 1, vote: 1, commit: 0 },
        { log: [], term: 2, vote: 3, commit: 0 },
        { log: ['2'], term: 2, vote: 3, commit: 0 },
      ],
    },
    full: { messagesMax: 3, termMax: 5, proposals: 1 },
  },
  'divergent logs': {
    about: 'a long log from an earlier term, and a shorter committed log from a later term',
    bounds: {
      ...BASE,
      termMax: 4,
      disks: [
        { log: ['1', '1', '1'], term: 1, vote: 1, commit: 1 },
        { log: ['1', '2'], term: 2, vote: 3, commit: 0 },
        { log: ['1', '2'], term: 2, vote: 3, commit: 2 },
      ],
    },
    full: { crashes: 1, messagesMax: 3 },
  },
  production: {
    about: 'two terms with the production settings (pre-vote and check-quorum); timeouts expire at any time',
    bounds: PRODUCTION,
    full: { transfers: 1, crashes: 1 },
  },
  ticks: {
    about: 'the production settings with ticks: heartbeats, and leaders that step down after losing their quorum',
    bounds: { ...PRODUCTION, termMax: 1, hasTicks: true, messagesMax: 1 },
    full: { crashes: 1, proposals: 1 },
  },
  snapshots: {
    about: 'log compaction, and snapshots that are delivered, lost or duplicated',
    bounds: { ...BASE, compactions: 2, duplicates: 1 },
    full: { proposals: 1, crashes: 1 },
  },
  'reads and transfers': {
    about: 'a read and a leadership transfer',
    bounds: { ...BASE, reads: 1, transfers: 1 },
    full: { messagesMax: 3, crashes: 1 },
  },
  members: {
    about: 'two consecutive member removals and an entry',
    bounds: { ...BASE, removals: 2, proposals: 1, messagesMax: 1 },
    full: { crashes: 1, messagesMax: 2 },
  },
  'members after a restart': {
    about: 'all nodes restart; two removals are committed, and only the remaining member has the commit index of the second',
    bounds: {
      ...BASE,
      removals: 1,
      pauses: 1,
      disks: [
        { log: ['1', '1 remove 2', '1 remove 3'], term: 1, vote: 1, commit: 3 },
        { log: ['1'], term: 1, vote: 1, commit: 1 },
        { log: ['1', '1 remove 2', '1 remove 3'], term: 1, vote: 1, commit: 2 },
      ],
    },
    full: { termMax: 3, crashes: 1, proposals: 1 },
  },
} as const satisfies Readonly<Record<string, RaftSearch>>

export type RaftSearchName = keyof typeof RAFT_SEARCHES
