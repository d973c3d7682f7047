/** Deliberate bugs (mutants) in the archive, one for each safeguard against lost, resurrected or leaked data. */
import type { Mutant } from './mutant.ts'

const RETENTION = 'broker/archive/retention.ts'
const SWEEP = 'broker/archive/sweep.ts'
const TIERED_LOG = 'broker/partitions/tiered-log.ts'
const UPLOAD = 'broker/archive/upload.ts'

const CHANGES: readonly Mutant[] = [
  {
    id: 'A01',
    what: 'a manifest is written before its objects are in the store',
    file: UPLOAD,
    find: '  await Promise.all(puts)\n',
    replace: '',
  },
  {
    id: 'A02',
    what: 'a leader deletes local records before the controller has committed the new offsets',
    file: RETENTION,
    find: '    if (isChanged && ',
    replace: '    await log.deleteRecordsBefore(Math.max(start, localStart))\n    if (isChanged && ',
  },
  {
    id: 'A03',
    what: 'the commit of a manifest is not fenced by the leader epoch',
    file: 'controller/metadata/archives.ts',
    find: 'if (current.leader === nodeId && current.leaderEpoch === leaderEpoch) return topic',
    replace: 'if (current.replicas.includes(nodeId)) return topic',
  },
  {
    id: 'A04',
    what: 'a sweep deletes the objects of later leader epochs',
    file: SWEEP,
    find: '<= leaderEpoch)',
    replace: '< Number.POSITIVE_INFINITY)',
  },
  {
    id: 'A05',
    what: 'records beyond the last stable offset are uploaded',
    file: UPLOAD,
    find: 'uploadableBelow({ stableOffset, log }',
    replace: 'uploadableBelow({ highWatermark: stableOffset, log }',
  },
  {
    id: 'A06',
    what: 'an elected replica leads although its log ends before the archive',
    file: TIERED_LOG,
    find: 'state.restoredOffset)) return false',
    replace: 'state.restoredOffset)) return true',
  },
  {
    id: 'A07',
    what: 'an elected replica leads although its log has diverged from the archive',
    file: TIERED_LOG,
    find: 'return epoch < 0 || epoch === epochs.at(-1)?.epoch',
    replace: 'return true',
  },
  {
    id: 'A08',
    what: 'an incremental upload crosses a compaction gap',
    file: UPLOAD,
    find: '!partition.isTiered && compactor.sparseBelow > Math.max(from, manifest.compactedOffset)',
    replace: 'false',
  },
  {
    id: 'A09',
    what: "a sweep deletes objects that an uncommitted manifest of the leader's own epoch lists",
    file: 'broker/archive/manifest-writer.ts',
    find: 'this.name === manifestName(this.leaderEpoch, this.#number)',
    replace: 'this.name >= manifestName(this.leaderEpoch, 0)',
  },
  {
    id: 'A10',
    what: "a sweep deletes objects that a deposed leader's uncommitted manifest lists",
    file: SWEEP,
    find: 'due.length > 0 && !writer.isNewest',
    replace: 'false',
  },
  {
    id: 'A11',
    what: 'an unchanged partition is never swept again',
    file: SWEEP,
    find: 'isIdle ? this.#idleCount + 1 : 0',
    replace: 'isIdle ? 3 : 0',
  },
  {
    id: 'A12',
    what: 'retention deletes records that are not archived yet',
    file: RETENTION,
    find: 'isCopying(this.#writer) ? Math.min(expired, archived) : expired',
    replace: 'expired',
  },
  {
    id: 'A13',
    what: 'a sweep deletes the objects that pages list',
    file: SWEEP,
    find: '...keys, ...intact.values().flatMap((members) => members)]',
    replace: '...keys]',
  },
  {
    id: 'A14',
    what: 'a read from the archive ignores its aborted transactions',
    file: TIERED_LOG,
    find: '[...local, ...archived].map(',
    replace: 'local.map(',
  },
  {
    id: 'A15',
    what: 'a restore point does not hold the high watermarks',
    file: 'broker/archive/points/point-participant.ts',
    find: 'return this.#hold?.deferred.add(partition) !== undefined',
    replace: 'return false',
    tests: ['test/sim/scenarios/restore-points.test.ts'],
  },
]

export const ARCHIVE_MUTANTS: readonly Mutant[] = CHANGES.map((mutant) => ({ tests: ['test/sim/scenarios/archive.test.ts'], ...mutant }))
