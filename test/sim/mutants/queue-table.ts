/** Deliberate bugs (mutants) in the queue code, for mutation testing. */
import type { Mutant } from './mutant.ts'

export const QUEUE_MUTANTS: readonly Mutant[] = [
  {
    id: 'Q01',
    what: 'a worker can acknowledge a job that is now leased to another worker',
    file: 'broker/queues/settle-jobs.ts',
    find: "job?.state !== 'leased' || job.worker !== worker || (attempt !== 0 && job.attempts !== attempt)",
    replace: "job?.state !== 'leased' || worker === '' || attempt === 0",
  },
  {
    id: 'Q02',
    what: 'extending a lease does not move its expiry',
    file: 'broker/queues/settle-jobs.ts',
    find: 'draft.set(offset, { ...job, isolation, timeMs: nowMs + outcome.leaseMs, leaseMs: outcome.leaseMs })',
    replace: 'draft.set(offset, { ...job, isolation, leaseMs: outcome.leaseMs })',
    tests: ['test/broker/queues/work.test.ts'],
  },
  {
    id: 'Q03',
    what: 'a new coordinator expires inherited leases by its own clock',
    file: 'broker/queues/coordinator.ts',
    find: '      for (const { state } of shard.entities.values()) state.restartLeases(nowMs)\n',
    replace: '',
    tests: ['test/sim/scenarios/queues.test.ts'],
  },
  {
    id: 'Q04',
    what: 'a worker counts a lease from when it reads the response',
    file: 'client/queue/worker.ts',
    find: 'this.#addLease(partition, job, request.sentMs + response.waitedMs)',
    replace: 'this.#addLease(partition, job, this.#client.runtime.clock.monotonic())',
    tests: ['test/sim/scenarios/queues.test.ts'],
  },
  {
    id: 'Q05',
    what: 'scanned records that cannot be leased yet are skipped',
    file: 'broker/queues/intake.ts',
    find: '    if (offset < next) continue\n',
    replace: '    if (offset < next || offset >= draft.nextOffset + 2) continue\n',
  },
  {
    id: 'Q06',
    what: 'two jobs with the same key are leased in one round',
    file: 'broker/queues/draft.ts',
    find: '    if (oldest !== undefined) return oldest === offset\n',
    replace: '',
    tests: ['test/broker/queues/work.test.ts'],
  },
  {
    id: 'Q07',
    what: 'a job is delivered while an earlier job with its key is unfinished',
    file: 'broker/queues/queue-state.ts',
    find: "        if (isWithinLimit === undefined && job.key !== 0 && this.#offsetsByKey.get(job.key)?.[0] !== offset) return 'forget'\n",
    replace: '',
  },
  {
    id: 'Q08',
    what: 'a dead job counts as finished before its copy is durable',
    file: 'broker/queues/coordinator.ts',
    find: 'await this.#parts.deadLetters.copy({ queueId: state.queueId, leaderEpoch: state.progress?.leaderEpoch, jobs })',
    replace:
      '(this.#parts.deadLetters.copy({ queueId: state.queueId, leaderEpoch: undefined, jobs }).catch(() => undefined), new Set(offsets))',
  },
  {
    id: 'Q09',
    what: 'a dead job counts as deleted while the high watermark of its leader is behind',
    file: 'broker/queues/dead-letters.ts',
    find: `    const present = requireLeaderPartition(this.#broker, { topic: source.name, topicId: source.topicId, partition })
    if (offset < present.log.logStartOffset) return []
    if (offset >= present.stableOffset) throw notCommittedError(offset, present.stableOffset)
`,
    replace: `    const present = this.#broker.partitions.find(source.name, partition, source.topicId)
    present.checkLeadership(undefined)
    if (offset < present.log.logStartOffset || offset >= present.stableOffset) return []
`,
    tests: ['test/broker/queues/dead-letters.test.ts'],
  },
  {
    id: 'Q10',
    what: 'a round that is retried after a lost response is applied twice',
    file: 'broker/queues/decide-round.ts',
    find: 'last !== undefined && last.id === round',
    replace: 'last !== undefined && last.id === round && round === undefined',
    tests: ['test/sim/scenarios/queues.test.ts'],
  },
  {
    id: 'Q11',
    what: 'records written at the offsets of lost records are skipped',
    file: 'broker/queues/decide-round.ts',
    find: '  draft.truncate(inherited.upTo, epoch)\n',
    replace: '  draft.truncate(Number.POSITIVE_INFINITY, epoch)\n',
    tests: ['test/sim/scenarios/queues.test.ts'],
  },
  {
    id: 'Q12',
    what: 'a lease expiry that several jobs share exhausts their attempts',
    file: 'broker/queues/attempts.ts',
    find: "if (job.isolation === 'alone') return",
    replace: 'if (job.attempts > 0) return',
    tests: ['test/broker/queues/attempts.test.ts'],
  },
  {
    id: 'Q13',
    what: 'a worker runs a suspect beside other jobs',
    file: 'client/queue/work-session.ts',
    find: '      await this.#handle(lease)\n      await this.#settled()\n',
    replace: '      void this.#handle(lease)\n',
    tests: ['test/sim/scenarios/queues.test.ts'],
  },
  {
    id: 'Q14',
    what: 'retention ignores retention.hold.unfinished',
    file: 'broker/queues/retention-guard.ts',
    find: 'Math.min(highWatermark, limit)',
    replace: 'Math.max(highWatermark, limit)',
  },
  {
    id: 'Q15',
    what: 'a queue that starts at the latest offset skips the records of a new partition',
    file: 'broker/queues/partition-queue.ts',
    find: '(await this.#parts.isAddedLater()) ? 0 : start',
    replace: '(await this.#parts.isAddedLater()) ? start : start',
  },
  {
    id: 'Q16',
    what: 'a new job overtakes the backlog of its key',
    file: 'broker/queues/intake.ts',
    find: 'else if (backlog !== undefined) draft',
    replace: 'else if (backlog !== undefined && draft.trackedCountOf(key) > 1) draft',
    tests: ['test/broker/queues/intake.test.ts'],
  },
  {
    id: 'Q30',
    what: 'the newest waiting job of a key is superseded instead of the older ones',
    file: 'broker/queues/policies/latest.ts',
    find: 'const newest = offsets.pop()',
    replace: 'const newest = offsets.shift()',
  },
  {
    id: 'Q31',
    what: 'a key gets one more lease than its limit allows',
    file: 'broker/queues/policies/key-limits.ts',
    find: 'return count < this.perKey',
    replace: 'return count <= this.perKey',
    tests: ['test/broker/queues/policies.test.ts'],
  },
]
