/**
 * The replication searches. Each has default bounds, and larger bounds for `TIDEMARK_EXHAUSTIVE=full`. A full run takes several minutes and
 * a few GiB of memory.
 */
import type { ReplicaBounds } from './replica-bounds.ts'

const BASE: ReplicaBounds = {
  minIsr: 2,
  durability: 'fsync',
  outOfSync: [],
  records: 1,
  leaderEpochMax: 1,
  proposals: 0,
  crashes: 0,
  fences: 0,
  wipes: 0,
  delaysMetadata: false,
  delaysFlushes: false,
  areFetchesSlow: false,
}

export interface ReplicaSearch {
  readonly about: string
  readonly bounds: ReplicaBounds
  /** Larger bounds that override `bounds` if `TIDEMARK_EXHAUSTIVE=full` is set. */
  readonly full?: Partial<ReplicaBounds>
}

export const REPLICA_SEARCHES = {
  elections: {
    about: 'a running node is fenced; metadata updates and flushes are delayed',
    bounds: { ...BASE, fences: 1, delaysMetadata: true, delaysFlushes: true },
    full: { proposals: 1 },
  },
  crashes: {
    about: 'a node crashes and loses unflushed records; metadata updates and flushes are delayed',
    bounds: { ...BASE, crashes: 1, delaysMetadata: true, delaysFlushes: true },
    full: { records: 2, leaderEpochMax: 2 },
  },
  'in sync': {
    about: 'replicas leave and rejoin the ISR, and a node is fenced',
    bounds: { ...BASE, outOfSync: [3], fences: 1, proposals: 1 },
    full: { proposals: 2, records: 2 },
  },
  'in sync, delayed metadata': {
    about: 'ISR changes with delayed metadata updates',
    bounds: { ...BASE, outOfSync: [3], proposals: 2, delaysMetadata: true },
    full: { fences: 1 },
  },
  'in sync, delayed flushes': {
    about: 'ISR changes with delayed metadata updates and flushes',
    bounds: { ...BASE, outOfSync: [3], proposals: 1, delaysMetadata: true, delaysFlushes: true },
    full: { records: 2 },
  },
  'one in sync': {
    about: 'a leader can commit alone',
    bounds: { ...BASE, minIsr: 1, outOfSync: [3], fences: 1, proposals: 1 },
    full: { records: 2, leaderEpochMax: 2 },
  },
  'divergent logs': {
    about: 'a former leader has records that no other replica has',
    bounds: { ...BASE, records: 2, fences: 1 },
    full: { records: 3, fences: 2, leaderEpochMax: 2 },
  },
  eligible: {
    about: 'two nodes are fenced, and the third is alive but lacks records',
    bounds: { ...BASE, outOfSync: [3], fences: 2, leaderEpochMax: 2 },
    full: { proposals: 1, records: 2 },
  },
  'another disk': {
    about: 'a node crashes and restarts with the same disk or an empty one',
    bounds: { ...BASE, outOfSync: [3], crashes: 1, wipes: 1, proposals: 1 },
    full: { delaysFlushes: true },
  },
  'another disk, delayed metadata': {
    about: 'a restart with the same disk or an empty one, with delayed metadata updates and no records',
    bounds: { ...BASE, outOfSync: [3], crashes: 1, wipes: 1, proposals: 1, records: 0, delaysMetadata: true },
    full: { crashes: 2 },
  },
  written: {
    about: 'records count once they are written, and a crash can lose them',
    bounds: { ...BASE, durability: 'replicated', outOfSync: [3], crashes: 1, delaysFlushes: true },
    full: { delaysMetadata: true },
  },
  'slow fetches': {
    about: 'fetch requests and responses are in flight while a node is fenced',
    bounds: { ...BASE, fences: 1, areFetchesSlow: true },
    full: { records: 2, delaysMetadata: true },
  },
  'slow fetches of a joining replica': {
    about: 'fetch requests and responses are in flight while a replica rejoins the ISR',
    bounds: { ...BASE, outOfSync: [3], proposals: 1, areFetchesSlow: true },
    full: { fences: 1, proposals: 1 },
  },
} as const satisfies Readonly<Record<string, ReplicaSearch>>

export type ReplicaSearchName = keyof typeof REPLICA_SEARCHES
