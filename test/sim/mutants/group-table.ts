/** Deliberate bugs (mutants) in the consumer group code, for mutation testing. */
import type { Mutant } from './mutant.ts'

export const GROUP_MUTANTS: readonly Mutant[] = [
  {
    id: 'M28',
    what: 'offset commits are not fenced',
    file: 'broker/groups/offsets.ts',
    find: '  if (member === undefined || held?.assigned === assignedEpoch) return\n',
    replace: '  if (member === undefined || assignedEpoch >= 0) return\n',
    tests: ['test/broker/groups/offsets.test.ts'],
  },
  {
    id: 'T01',
    what: 'a partition is assigned to a new member before its previous owner has released it',
    file: 'broker/groups/reconcile.ts',
    find: '    return present === undefined ? !owners.has(key) : present.revoked !== 0\n',
    replace: '    return present === undefined || present.revoked !== 0\n',
  },
  {
    id: 'T02',
    what: 'the coordinator responds to a member before the state change is committed',
    file: 'broker/coordinator/shard.ts',
    find: '      return this.#whenCommitted(entity.writtenOffset).then(() => response)\n',
    replace: '      this.#whenCommitted(entity.writtenOffset).catch(() => {})\n      return Promise.resolve(response)\n',
  },
  {
    id: 'T03',
    what: 'a new coordinator does not load the last records of the previous one',
    file: 'broker/coordinator/shard-log.ts',
    find: '    const endOffset = log.logEndOffset\n',
    replace: '    const endOffset = this.#partition.highWatermark\n',
  },
  {
    id: 'T04',
    what: 'the partitions of an unresponsive member are reassigned before its session expires',
    file: 'broker/groups/sessions.ts',
    find: '(session.graceMs ?? member.sessionTimeoutMs)',
    replace: '(session.graceMs ?? member.sessionTimeoutMs / 4)',
  },
  {
    id: 'T05',
    what: 'a late commit rewinds the committed offset',
    file: 'broker/groups/offsets.ts',
    find: '    if (offset < present.offset && !mayGoBack) return present\n',
    replace: '',
    tests: ['test/broker/groups/offsets.test.ts'],
  },
]
